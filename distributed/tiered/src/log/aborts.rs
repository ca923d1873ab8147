//! Derives aborted transactions from the markers in local segments.
//!
//! A transaction index has no checksum and can be lost. Remote reads cannot afford to search for
//! markers, so they must not inherit a wrong index.

use std::sync::Arc;

use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::{LogError, Offset};
use alluvium_recovery::{AbortScan, ProducerSnapshot, SnapshotEntry};
use alluvium_segment::{FileKind, Segment};
use alluvium_sparse_index::AbortedTxn;

use crate::{Result, TieredError, TieredLog};

/// Returns whether a producer snapshot proves that every transaction that started below `end` has
/// ended. An empty snapshot proves nothing, because it may replace a lost one.
pub(super) fn are_decided_below(snapshot: &[u8], end: Offset) -> bool {
    ProducerSnapshot::parse(snapshot).is_ok_and(|snapshot| {
        let mut open = snapshot.entries().filter_map(SnapshotEntry::current_txn_first_offset);
        snapshot.verify_crc().is_ok()
            && snapshot.entries().next().is_some()
            && open.all(|first| first >= end)
    })
}

impl TieredLog {
    /// Returns the transactions whose abort markers are in the segment before `next`.
    ///
    /// The transaction index supplies only what the markers and the producer snapshot leave open.
    pub(super) fn confirmed_aborts(
        &self,
        segment: &Segment,
        next: Offset,
    ) -> Result<Vec<AbortedTxn>> {
        let mut scan = self.scan_from(segment)?;
        let mut aborts = scan.segment(segment, Offset::MAX)?;
        if let Some(offset) = scan.undated() {
            let index = segment.path(FileKind::TransactionIndex);
            let reason = format!(
                "{} lacks the abort at offset {offset}; run `alluvium reindex`",
                index.display()
            );
            return Err(TieredError::inconsistent(self.log.name(), reason));
        }
        if !scan.is_decided_below(Offset::MAX) {
            self.refuse_loss_at(next)?;
            scan.skip_to(next, &mut aborts);
        }
        Ok(aborts)
    }

    /// Returns the aborted transactions that start below `end` and are open at the start of the
    /// local `segments`.
    pub(super) fn aborts_across_tiers(
        &self,
        segments: &[Arc<Segment>],
        end: Offset,
    ) -> Result<Vec<AbortedTxn>> {
        let Some(first) = segments.first() else { return Ok(Vec::new()) };
        let mut scan = self.scan_from(first)?;
        let mut aborts = Vec::new();
        for segment in segments {
            if scan.is_decided_below(end) {
                break;
            }
            aborts.extend(scan.segment(segment, end)?);
        }
        aborts.retain(|it| it.first_offset < end);
        Ok(aborts)
    }

    fn scan_from(&self, segment: &Segment) -> Result<AbortScan> {
        let lost = self.log.hosting().accepted_losses();
        Ok(AbortScan::at(segment, self.log.log_start_offset(), &lost).map_err(LogError::from)?)
    }

    /// Fails if a store has lost the records directly before or after `offset`. Only local readers
    /// can tell that a transaction's marker may be among them.
    fn refuse_loss_at(&self, offset: Offset) -> Result<()> {
        if !self.log.copies().is_sole() {
            return Ok(());
        }
        let touches = |it: &MissingOffsets| (it.offsets.start..=it.offsets.end).contains(&offset);
        self.log.missing_offsets()?.into_iter().find(touches).map_or(Ok(()), |missing| {
            let reason = format!("a transaction may end among lost records: {missing}");
            Err(TieredError::inconsistent(self.log.name(), reason))
        })
    }
}
