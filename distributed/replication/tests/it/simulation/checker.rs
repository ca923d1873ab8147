//! The safety properties, checked against the history of committed records.

use std::collections::BTreeMap;

use alluvium_replication::Offset;

use super::Coverage;
use super::disk::{BatchId, Disk};

#[derive(Default)]
pub(super) struct Checker {
    /// Every batch that has been below a high watermark, by last offset.
    committed: BTreeMap<Offset, BatchId>,
    committed_end: Offset,
    /// The highest offset passed to `DeleteRecords`.
    pub(super) deleted_below: Offset,
    /// Set by an unclean election, after which the replicas only have to converge.
    pub(super) allows_loss: bool,
    pub(super) coverage: Coverage,
}

impl Checker {
    pub(super) fn count(&mut self, event: &'static str) {
        *self.coverage.entry(event).or_default() += 1;
    }

    /// Records what a consumer could read from `log`, which must agree with earlier reads.
    pub(super) fn observe(&mut self, log: &impl Disk) {
        assert!(
            log.log_start_offset() <= self.deleted_below || self.allows_loss,
            "records were deleted"
        );
        while !self.allows_loss && self.committed_end < log.high_watermark() {
            let batch = log.batch_at(self.committed_end).unwrap();
            assert_eq!(batch.base, self.committed_end, "committed batches do not align");
            self.committed.insert(batch.last, batch);
            self.committed_end = batch.last.checked_add(1).unwrap();
        }
        assert!(self.matches_before(log, log.high_watermark()), "a committed record changed");
    }

    pub(super) fn check_electable(&self, log: &impl Disk) {
        let is_complete = self.matches_before(log, self.committed_end);
        assert!(is_complete, "an electable replica lacks a committed record");
    }

    pub(super) fn check_latest_offset(&self, latest: Offset) {
        assert!(self.allows_loss || latest >= self.committed_end, "the latest offset decreased");
    }

    pub(super) fn acknowledge(&mut self, batch: &BatchId) {
        let is_committed = self.committed.get(&batch.last) == Some(batch);
        assert!(is_committed || self.allows_loss, "an acknowledged record is not committed");
        self.count("acknowledged appends");
    }

    /// Compares a replica with the leader and with the history, offset by offset.
    pub(super) fn check_converged<D: Disk>(&self, replica: &D, leader: &D) {
        for offset in (self.deleted_below.get()..leader.log_end_offset().get()).map(Offset::new) {
            assert_eq!(replica.batch_at(offset), leader.batch_at(offset), "replicas differ");
            let next = offset.checked_add(1).unwrap();
            assert!(self.matches_before(replica, next), "a committed record was lost");
        }
    }

    /// Returns whether `log` has the committed record just before `end`, unless that was deleted.
    fn matches_before(&self, log: &impl Disk, end: Offset) -> bool {
        let last = Offset::new(end.get() - 1);
        self.allows_loss
            || last < self.deleted_below
            || log.batch_at(last) == self.committed.range(last..).next().map(|(_, it)| *it)
    }
}
