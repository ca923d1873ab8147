//! Tracks whether a log is in use.

use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_log_manager::read::LogVersion;
use parking_lot::Mutex;

use super::OpenLog;

/// A log that is used again within this many periods waits twice as long the next time.
const MAX_PERIODS: i64 = 16;

/// The recent use of one log.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Set by a use that neither changes the log nor opens a file, such as an acknowledgement.
    is_touched: AtomicBool,
    quiet: Mutex<Option<Quiet>>,
}

#[derive(Clone, Copy, Debug)]
struct Quiet {
    version: LogVersion,
    /// On the monotonic clock.
    since_ms: i64,
    /// The number of periods after which the log counts as idle.
    periods: i64,
    was_idle: bool,
}

impl Activity {
    /// Returns whether the log has stayed at `version` for long enough.
    pub(crate) fn is_quiet(&self, version: LogVersion, now_ms: i64, period_ms: i64) -> bool {
        let mut quiet = self.quiet.lock();
        let quiet =
            quiet.get_or_insert(Quiet { version, since_ms: now_ms, periods: 1, was_idle: false });
        if quiet.was_idle {
            let is_soon = (now_ms - quiet.since_ms) / MAX_PERIODS < period_ms;
            quiet.periods = if is_soon { MAX_PERIODS.min(2 * quiet.periods) } else { 1 };
        }
        if self.is_touched.swap(false, Ordering::SeqCst)
            || quiet.was_idle
            || quiet.version != version
        {
            *quiet = Quiet { version, since_ms: now_ms, was_idle: false, ..*quiet };
        }
        (now_ms - quiet.since_ms) / quiet.periods >= period_ms
    }

    /// Records that the log has become idle. Returns whether it was used meanwhile.
    pub(crate) fn note_idle(&self) -> bool {
        self.quiet.lock().iter_mut().for_each(|it| it.was_idle = true);
        self.is_touched.load(Ordering::SeqCst)
    }
}

impl OpenLog {
    /// Includes a log in the next maintenance pass. Call this after the change that needs one.
    #[inline]
    pub(crate) fn touch(&self) {
        let is_touched = &self.activity.is_touched;
        if !is_touched.load(Ordering::SeqCst) && !is_touched.swap(true, Ordering::SeqCst) {
            self.disk.manager.hosting().mark_active(&self.partition());
        }
    }
}
