//! Rebuilds the transaction indexes that the markers contradict.

use std::collections::BTreeSet;
use std::ops::Range;

use alluvium_platform::blocking;
use alluvium_record_format::Offset;
use alluvium_recovery::AbortScan;
use alluvium_segment::Segment;

use crate::log::{Log, LogError};
use crate::sync::Mutex;
use crate::trace;

/// The base offsets of the segments whose index was derived since the log was opened.
#[derive(Debug, Default)]
pub(in crate::log) struct Rebuilt(Mutex<BTreeSet<Offset>>);

impl Log {
    /// Rebuilds the indexes of the segments that have `offsets`. Reads do not depend on the result,
    /// so a failure is only logged.
    pub(crate) fn rebuild_transaction_indexes(&self, offsets: Range<Offset>) {
        let shared = &*self.shared;
        // The caller can hold this lock. The next read that finds the contradiction tries again.
        let Some(_no_change) = shared.layout.try_lock() else { return };
        if shared.layout.is_interrupted() {
            return;
        }
        for segment in shared.owned_segments().values(offsets.start, offsets.end) {
            if shared.rebuilt.0.lock().insert(segment.base_offset())
                && let Err(error) = blocking::run(|| self.rebuild_transaction_index(segment))
            {
                trace::warn!(log = self.name(), %error, "cannot rebuild a transaction index");
            }
        }
    }

    fn rebuild_transaction_index(&self, segment: &Segment) -> Result<(), LogError> {
        let (shared, base) = (&*self.shared, segment.base_offset());
        let _no_flush = shared.flusher.lock();
        let mut writer = shared.writer.lock();
        shared.check_open()?;
        writer.index_deferred_aborts(shared)?;
        // Appends add entries to the index of the active segment.
        let no_append = (shared.active_base() == base).then_some(writer);
        let mut scan = AbortScan::at(segment, shared.log_start(), &[])?;
        let aborts = scan.segment(segment, Offset::MAX)?;
        if scan.undated().is_some() || segment.aborted().is_ok_and(|it| it == aborts) {
            return Ok(());
        }
        trace::warn!(log = self.name(), base = base.get(), "rebuilding a wrong transaction index");
        segment.defer_aborted(aborts);
        // A list remembers which of its segments have no aborts.
        let mut writer = no_append.unwrap_or_else(|| shared.writer.lock());
        let list = shared.segments().without_abort_marks();
        writer.publish_segments(shared, list);
        drop(writer);
        shared.check_sync(segment.flush())?;
        shared.sync_names()
    }
}
