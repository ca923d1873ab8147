//! Tells a reader which truncations it has missed.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Beyond this, the oldest entries are merged, so that a very old reader may fail needlessly.
const MAX_ENTRIES: usize = 1024;

/// The truncations of one log since it was opened.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Rises when a truncation begins and when it ends, so it is odd in between.
    epoch: AtomicU64,
    /// The epoch and offset of each truncation that no later one has undercut. Both ascend.
    offsets: Mutex<Vec<(u64, u64)>>,
}

impl History {
    #[inline]
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    #[inline]
    pub(crate) fn is_truncating(&self) -> bool {
        self.epoch() % 2 == 1
    }

    pub(crate) fn begin(&self, offset: u64) {
        let mut offsets = self.offsets.lock();
        offsets.retain(|(_, earlier)| *earlier < offset);
        if offsets.len() >= MAX_ENTRIES {
            offsets[0].0 = offsets.remove(1).0;
        }
        offsets.push((self.epoch.fetch_add(1, Ordering::SeqCst), offset));
    }

    pub(crate) fn end(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
    }

    /// Like [`lowest_since`](Self::lowest_since), with the truncation that was running at `epoch`.
    pub(crate) fn lowest_during(&self, epoch: u64) -> Option<u64> {
        self.lowest_since(epoch - epoch % 2)
    }

    /// Returns the lowest offset at which the log was truncated since `epoch`.
    pub(crate) fn lowest_since(&self, epoch: u64) -> Option<u64> {
        self.offsets.lock().iter().find(|it| it.0 >= epoch).map(|it| it.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_history_stays_bounded_and_never_hides_a_truncation() {
        let history = History::default();
        for offset in (10..3_000).chain([2_500]) {
            history.begin(offset);
            history.end();
        }
        assert!(history.offsets.lock().len() <= MAX_ENTRIES);
        let since = |truncations: u64| history.lowest_since(2 * truncations);
        assert_eq!([0, 2_400, 2_900, 2_991].map(since), [Some(10), Some(2_410), Some(2_500), None]);
        assert!(since(100) <= Some(110));
    }
}
