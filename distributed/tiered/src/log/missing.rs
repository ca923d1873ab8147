//! Finds the offsets that neither tier can supply, and passes those whose loss is accepted.

use std::ops::Range;

use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::{Offset, ReadError};

use crate::{Lineage, ObjectKind, RemoteSegment, Result, Span, TieredError, TieredLog};

/// The bytes of a remote segment that are searched for signs of compaction.
const SAMPLE_BYTES: u32 = 4 << 20;

impl TieredLog {
    /// Returns the losses below the local segments: missing objects, and records that were lost
    /// before their upload. Sends several requests per remote segment.
    ///
    /// [`Log::accept_missing`](alluvium_log_manager::Log::accept_missing) makes readers skip them.
    ///
    /// # Errors
    ///
    /// Returns an error of the bucket or the catalog.
    pub fn missing_offsets(&self) -> Result<Vec<MissingOffsets>, ReadError> {
        let (local, lineage) = (self.log.local_log_start_offset(), self.lineage()?);
        let (mut offset, mut found) = (self.log.log_start_offset(), Vec::new());
        while offset < local {
            let (end, missing) = if let Some(span) = lineage.spans_from(offset).first() {
                (span.end, self.missing_in_span(span, offset..span.end.min(local))?)
            } else {
                let end = self.hole_at(&lineage, offset).end;
                let first = Some(self.log.tiering().accepted_until(offset)).filter(|it| *it < end);
                (end, first.map(|first| MissingOffsets::new(self.log.name(), first..end)))
            };
            offset = missing.iter().fold(end, |end, it| end.max(it.offsets.end));
            found.extend(missing);
        }
        // Retention may have deleted objects concurrently.
        found.retain(|it| it.offsets.end > self.log.log_start_offset());
        *self.state.missing.lock() = found.iter().map(|it| it.offsets.clone()).collect();
        Ok(found)
    }

    /// Returns the losses that readers and [`missing_offsets`](Self::missing_offsets) have found.
    /// Sends no request, and includes ranges that have been accepted or deleted since.
    #[must_use]
    pub fn known_missing(&self) -> Vec<Range<Offset>> {
        self.state.missing.lock().clone()
    }

    /// Returns the offset to continue at after a remote read at `offset` failed with `error`.
    ///
    /// # Errors
    ///
    /// Fails unless the records at `offset` are lost or corrupt, and their loss has been accepted.
    /// A store's log reports a loss as [`ReadError::Missing`]. Other logs return `error`.
    pub fn skip_accepted(&self, offset: Offset, error: TieredError) -> Result<Offset, ReadError> {
        let lineage = self.lineage()?;
        let Some(lost) = self.lost_at(&lineage, offset, &error) else {
            let lost =
                self.log.hosting().missing_start().filter(|lost| lost.offsets.contains(&offset));
            return Err(lost.map_or_else(|| error.into(), ReadError::Missing));
        };
        let next = self.log.tiering().accepted_until(offset).min(lost.end);
        if next > offset {
            return Ok(next);
        }
        let mut missing = MissingOffsets::new(self.log.name(), lost);
        if let Some(span) = lineage.spans_from(offset).first() {
            missing.object = self.lost_object(span).ok().flatten();
            if missing.object.is_none() {
                // A corrupt batch does not make the rest of its segment unreadable.
                return Err(error.into());
            }
        }
        self.remember(&missing);
        Err(if self.log.copies().is_sole() { ReadError::Missing(missing) } else { error.into() })
    }

    /// Returns the hole or the span that contains `offset`, if `error` says that it is unreadable.
    ///
    /// The search for abort markers can also fail at a later segment.
    pub(super) fn lost_at(
        &self,
        lineage: &Lineage,
        offset: Offset,
        error: &TieredError,
    ) -> Option<Range<Offset>> {
        let lost = match (error, lineage.spans_from(offset).first()) {
            (TieredError::Gap { .. }, None) => self.hole_at(lineage, offset),
            (TieredError::Missing { object } | TieredError::Corrupt { object, .. }, Some(span)) => {
                let key = &span.segment.key;
                let is_named = |kind: &ObjectKind| self.bucket.object_url(key, *kind) == *object;
                // Without its indexes, a segment still has its records, and a backup copies them.
                if ObjectKind::ALL.into_iter().find(is_named)? == ObjectKind::Indexes {
                    self.lost_object(span).ok()??;
                }
                let start = key.start_offset.max(self.log.log_start_offset());
                start..span.end.min(self.log.local_log_start_offset())
            }
            _ => return None,
        };
        lost.contains(&offset).then_some(lost)
    }

    /// Forgets a loss at `offset`, where a read has succeeded.
    pub(super) fn forget_missing(&self, offset: Offset) {
        self.state.missing.lock().retain(|lost| !lost.contains(&offset));
    }

    /// Returns the loss in the gap that contains `offset`, which is below the local segments.
    pub(super) fn missing_in_bucket(
        &self,
        offset: Offset,
    ) -> Result<Option<MissingOffsets>, ReadError> {
        Ok(self.find_in_bucket(offset)?.inspect(|missing| self.remember(missing)))
    }

    fn remember(&self, missing: &MissingOffsets) {
        let mut known = self.state.missing.lock();
        if !known.contains(&missing.offsets) {
            known.push(missing.offsets.clone());
        }
    }

    fn missing_in_span(
        &self,
        span: &Span,
        offsets: Range<Offset>,
    ) -> Result<Option<MissingOffsets>, ReadError> {
        if self.log.hosting().is_gap_accepted(offsets.clone()) {
            return Ok(None);
        }
        let last = Offset::new(offsets.end.get().saturating_sub(1));
        if let Some(object) = self.lost_object(span)? {
            let mut missing = MissingOffsets::new(self.log.name(), offsets);
            missing.object = Some(object);
            return Ok(Some(missing));
        }
        match self.has_batch_from(&span.segment, last) {
            Ok(false) => self.find_in_bucket(last),
            Err(error) if !error.is_loss() => Err(error.into()),
            // The read that reaches a corrupt batch or index reports it.
            _ => Ok(None),
        }
    }

    /// Returns the URL of the object whose loss or truncation makes all of a span unreadable.
    fn lost_object(&self, span: &Span) -> Result<Option<String>> {
        match self.bucket.check_complete(&span.segment) {
            Err(TieredError::Missing { object } | TieredError::Corrupt { object, .. }) => {
                Ok(Some(object))
            }
            checked => checked.map(|()| None),
        }
    }

    fn find_in_bucket(&self, offset: Offset) -> Result<Option<MissingOffsets>, ReadError> {
        let lineage = self.lineage()?;
        let Some((span, later)) = lineage.spans_from(offset).split_first() else {
            return Ok(Some(MissingOffsets::new(self.log.name(), self.hole_at(&lineage, offset))));
        };
        if self.has_batch_from(&span.segment, offset)? {
            return Ok(None);
        }
        let base = span.segment.key.start_offset;
        let (mut low, mut high) = (base.get(), offset.get());
        while low < high {
            let middle = low + (high - low) / 2;
            if self.has_batch_from(&span.segment, Offset::new(middle))? {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        let empty = later.iter().take_while(|span| span.segment.size_bytes == 0);
        let gap = Offset::new(low)..empty.last().unwrap_or(span).end;
        let sample = self.bucket.read(&span.segment, base, SAMPLE_BYTES)?.bytes;
        Ok(self.log.tiering().missing_in_remote_gap(gap, offset, (base, &sample))?)
    }

    fn has_batch_from(&self, segment: &RemoteSegment, offset: Offset) -> Result<bool> {
        Ok(!self.bucket.read(segment, offset, 1)?.bytes.is_empty())
    }

    /// Returns the offsets between the segments before and after `offset`.
    fn hole_at(&self, lineage: &Lineage, offset: Offset) -> Range<Offset> {
        let spans = lineage.spans();
        let (before, after) = spans.split_at(spans.partition_point(|span| span.end <= offset));
        let next = after.first().map_or(Offset::MAX, |span| span.segment.key.start_offset);
        let start = before.last().map_or_else(|| self.log.log_start_offset(), |span| span.end);
        start..next.min(self.log.local_log_start_offset())
    }
}
