//! Offset lookup by timestamp.

use std::cmp::Reverse;
use std::sync::Arc;

use alluvium_record_format::{LeaderEpoch, Offset, Timestamp};
use alluvium_segment::{FoundRecord, Segment};

use super::loss_check::LossCheck;
use super::segments::SegmentList;
use crate::log::{Log, LogError};

/// A `ListOffsets` query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetQuery {
    /// The log start offset (-2).
    Earliest,
    /// The log end offset (-1).
    Latest,
    /// The first record with the largest timestamp (-3).
    MaxTimestamp,
    /// The local log start offset (-4).
    EarliestLocal,
    /// The first record with a timestamp at or after this one.
    AtOrAfter(Timestamp),
}

impl OffsetQuery {
    /// Converts a `ListOffsets` timestamp. Returns `None` for an unsupported negative value.
    #[must_use]
    pub const fn from_kafka(timestamp: i64) -> Option<Self> {
        match timestamp {
            -1 => Some(Self::Latest),
            -2 => Some(Self::Earliest),
            -3 => Some(Self::MaxTimestamp),
            -4 => Some(Self::EarliestLocal),
            0.. => Some(Self::AtOrAfter(Timestamp::new(timestamp))),
            _ => None,
        }
    }
}

/// The result of an offset lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "TimestampAndOffset")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct FoundOffset {
    /// The offset.
    pub offset: Offset,
    /// The record's timestamp, for timestamp queries.
    pub timestamp: Option<Timestamp>,
    /// The leader epoch at the offset.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl FoundOffset {
    /// Creates the result of a lookup in other storage.
    #[must_use]
    pub const fn new(
        offset: Offset,
        timestamp: Option<Timestamp>,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Self {
        Self { offset, timestamp, leader_epoch }
    }
}

impl Log {
    /// Looks up an offset without taking a log lock. Returns `None` if no record matches.
    ///
    /// Unlike in Kafka, a time lookup considers only the records from the log start offset on.
    /// As in Kafka, it also matches the records that a consumer cannot read yet or skips. To read
    /// from a time, use [`ReadOptions::since`](crate::ReadOptions::since), which does not.
    ///
    /// Source: `UnifiedLog.fetchOffsetByTimestamp` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Segment` if reading fails, or the matching batch is corrupt. Returns `Closed` or
    /// `Offline` if the log is out of service.
    ///
    /// A time lookup returns `Missing` if lost records directly precede its result, unless the loss
    /// is [accepted](Self::accept_missing) or [skipped](OffsetQuery::skip_missing). `Earliest`
    /// likewise returns the first lost offset if the first segments are lost, so that a read fails.
    pub fn offset_for(
        &self,
        query: impl Into<LossCheck<OffsetQuery>>,
    ) -> Result<Option<FoundOffset>, LogError> {
        let LossCheck { request: query, skip_missing } = query.into();
        let found = self.look_up(query)?;
        // A consumer that starts there gets the error.
        if let Some(lost) = (!skip_missing && query == OffsetQuery::Earliest)
            .then(|| self.hosting().missing_start())
            .flatten()
        {
            return Ok(Some(FoundOffset::new(lost.offsets.start, None, None)));
        }
        let is_newest = query == OffsetQuery::MaxTimestamp;
        if !skip_missing && (is_newest || matches!(query, OffsetQuery::AtOrAfter(_))) {
            found.map_or(Ok(()), |found| self.check_preceding(found.offset))?;
            // No record limits the timestamps of a loss at the end of the log.
            if is_newest || found.is_none() {
                self.check_preceding(self.log_end_offset())?;
            }
        }
        Ok(found)
    }

    fn look_up(&self, query: OffsetQuery) -> Result<Option<FoundOffset>, LogError> {
        self.check_readable()?;
        match query {
            OffsetQuery::EarliestLocal if self.shared.is_tiered() => {
                let offset = self.local_log_start_offset();
                let leader_epoch = self.serving().epoch_for_offset(offset);
                Ok(Some(FoundOffset { offset, timestamp: None, leader_epoch }))
            }
            OffsetQuery::Earliest | OffsetQuery::EarliestLocal => {
                let offset = self.log_start_offset();
                let earliest = self.shared.epochs().earliest();
                let leader_epoch =
                    earliest.filter(|entry| entry.start_offset <= offset).map(|entry| entry.epoch);
                Ok(Some(FoundOffset { offset, timestamp: None, leader_epoch }))
            }
            OffsetQuery::Latest => {
                let leader_epoch = self.latest_epoch();
                let offset = self.log_end_offset();
                Ok(Some(FoundOffset { offset, timestamp: None, leader_epoch }))
            }
            OffsetQuery::MaxTimestamp => {
                let find = |segments: &SegmentList| self.offset_of_max_timestamp(segments);
                self.shared.with_segments(find)
            }
            OffsetQuery::AtOrAfter(timestamp) => {
                let find = |segments: &SegmentList| self.offset_at_or_after(segments, timestamp);
                self.shared.with_segments(find)
            }
        }
    }
}

impl Log {
    fn offset_of_max_timestamp(
        &self,
        segments: &SegmentList,
    ) -> Result<Option<FoundOffset>, LogError> {
        let (start, mut candidates) = (self.log_start_offset(), Vec::new());
        for segment in remaining(segments, start) {
            candidates
                .extend(segment.max_timestamp_for_lookup()?.map(|it| (it.timestamp, segment)));
        }
        // A segment's largest timestamp is only an upper bound, because its record can be deleted.
        candidates.sort_by_key(|(largest, _)| Reverse(*largest));
        // The earliest record wins a tie.
        let rank = |it: &FoundRecord| (it.timestamp, Reverse(it.offset));
        let mut best = None;
        for (largest, segment) in candidates {
            if best.as_ref().map(rank) > Some((largest, Reverse(segment.base_offset()))) {
                break;
            }
            let found = segment.find_largest_timestamp_from(start, self.max_record_bytes())?;
            best = best.into_iter().chain(found).max_by_key(rank);
        }
        Ok(best.map(FoundOffset::from))
    }

    fn offset_at_or_after(
        &self,
        segments: &SegmentList,
        target: Timestamp,
    ) -> Result<Option<FoundOffset>, LogError> {
        let start = self.log_start_offset();
        for segment in remaining(segments, start) {
            // The first value is cheaper, but too low if the time index has lost its last entries.
            if segment.largest_timestamp()? >= target
                || segment.max_timestamp_for_lookup()?.is_some_and(|it| it.timestamp >= target)
            {
                let found = segment.find_by_timestamp(target, start, self.max_record_bytes())?;
                // As in Kafka, a segment without timestamps ends the search.
                if found.is_some()
                    || (segment.size_bytes() > 0 && segment.max_timestamp()?.is_none())
                {
                    return Ok(found.map(FoundOffset::from));
                }
            }
        }
        Ok(None)
    }

    fn max_record_bytes(&self) -> usize {
        let limit = self.shared.config.load().max_decompressed_message_bytes();
        usize::try_from(limit).unwrap_or(usize::MAX)
    }
}

/// Returns the segments that can hold records at or after `start`.
fn remaining(segments: &SegmentList, start: Offset) -> impl Iterator<Item = &Arc<Segment>> {
    segments.reaching(start.max(segments.first().base_offset()))
}

impl From<FoundRecord> for FoundOffset {
    fn from(record: FoundRecord) -> Self {
        Self {
            offset: record.offset,
            timestamp: Some(record.timestamp),
            leader_epoch: record.leader_epoch,
        }
    }
}
