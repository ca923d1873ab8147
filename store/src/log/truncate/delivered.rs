//! Tells the offset of a truncated record from that of the record which replaced it.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::log::OpenLog;

/// What the readers of one consumer handle have returned since a truncation.
#[derive(Debug)]
pub(crate) struct Delivered {
    log: Arc<OpenLog>,
    /// The epoch in which the handle was opened.
    opened: u64,
    /// An epoch, and the offset below which that epoch's records have been returned.
    read: Mutex<(u64, u64)>,
}

impl Delivered {
    pub(crate) fn new(log: Arc<OpenLog>) -> Self {
        // A running truncation counts as a later one.
        let opened = log.history.epoch() & !1;
        Self { log, opened, read: Mutex::new((opened, 0)) }
    }

    /// Records that a reader returned the record at `offset`, and the earlier ones, in `epoch`.
    #[inline]
    pub(crate) fn note(&self, epoch: u64, offset: u64) {
        if epoch != self.opened {
            let (known, end) = &mut *self.read.lock();
            if epoch > *known {
                *end = self.log.history.lowest_since(*known).map_or(*end, |it| it.min(*end));
                *known = epoch;
            }
            if epoch == *known {
                *end = (offset + 1).max(*end);
            }
        }
    }

    /// Returns the epoch from which a truncation makes an acknowledgement of `offset` stale.
    pub(crate) fn epoch_of(&self, offset: u64) -> u64 {
        let (epoch, end) = *self.read.lock();
        if offset < end { epoch } else { self.opened }
    }
}
