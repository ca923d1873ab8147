//! Fetches from remote segments.

use std::ops::Range;

use alluvium_log_manager::{Isolation, Offset};
use alluvium_record_format::Position;
use alluvium_segment::SegmentError;
use alluvium_sparse_index::AbortedTxn;
use bytes::Bytes;

use super::aborts::are_decided_below;
use crate::error::Fault;
use crate::{Batches, Lineage, ObjectKind, Result, Span, TieredError, TieredLog};

/// The result of [`TieredLog::fetch`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RemoteFetch {
    /// Whole, verified batches. Empty if no visible batch precedes the local segments.
    pub bytes: Bytes,
    /// The offset at which to continue, also if there are no batches.
    pub next_offset: Offset,
    /// The aborted transactions that overlap the batches, for [`Isolation::TxnCommitted`].
    pub aborted: Vec<AbortedTxn>,
    /// The URL of the object that the batches came from.
    pub object: String,
    /// Their position in the segment.
    pub position: Position,
}

impl TieredLog {
    /// Fetches from an offset below the local log start offset. The first batch is exempt from
    /// `max_bytes`.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` below the log start offset, and `Gap` if no remote segment contains the
    /// offset. Also fails like [`Bucket::read`](crate::Bucket::read).
    pub fn fetch(
        &self,
        offset: Offset,
        max_bytes: u32,
        isolation: Isolation,
    ) -> Result<RemoteFetch> {
        let check_range = || match self.log.log_start_offset() {
            start if offset < start => Err(TieredError::OutOfRange { offset, start }),
            _ => Ok(()),
        };
        check_range()?;
        // An object that retention deleted concurrently is not missing.
        self.fetch_in_range(offset, max_bytes, isolation)
            .or_else(|error| check_range().and(Err(error)))
    }

    fn fetch_in_range(
        &self,
        mut offset: Offset,
        max_bytes: u32,
        isolation: Isolation,
    ) -> Result<RemoteFetch> {
        let visible = match isolation {
            Isolation::LogEnd => self.log.log_end_offset(),
            Isolation::HighWatermark => self.log.high_watermark(),
            _ => self.log.last_stable_offset(),
        };
        let (local, lineage) = (self.log.local_log_start_offset(), self.lineage()?);
        while offset < visible {
            let (Span { segment, end }, later) = self.locate(&lineage, offset)?;
            let later = &later[..later.partition_point(|it| it.segment.key.start_offset < local)];
            let Batches { bytes, position, next_offset, is_transactional } =
                self.bucket.read_ahead(segment, later, offset..visible.min(*end), max_bytes)?;
            if !bytes.is_empty() {
                let is_filtered = is_transactional && isolation == Isolation::TxnCommitted;
                let aborted =
                    if is_filtered { self.aborted(&(offset..next_offset))? } else { Vec::new() };
                let object = self.bucket.object_url(&segment.key, ObjectKind::Log);
                return Ok(RemoteFetch { bytes, next_offset, aborted, object, position });
            }
            if visible < *end {
                break;
            }
            offset = *end;
            if offset >= local {
                break;
            }
        }
        Ok(RemoteFetch { next_offset: offset, ..RemoteFetch::default() })
    }

    fn aborted(&self, offsets: &Range<Offset>) -> Result<Vec<AbortedTxn>> {
        loop {
            let local = self.log.local_log_start_offset();
            match self.collect_aborted(offsets) {
                // Local retention deleted a segment, whose index is now in the bucket only.
                Ok(_) | Err(TieredError::Segment(SegmentError::Gone { .. }))
                    if self.log.local_log_start_offset() != local => {}
                result => return result,
            }
        }
    }

    /// Searches both tiers, because a transaction is indexed in the segment of its marker.
    fn collect_aborted(&self, offsets: &Range<Offset>) -> Result<Vec<AbortedTxn>> {
        let (local, lineage) = (self.log.local_log_start_offset(), self.lineage()?);
        let (mut from, mut found) = (offsets.start, Vec::new());
        while from < local {
            let next = (self.collect_remote(&lineage, from..offsets.end, &mut found))
                .or_else(|error| self.pass_lost_index(&lineage, from..offsets.end, error))?;
            let Some(next) = next else { return Ok(found) };
            from = next;
        }
        let segments = self.log.cleaning().view()?.segments;
        let confirmed = self.aborts_across_tiers(&segments, offsets.end)?;
        for segment in &segments {
            let collected = segment.collect_aborted(from, offsets.end)?;
            let is_new =
                |txn: &AbortedTxn| confirmed.iter().all(|it| it.last_offset != txn.last_offset);
            found.extend(collected.txns.into_iter().filter(is_new));
            if collected.is_complete {
                break;
            }
        }
        found.extend(confirmed);
        Ok(found)
    }

    /// Searches the remote segment at the start of `rest`. Returns where to continue, if anywhere.
    fn collect_remote(
        &self,
        lineage: &Lineage,
        rest: Range<Offset>,
        found: &mut Vec<AbortedTxn>,
    ) -> Result<Option<Offset>> {
        let (Span { segment, end }, _) = self.locate(lineage, rest.start)?;
        if !segment.has_txn_index {
            return Ok(Some(*end));
        }
        let indexes = self.bucket.indexes(segment)?;
        let collected = (indexes.txn_index(segment).collect(rest.start, rest.end))
            .map_err(Fault::corrupt)
            .map_err(self.bucket.blame(&segment.key, ObjectKind::Indexes))?;
        found.extend(collected.txns.into_iter().filter(|txn| txn.last_offset < *end));
        // A marker in a diverged tail proves nothing.
        Ok(Some(*end).filter(|end| !(collected.is_complete && *end == segment.next_offset())))
    }

    /// Handles a failure of [`collect_remote`](Self::collect_remote) after the fetched batches. A
    /// lost index matters only if one of their transactions was still open before it.
    fn pass_lost_index(
        &self,
        lineage: &Lineage,
        rest: Range<Offset>,
        error: TieredError,
    ) -> Result<Option<Offset>> {
        if !(rest.is_empty() && error.is_loss()) {
            return Err(error);
        }
        let before = lineage.spans().iter().find(|it| it.segment.next_offset() == rest.start);
        let indexes = before.and_then(|span| self.bucket.indexes(&span.segment).ok());
        if indexes.is_some_and(|it| are_decided_below(&it.producer_snapshot, rest.end)) {
            return Ok(None);
        }
        let lost = self.lost_at(lineage, rest.start, &error);
        lost.filter(|it| self.log.hosting().is_gap_accepted(rest.start..it.end))
            .map(|it| Some(it.end))
            .ok_or(error)
    }
}
