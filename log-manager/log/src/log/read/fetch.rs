//! Lock-free reads by offset.

use std::sync::Arc;

use alluvium_record_format::{AbortFilter, Offset, Position, ProducerId};
use alluvium_segment::{BatchAt, Segment, SegmentError, SegmentSlice};
use alluvium_sparse_index::AbortedTxn;

use super::loss_check::{LossCheck, refuse};
use super::position::LogPosition;
use super::segments::{SegmentList, Segments};
use super::verify::Check;
use crate::hosting::Serving;
use crate::log::{Log, LogError, Shared};

/// The upper bound of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "FetchIsolation")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Isolation {
    /// Reads up to the log end offset, as followers do.
    LogEnd,
    /// Reads up to the high watermark (`read_uncommitted`).
    HighWatermark,
    /// Reads up to the last stable offset (`read_committed`) and lists aborted transactions.
    #[default]
    TxnCommitted,
}

/// The result of a read: a zero-copy reference to part of a segment.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[doc(alias = "FetchDataInfo")]
pub struct Fetched {
    /// The position of the first batch, or of the next batch if the result is empty.
    pub position: LogPosition,
    /// The data, or `None` if no records are visible.
    pub slice: Option<SegmentSlice>,
    /// Whether `max_bytes` truncated the first batch.
    pub first_entry_incomplete: bool,
    /// Aborted transactions, set for [`Isolation::TxnCommitted`]. The consumer skips each
    /// producer's records from `first_offset` to its abort marker. May include transactions outside
    /// the slice.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// Whether the read found data, and the isolation bound is in a later segment. Waiting cannot
    /// enlarge such a result, so Kafka responds regardless of `min_bytes`.
    pub is_on_older_segment: bool,
}

/// A transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct AbortedTransaction {
    /// The producer.
    pub producer_id: ProducerId,
    /// The offset of its first record.
    pub first_offset: Offset,
}

impl FromIterator<AbortedTransaction> for AbortFilter {
    fn from_iter<I: IntoIterator<Item = AbortedTransaction>>(aborted: I) -> Self {
        aborted.into_iter().map(|it| (it.producer_id, it.first_offset)).collect()
    }
}

impl Fetched {
    /// Returns the size in bytes.
    #[must_use]
    pub fn len(&self) -> u32 {
        self.slice.as_ref().map_or(0, SegmentSlice::len)
    }

    /// Returns whether the read found no data.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn of(
        slice: SegmentSlice,
        aborted: Option<Vec<AbortedTransaction>>,
        bound: LogPosition,
    ) -> Self {
        let position = LogPosition::at(slice.base_offset(), slice.segment_base(), slice.position());
        crate::metrics::bytes_read(slice.len());
        let first_entry_incomplete = slice.first_entry_incomplete();
        let is_on_older_segment = !slice.is_empty()
            && bound.place.is_some_and(|it| slice.segment_base() < it.segment_base);
        Self { position, slice: Some(slice), first_entry_incomplete, aborted, is_on_older_segment }
    }

    fn nothing(position: LogPosition, isolation: Isolation) -> Self {
        let aborted = (isolation == Isolation::TxnCommitted).then(Vec::new);
        Self {
            position,
            slice: None,
            first_entry_incomplete: false,
            aborted,
            is_on_older_segment: false,
        }
    }
}

impl Log {
    /// Returns up to `max_bytes` from one segment, beginning with the batch that contains `start`.
    ///
    /// The slice may begin before `start` and end in a partial batch. With `min_one_message`, the
    /// first batch is complete regardless of its size. A batch that straddles the `isolation` bound
    /// is excluded. As in Kafka, a bounded read aligns a high watermark inside a batch to the start
    /// of that batch.
    ///
    /// The first read of batches that an earlier process wrote verifies their CRCs and offsets, and
    /// the slice ends before a corrupt one. A committed read of their transactions also reads the
    /// markers, because the transaction index has no checksum.
    ///
    /// Any other read takes no log lock. It costs an index lookup and a `pread` of a batch header,
    /// which is skipped for a previously read batch; see [`Segment::read`].
    ///
    /// Source: `UnifiedLog.read` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `OffsetOutOfRange` if `start` is outside the local log, or `Segment` if reading
    /// fails. Returns `Corrupt` or `Missing` if the next records are corrupt or lost, unless that
    /// is [accepted](Self::accept_missing), or the loss is [skipped](Isolation::skip_missing).
    pub fn read(
        &self,
        start: Offset,
        max_bytes: u32,
        isolation: impl Into<LossCheck<Isolation>>,
        min_one_message: bool,
    ) -> Result<Fetched, LogError> {
        let LossCheck { request: isolation, skip_missing } = isolation.into();
        let limits = Limits { max_bytes, min_one_message, isolation, check: Check::Inherited };
        self.read_checked(start, limits, skip_missing)
    }

    pub(super) fn read_checked(
        &self,
        mut start: Offset,
        limits: Limits,
        skip_missing: bool,
    ) -> Result<Fetched, LogError> {
        loop {
            match self.fetch(start, limits, skip_missing) {
                Err(error) => start = self.after_accepted(start, error)?,
                Ok((fetched, listed)) => {
                    if let Some(fetched) = self.with_aborts(fetched, listed, skip_missing)? {
                        return Ok(fetched);
                    }
                }
            }
        }
    }

    /// Like [`read`](Self::read), but trusts the files and passes lost records. Also returns the
    /// entries of the transaction index.
    pub(crate) fn read_as_indexed(
        &self,
        start: Offset,
        max_bytes: u32,
        isolation: Isolation,
    ) -> Result<Indexed, LogError> {
        self.fetch(
            start,
            Limits { max_bytes, min_one_message: true, isolation, check: Check::Nothing },
            true,
        )
    }

    /// Lists the aborted transactions. Returns `None` if a truncation has outdated the slice.
    fn with_aborts(
        &self,
        mut fetched: Fetched,
        mut listed: Vec<AbortedTxn>,
        skip_missing: bool,
    ) -> Result<Option<Fetched>, LogError> {
        let (Some(aborted), Some(slice)) = (&mut fetched.aborted, &fetched.slice) else {
            return Ok(Some(fetched));
        };
        let has_transactions = || {
            let segments = self.shared.segments();
            segments.at(slice.segment_base()).is_none_or(|it| it.has_checked_transactions())
        };
        let base = slice.base_offset();
        if base < self.accepted_loss_end()
            || (base < self.indexed_from() && (!listed.is_empty() || has_transactions()))
        {
            let confirmed = self.shared.scans.confirm(self, slice, listed, skip_missing);
            if slice.is_truncated() {
                return Ok(None);
            }
            listed = confirmed?;
        }
        aborted.extend(listed.into_iter().map(|txn| AbortedTransaction {
            producer_id: txn.producer_id,
            first_offset: txn.first_offset,
        }));
        Ok(Some(fetched))
    }

    fn fetch(
        &self,
        start: Offset,
        limits: Limits,
        skip_missing: bool,
    ) -> Result<Indexed, LogError> {
        let shared = &*self.shared;
        self.check_readable()?;
        let fetch = |segments: &SegmentList| {
            if !skip_missing && start < shared.log_start() {
                refuse(
                    self.hosting().missing_start().filter(|lost| lost.offsets.contains(&start)),
                )?;
            }
            shared.check_log_start(start)?;
            let bound = shared.bound(segments, limits.isolation)?;
            let (fetched, listed) = shared.read_below(segments, start, bound, limits)?;
            let skipped = start..fetched.position.offset.min(bound.offset);
            if !(skip_missing || skipped.is_empty()) {
                self.check_skipped(skipped, fetched.slice.as_ref())?;
            }
            Ok((fetched, listed))
        };
        match shared.with_segments(fetch) {
            // A concurrent truncation can make a segment look shortened.
            Err(LogError::Corrupt { .. }) => shared.with_segments(fetch),
            fetched => fetched,
        }
    }

    pub(super) fn check_readable(&self) -> Result<(), LogError> {
        let shared = &self.shared;
        if self.reads_after_close { shared.check_not_abandoned() } else { shared.check_open() }
    }
}

impl Serving<'_> {
    /// Returns the offset below which a read with `isolation` sees records.
    #[must_use]
    pub fn visible_end_offset(self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::LogEnd => self.log.log_end_offset(),
            Isolation::HighWatermark => self.log.high_watermark(),
            Isolation::TxnCommitted => self.log.last_stable_offset(),
        }
    }

    /// Returns the number of bytes from the batch that contains `start` to the `isolation` bound,
    /// in all segments. Costs the same lookup as a [`read`](Log::read).
    ///
    /// For the `min_bytes` of a Fetch request, count again after each [change](Log::changed).
    ///
    /// # Errors
    ///
    /// Fails like `read`.
    pub fn readable_bytes(self, start: Offset, isolation: Isolation) -> Result<u64, LogError> {
        let shared = &*self.log.shared;
        shared.check_open()?;
        shared.with_segments(|segments| {
            shared.check_log_start(start)?;
            let bound = shared.bound(segments, isolation)?;
            let rest = shared.reachable(segments, start)?;
            let Some(end) = bound.place.filter(|_| start < bound.offset) else { return Ok(0) };
            let mut bytes = 0;
            for segment in rest.take_while(|it| it.base_offset() <= end.segment_base) {
                let is_last = segment.base_offset() == end.segment_base;
                let to = if is_last { end.position.get() } else { segment.size_bytes() };
                let from = if segment.base_offset() < start {
                    segment.read(start, 0, None, false)?.map_or(to, |it| it.position().get())
                } else {
                    0
                };
                bytes += u64::from(to.saturating_sub(from));
            }
            Ok(bytes)
        })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) max_bytes: u32,
    pub(super) min_one_message: bool,
    pub(super) isolation: Isolation,
    pub(super) check: Check,
}

/// A result whose `aborted` is not filled yet, and the entries of the transaction index for it.
type Indexed = (Fetched, Vec<AbortedTxn>);

impl Shared {
    /// Runs `look` on the segment list, and retries with a newer list if a file was deleted before
    /// it could be opened.
    pub(crate) fn with_segments<T>(
        &self,
        look: impl Fn(&SegmentList) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        loop {
            let segments = self.segments();
            let found = look(&segments);
            let is_gone =
                matches!(found, Err(LogError::Segment { source: SegmentError::Gone { .. }, .. }));
            if !is_gone || Arc::ptr_eq(&segments, &self.segments()) {
                return found;
            }
        }
    }

    /// Returns the first local batch that ends at or after `offset`, without verifying it.
    pub(crate) fn batch_from(&self, offset: Offset) -> Result<Option<BatchAt>, LogError> {
        self.with_segments(|segments| {
            let mut later = segments.reaching(offset.max(segments.first().base_offset()));
            Ok(later.find_map(|it| it.batch_of(offset).transpose()).transpose()?)
        })
    }

    fn bound(&self, segments: &SegmentList, isolation: Isolation) -> Result<LogPosition, LogError> {
        match isolation {
            Isolation::LogEnd => Ok(self.log_end_position(segments)),
            Isolation::HighWatermark => self.high_watermark_position(),
            Isolation::TxnCommitted => self.last_stable_position(),
        }
    }

    /// Fails if `offset` is below the log start offset.
    fn check_log_start(&self, offset: Offset) -> Result<(), LogError> {
        let (min, max) = (self.log_start(), self.log_end());
        if offset < min {
            return Err(LogError::OffsetOutOfRange { offset, min, max });
        }
        Ok(())
    }

    /// Returns the log end offset with its file position.
    pub(crate) fn log_end_position(&self, segments: &SegmentList) -> LogPosition {
        let position = segments.end();
        LogPosition::at(self.log_end(), segments.active().base_offset(), position)
    }

    /// Returns the position of the first batch that ends at or after `offset`, or the log end.
    ///
    /// Source: `LocalLog.convertToOffsetMetadataOrThrow` in Kafka.
    pub(crate) fn locate(&self, offset: Offset) -> Result<LogPosition, LogError> {
        self.check_log_start(offset)?;
        self.with_segments(|segments| self.locate_in(segments, offset))
    }

    fn locate_in(&self, segments: &SegmentList, offset: Offset) -> Result<LogPosition, LogError> {
        let end = self.log_end_position(segments);
        let rest = self.reachable(segments, offset)?;
        if offset == end.offset {
            return Ok(end);
        }
        for segment in rest {
            if let Some(batch) = segment.batch_of(offset)? {
                let base = segment.base_offset();
                return Ok(LogPosition::at(batch.base_offset, base, batch.position));
            }
        }
        Ok(end)
    }

    /// Returns the segments starting with the one that may contain `offset`.
    pub(super) fn reachable<'s>(
        &self,
        segments: &'s SegmentList,
        offset: Offset,
    ) -> Result<Segments<'s>, LogError> {
        let (min, max) = (self.log_start().max(segments.first().base_offset()), self.log_end());
        if offset > max || offset < segments.first().base_offset() {
            return Err(LogError::OffsetOutOfRange { offset, min, max });
        }
        Ok(segments.reaching(offset))
    }

    /// Source: `LocalLog.read` in Kafka.
    fn read_below(
        &self,
        segments: &SegmentList,
        start: Offset,
        bound: LogPosition,
        limits: Limits,
    ) -> Result<Indexed, LogError> {
        let rest = self.reachable(segments, start)?;
        if start == bound.offset {
            return Ok((Fetched::nothing(bound, limits.isolation), Vec::new()));
        }
        if start > bound.offset {
            let position = self.locate_in(segments, start)?;
            return Ok((Fetched::nothing(position, limits.isolation), Vec::new()));
        }
        for segment in rest {
            let end = match bound.place {
                Some(place) if segment.base_offset() < place.segment_base => {
                    Some(Position::new(segment.size_bytes()))
                }
                Some(place) if segment.base_offset() == place.segment_base => Some(place.position),
                _ => None,
            };
            let read = || segment.read(start, limits.max_bytes, end, limits.min_one_message);
            let found = match limits.check {
                Check::Nothing => {
                    segment.read_to_verify(start, limits.max_bytes, end, limits.min_one_message)?
                }
                Check::Inherited => self.verified(segments, segment, start, read)?,
                Check::Loaded => {
                    self.verified(segments, segment, start, || segment.distrusting_disk(read))?
                }
            };
            if let Some(slice) = found {
                let is_committed = limits.isolation == Isolation::TxnCommitted;
                let listed =
                    is_committed.then(|| self.aborted_in(segments, segment, start, &slice));
                let listed = listed.transpose()?.unwrap_or_default();
                return Ok((Fetched::of(slice, is_committed.then(Vec::new), bound), listed));
            }
        }
        let position = self.log_end_position(segments);
        Ok((Fetched { aborted: None, ..Fetched::nothing(position, limits.isolation) }, Vec::new()))
    }

    /// Returns the aborted transactions that may overlap `slice`, which is part of `segment`.
    fn aborted_in(
        &self,
        segments: &SegmentList,
        segment: &Segment,
        start: Offset,
        slice: &SegmentSlice,
    ) -> Result<Vec<AbortedTxn>, LogError> {
        let base = segment.base_offset();
        let next_base = || segments.base_after(base).unwrap_or_else(|| self.log_end());
        let upper =
            segment.upper_bound_offset(slice.position(), slice.len())?.unwrap_or_else(next_base);
        Ok(segments.collect_aborted(base, start..upper)?)
    }
}
