//! Refuses a reader of a table that has seen a value, and whose tombstone compaction has removed.
//!
//! A value leaves the log `delete.retention.ms` before its tombstone. A read that began at the log
//! start less than that time before the removal has therefore not seen the value.

use std::collections::VecDeque;
use std::sync::Arc;

use alluvium_record_format::Offset;
use parking_lot::Mutex;

use crate::hosting::Serving;
use crate::{Log, ReadError};

/// The number of recent reads of one log that another reader can continue.
const MAX_STOPS: usize = 1024;

/// What a log knows about its readers and its removed tombstones since it was opened.
#[derive(Debug, Default)]
pub(crate) struct Removals(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The time of the last removal, on the monotonic clock.
    last_ms: Option<i64>,
    /// The offsets at which reads have stopped, oldest first.
    stops: VecDeque<(Offset, Origin)>,
}

/// The moment at which a read began without any earlier record.
#[derive(Clone, Copy, Debug)]
struct Origin {
    at_ms: i64,
    removed_below: Offset,
}

impl Removals {
    pub(crate) fn note(&self, now_ms: i64) {
        self.0.lock().last_ms = Some(now_ms);
    }
}

/// One pass of a reader over a log; see [`Serving::check_deletes`].
#[derive(Clone, Debug, Default)]
pub struct TableRead(Option<(Origin, Arc<Removals>)>);

impl TableRead {
    /// Lets a later reader of the open log continue this read at `offset`, as the next page does.
    pub fn stop_at(&self, offset: Offset) {
        let Some((origin, removals)) = &self.0 else { return };
        let stops = &mut removals.0.lock().stops;
        if stops.len() == MAX_STOPS {
            stops.pop_front();
        }
        stops.push_back((offset, *origin));
    }
}

impl Serving<'_> {
    /// Returns a read that holds no earlier record, such as one that starts at a time.
    #[must_use]
    pub fn fresh_read(self) -> TableRead {
        let shared = &self.log.shared;
        if !shared.config.load().cleanup_policy().compacts() && !has_removals(self.log) {
            return TableRead::default();
        }
        let at_ms = shared.clock.monotonic_ms();
        let origin = Origin { at_ms, removed_below: shared.tombstones_removed_below() };
        TableRead(Some((origin, Arc::clone(&shared.removals))))
    }

    /// Checks that a reader at `offset` has missed no tombstone. Call this after each fetch.
    ///
    /// # Errors
    ///
    /// Returns `MissedDeletes` if compaction has removed a tombstone at or after `offset`, unless
    /// the read began at the log start too recently to have seen the value.
    pub fn check_deletes(self, read: &mut TableRead, offset: Offset) -> Result<(), ReadError> {
        let shared = &self.log.shared;
        if offset <= shared.log_start() {
            *read = self.fresh_read();
            return Ok(());
        }
        let below = shared.tombstones_removed_below();
        if offset >= below
            && (read.0.is_some() || !shared.config.load().cleanup_policy().compacts())
        {
            return Ok(());
        }
        let state = shared.removals.0.lock();
        if read.0.is_none() {
            let stop = state.stops.iter().rfind(|it| it.0 == offset);
            read.0 = stop.map(|it| (it.1, Arc::clone(&shared.removals)));
        }
        let keep_ms = shared.config.load().delete_retention_ms();
        let is_recent = |origin: &Origin| {
            let waited = state.last_ms.map(|it| it.saturating_sub(origin.at_ms).unsigned_abs());
            origin.removed_below >= below || waited.is_some_and(|it| it < keep_ms)
        };
        if offset >= below || read.0.as_ref().is_some_and(|it| is_recent(&it.0)) {
            return Ok(());
        }
        Err(ReadError::MissedDeletes { offset, below })
    }
}

fn has_removals(log: &Log) -> bool {
    log.shared.tombstones_removed_below() > log.shared.log_start()
}
