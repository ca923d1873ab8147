//! Writes aborted transactions to the transaction index, and holds back readers until then.

use std::ops::Range;

use alluvium_record_format::Offset;
use alluvium_recovery::{CompletedTxn, PreparedAppend};
use alluvium_sparse_index::AbortedTxn;

use super::Writer;
use crate::hosting::Hosting;
use crate::log::{Effect, Effects, LogError, Shared};

impl Hosting<'_> {
    /// Writes the transaction index entries that a shortage has deferred. They hold back the last
    /// stable offset. The next flush also writes them.
    ///
    /// # Errors
    ///
    /// Returns `Closed`, `Offline`, or the failure to write the index.
    pub fn index_aborts(self) -> Result<(), LogError> {
        let shared = &*self.log.shared;
        let mut writer = shared.writer.lock();
        shared.check_open()?;
        writer.index_deferred_aborts(shared).map_err(|error| shared.failed(error))
    }
}

impl Writer {
    /// Applies the written batches to producer and transaction state.
    pub(super) fn finish_producers(
        &mut self,
        shared: &Shared,
        prepared: PreparedAppend,
        next_offset: Offset,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        let mut failed = None;
        for completed in self.producers.apply(prepared) {
            // After a failure, later transactions stay open too: recovery completes them all.
            if failed.is_none() {
                failed = self.complete(shared, &completed, effects).err();
            }
            if failed.is_some() {
                self.unindexed.push(completed);
            }
        }
        self.producers.set_map_end_offset(next_offset);
        shared.note_producer_count(self.producers.producers().len());
        self.publish_first_unstable(shared);
        let Some(error) = failed else { return Ok(()) };
        shared.lifecycle.require_recovery();
        Err(error)
    }

    /// Ends a transaction. A shortage only defers its index entry, because the marker is written.
    fn complete(
        &mut self,
        shared: &Shared,
        completed: &CompletedTxn,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        if completed.is_aborted {
            let CompletedTxn { producer_id, first_offset, last_offset, .. } = *completed;
            let stable = self.producers.last_stable_offset(completed);
            let entry = AbortedTxn::new(producer_id, first_offset, last_offset, stable);
            self.deferred_aborts.push_back(entry);
            if let Err(error) = self.write_aborts() {
                if !shared.health.tolerates(&error) {
                    self.deferred_aborts.pop_back();
                    return Err(error);
                }
                effects.push(Effect::Retry);
            }
        }
        self.producers.complete(completed);
        Ok(())
    }

    /// Writes the deferred index entries, and lets readers past their transactions.
    ///
    /// They belong to the active segment, so a roll calls this first.
    pub(crate) fn index_deferred_aborts(&mut self, shared: &Shared) -> Result<(), LogError> {
        if self.deferred_aborts.is_empty() {
            return Ok(());
        }
        self.write_aborts()?;
        self.publish_first_unstable(shared);
        shared.notifier.notify();
        Ok(())
    }

    /// Returns whether no index entry is lost from the start of `offsets` on, and none is deferred
    /// below their end.
    pub(crate) fn has_indexed(&self, offsets: Range<Offset>) -> bool {
        self.unindexed.iter().all(|txn| txn.last_offset < offsets.start)
            && self.deferred_aborts.iter().all(|txn| txn.last_offset >= offsets.end)
    }

    fn write_aborts(&mut self) -> Result<(), LogError> {
        while let Some(&entry) = self.deferred_aborts.front() {
            self.segments.active().append_aborted(entry)?;
            self.deferred_aborts.pop_front();
        }
        Ok(())
    }
}
