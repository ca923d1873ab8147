//! A reader's link to its consumer.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::workers::Expected;
use super::{Consumer, slowest};
use crate::log::{Log, LogState};
use crate::maintenance::Core;
use crate::record_gaps::skip;
use crate::truncate::Delivered;

thread_local! {
    /// The log's address and the offset of the last record that a consumer gave this thread.
    static LAST: Cell<(usize, u64)> = const { Cell::new((0, 0)) };
}

#[derive(Debug)]
pub(crate) struct Delivery {
    key: String,
    log_address: usize,
    delivered: Arc<Delivered>,
    expected: Expected,
    end: Arc<AtomicU64>,
}

impl Delivery {
    /// Begins a read at the stored `position`.
    pub(super) fn new(consumer: &Consumer, position: u64) -> Self {
        let (expected, end) = consumer.workers.begin_read(position);
        let (key, delivered) = (consumer.key.clone(), Arc::clone(&consumer.delivered));
        Self { key, log_address: Arc::as_ptr(&consumer.log.state).addr(), delivered, expected, end }
    }

    /// Records that the reader returned the record at `offset` in a truncation epoch.
    #[inline]
    pub(crate) fn note(&self, epoch: u64, offset: u64) {
        self.delivered.note(epoch, offset);
        self.end.fetch_max(offset + 1, Ordering::SeqCst);
        LAST.set((self.log_address, offset));
    }

    /// Returns where to continue if `next` is deleted, but no unacknowledged record after it.
    pub(crate) fn resume(&self, log: &Log, next: u64) -> Option<u64> {
        let (start, entries) = (log.start_offset(), log.engine.core.state.entries());
        let stored = entries.number(&self.key)?;
        let resumed = skip(&entries, log.name(), next.max(stored), start);
        // A worker without unacknowledged records begins a new read here.
        if self.end.load(Ordering::SeqCst) <= self.expected.load(Ordering::SeqCst) {
            self.expected.fetch_max(stored, Ordering::SeqCst);
        }
        (next < start && resumed >= start).then_some(resumed)
    }
}

impl Core {
    /// Returns whether this thread has read a job of the log that is not yet acknowledged.
    pub(crate) fn caller_holds_job(&self, log: &LogState) -> bool {
        let (address, offset) = LAST.get();
        address == std::ptr::from_ref(log).addr()
            && slowest(&self.state.entries(), log.name()).is_some_and(|it| it <= offset)
    }
}
