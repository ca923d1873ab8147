//! The rate-limited warning about a fallback from zero-copy to copying.

use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use tracing::warn;

use crate::path::CopyReason;

/// The minimum interval between warnings about a rejected `sendfile`.
const INTERVAL: Duration = Duration::from_secs(60);

static WARNED: LazyLock<[Mutex<RateLimit>; 2]> = LazyLock::new(Default::default);

/// Logs that a socket or file fell back to copying, subject to the rate limit.
pub(crate) fn zero_copy_lost(reason: CopyReason) {
    let (kind, interval) = match reason {
        CopyReason::Asked | CopyReason::Unsupported => return,
        // Every connection of a userspace TLS listener is wrapped, so one warning is enough.
        CopyReason::Wrapped => (0, Duration::MAX),
        CopyReason::Refused(_) => (1, INTERVAL),
    };
    let now = Instant::now();
    let due = crate::lock(&WARNED[kind]).due(now, interval);
    if let Some(suppressed) = due {
        let unsaid = Some(suppressed).filter(|count| *count > 0);
        warn!(%reason, unsaid, "zero-copy is unavailable; falling back to copying");
    }
}

/// The time of the last warning and the number suppressed since.
#[derive(Debug, Default)]
struct RateLimit {
    last: Option<Instant>,
    suppressed: u64,
}

impl RateLimit {
    /// Returns the number of suppressed warnings if the next one is due.
    fn due(&mut self, now: Instant, interval: Duration) -> Option<u64> {
        let recent = self.last.is_some_and(|last| now.saturating_duration_since(last) < interval);
        if recent {
            self.suppressed += 1;
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_logged_once_a_minute_and_counts_what_it_suppressed() {
        let start = Instant::now();
        let mut limit = RateLimit::default();
        assert_eq!(limit.due(start, INTERVAL), Some(0));
        assert_eq!(limit.due(start + Duration::from_secs(1), INTERVAL), None);
        assert_eq!(limit.due(start + Duration::from_secs(59), INTERVAL), None);
        assert_eq!(limit.due(start + Duration::from_secs(60), INTERVAL), Some(2));
        assert_eq!(limit.due(start + Duration::from_secs(61), INTERVAL), None);
    }
}
