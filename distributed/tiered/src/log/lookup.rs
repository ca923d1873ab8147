//! `ListOffsets` across both tiers.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use alluvium_log_manager::OffsetQuery;
use alluvium_log_manager::read::{BatchMeta, FoundOffset, RecordDecoder};
use alluvium_record_format::{Corruption, Entries, Offset, Timestamp};
use alluvium_sparse_index::TimeSkip;

use crate::error::Fault;
use crate::{Batches, ObjectKind, RemoteSegment, Result, Span, TieredLog};

const SEARCH_BYTES: u32 = 256 << 10;

type Visit<'a> = dyn FnMut(FoundOffset) -> ControlFlow<FoundOffset> + 'a;

impl TieredLog {
    /// Looks up an offset in both tiers. Only a timestamp that matches a remote segment causes
    /// requests.
    ///
    /// # Errors
    ///
    /// Returns an error of the local log, or fails like [`fetch`](Self::fetch).
    pub fn offset_for(&self, query: OffsetQuery) -> Result<Option<FoundOffset>> {
        // The local tier first, so that a segment that leaves it meanwhile is still searched.
        let checked = self.log.offset_for(query);
        // A local loss hides no match if the remote tier has an earlier one.
        let local = match &checked {
            Ok(local) => *local,
            Err(_) => self.log.offset_for(query.skip_missing())?,
        };
        let target = self.target_time(query, local)?;
        let find = |time: Option<Timestamp>| time.map_or(Ok(None), |time| self.find_remote(time));
        let (mut remote, local_time) = (find(target)?, local.and_then(|it| it.timestamp));
        if query == OffsetQuery::MaxTimestamp && remote.is_none() && target > local_time {
            // The catalog states the time of a deleted record.
            remote = find(self.largest_remaining(local_time)?)?;
        }
        Ok(if remote.is_some() { remote } else { checked? })
    }

    /// Raises `largest` to the largest timestamp of the remaining records that are not local.
    fn largest_remaining(&self, mut largest: Option<Timestamp>) -> Result<Option<Timestamp>> {
        let (local, start) = (self.log.local_log_start_offset(), self.log.log_start_offset());
        let (lineage, mut from, mut spans) = (self.lineage()?, start, Vec::new());
        while from < local {
            let (span, _) = self.locate(&lineage, from)?;
            spans.push((span, from));
            from = span.end;
        }
        spans.sort_by_key(|(span, _)| Reverse(span.segment.max_timestamp));
        for (span, from) in spans {
            if Some(span.segment.max_timestamp) <= largest {
                break;
            }
            if let Some(found) = self.search(span, from, span.segment.max_timestamp)? {
                return Ok(found.timestamp);
            }
            self.search_with(span, from, largest.unwrap_or(Timestamp::new(0)), &mut |found| {
                largest = largest.max(found.timestamp);
                ControlFlow::Continue(())
            })?;
        }
        Ok(largest)
    }

    /// Predicts whether [`offset_for`](Self::offset_for) reads from the bucket, so that a server
    /// can keep local lookups off the threads that wait for it. Local retention can change this.
    ///
    /// # Errors
    ///
    /// Returns an error of the local log or the catalog.
    pub fn is_remote_lookup(&self, query: OffsetQuery) -> Result<bool> {
        let Some(time) = self.target_time(query, self.log.offset_for(query.skip_missing())?)?
        else {
            return Ok(false);
        };
        let (local, lineage) = (self.log.local_log_start_offset(), self.lineage()?);
        let mut segments = lineage.spans().iter().map(|span| &span.segment);
        Ok(segments.any(|it| it.key.start_offset < local && it.max_timestamp >= time))
    }

    /// Returns the timestamp to search for in the remote tier, given the local result.
    fn target_time(
        &self,
        query: OffsetQuery,
        local: Option<FoundOffset>,
    ) -> Result<Option<Timestamp>> {
        Ok(match query {
            OffsetQuery::AtOrAfter(time) => Some(time),
            OffsetQuery::MaxTimestamp => {
                let remote =
                    self.lineage()?.spans().iter().map(|it| it.segment.max_timestamp).max();
                remote.max(local.and_then(|found| found.timestamp))
            }
            _ => None,
        })
    }

    /// Returns the last uploaded offset: `ListOffsets` timestamp -5.
    ///
    /// # Errors
    ///
    /// Returns the catalog's error.
    pub fn last_tiered(&self) -> Result<Option<FoundOffset>> {
        Ok(self
            .lineage()?
            .spans()
            .last()
            .map(|span| self.with_epoch(Offset::new(span.end.get().saturating_sub(1)))))
    }

    /// Returns the first offset that awaits upload: `ListOffsets` timestamp -6. Returns `None` if
    /// the log has remote records that the catalog does not list yet.
    ///
    /// # Errors
    ///
    /// Returns the catalog's error.
    pub fn earliest_pending_upload(&self) -> Result<Option<FoundOffset>> {
        let local = self.log.local_log_start_offset();
        let offset = self.lineage()?.covered_until(self.log.log_start_offset());
        Ok((offset >= local).then(|| self.with_epoch(offset)))
    }

    fn with_epoch(&self, offset: Offset) -> FoundOffset {
        FoundOffset::new(offset, None, self.log.serving().epoch_for_offset(offset))
    }

    /// Finds the first record at or after `time` in the segments that are not local.
    pub(super) fn find_remote(&self, time: Timestamp) -> Result<Option<FoundOffset>> {
        let (local, mut from) = (self.log.local_log_start_offset(), self.log.log_start_offset());
        if from >= local {
            return Ok(None);
        }
        let lineage = self.lineage()?;
        while from < local {
            let searched = (self.locate(&lineage, from))
                .and_then(|(span, _)| Ok((self.search(span, from, time)?, span.end)));
            from = match searched {
                Ok((None, end)) => end,
                Err(_) if from < self.log.log_start_offset() => self.log.log_start_offset(),
                result => return result.map(|(found, _)| found),
            };
        }
        Ok(None)
    }

    fn search(&self, span: &Span, from: Offset, time: Timestamp) -> Result<Option<FoundOffset>> {
        self.search_with(span, from, time, &mut ControlFlow::Break)
    }

    /// Passes the records at or after `from` and `time` to `visit` until it breaks.
    fn search_with(
        &self,
        span: &Span,
        from: Offset,
        time: Timestamp,
        visit: &mut Visit<'_>,
    ) -> Result<Option<FoundOffset>> {
        let segment = &*span.segment;
        if segment.max_timestamp < time {
            return Ok(None);
        }
        let indexes = self.bucket.indexes(segment)?;
        let around = indexes.time_index(segment).lookup_pair(time);
        let offsets = indexes.offset_index(segment);
        let skipped = TimeSkip::new(time, around, offsets.len(), |it| offsets.entry(it))
            .filter(|it| it.check_from().offset > from)
            .and_then(|it| it.confirm(self.batch_times(segment, it.check_from().offset)));
        let mut offset = skipped.or(around.0.map(|it| it.offset)).map_or(from, |it| it.max(from));
        while offset < span.end {
            let batches = self.bucket.read_ahead(segment, &[], offset..span.end, SEARCH_BYTES)?;
            let found = first_match(&batches, from, time, visit).map_err(Fault::corrupt);
            if let Some(found) = found.map_err(self.bucket.blame(&segment.key, ObjectKind::Log))? {
                return Ok(Some(found));
            }
            offset = batches.next_offset;
        }
        Ok(None)
    }

    /// Yields the last offset and largest timestamp of each batch from `offset`, until an error.
    fn batch_times(
        &self,
        segment: &RemoteSegment,
        mut offset: Offset,
    ) -> impl Iterator<Item = (Offset, Option<Timestamp>)> {
        let read = move || {
            let batches = self.bucket.read(segment, offset, SEARCH_BYTES).ok()?;
            offset = Some(batches.next_offset).filter(|it| *it > offset)?;
            let entries = Entries::new(&batches.bytes, batches.position);
            let times =
                entries.map(|it| it.map(|it| (it.last_offset(), BatchMeta::of(&it).max_timestamp)));
            times.collect::<Result<Vec<_>, _>>().ok()
        };
        std::iter::from_fn(read).flatten()
    }
}

fn first_match(
    batches: &Batches,
    from: Offset,
    time: Timestamp,
    visit: &mut Visit<'_>,
) -> Result<Option<FoundOffset>, Corruption> {
    let mut decoder = RecordDecoder::default();
    for entry in Entries::new(&batches.bytes, batches.position) {
        let entry = entry?;
        if BatchMeta::of(&entry).max_timestamp.is_some_and(|newest| newest < time) {
            continue;
        }
        let found = decoder.visit(&entry, |it| {
            if it.offset < from || it.timestamp < Some(time) {
                return ControlFlow::Continue(());
            }
            visit(FoundOffset::new(it.offset, it.timestamp, it.batch.leader_epoch))
        })?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}
