//! Validates and summarizes all records of a payload in one pass.

use super::Records;
use super::decode::Start;
use super::fast_path::Whole;
use crate::{Corruption, Offset, RecordStream, Timestamp};

/// The range of record offsets in a batch, returned by [`Records::check_offsets`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetRange {
    /// The smallest offset.
    pub min: Offset,
    /// The largest offset.
    pub max: Offset,
    /// Whether the offsets are strictly increasing.
    pub offsets_rise: bool,
}

/// A summary of the records in a batch.
///
/// Returned by [`Records::check`] and [`RecordStream::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct RecordsSummary {
    /// Number of records.
    pub record_count: u32,
    /// The smallest offset, or `None` if there are no records.
    pub min_offset: Option<Offset>,
    /// The largest offset, or `None` if there are no records.
    pub max_offset: Option<Offset>,
    /// Whether the offsets are strictly increasing.
    pub offsets_rise: bool,
    /// Whether the offsets are consecutive and start at the base offset.
    pub offsets_dense: bool,
    /// Whether every record has a key.
    pub all_keyed: bool,
    /// The smallest timestamp, ignoring records without one.
    pub min_timestamp: Option<Timestamp>,
    /// The largest timestamp, ignoring records without one.
    pub max_timestamp: Option<Timestamp>,
    /// Number of records without a timestamp.
    pub untimed_count: u32,
}

impl Records<'_> {
    /// Validates all remaining records and returns a summary of them.
    ///
    /// # Errors
    ///
    /// Returns the error that iteration would yield.
    pub fn check(self) -> Result<RecordsSummary, Corruption> {
        // Unusual or invalid batches are read again by the general path.
        self.clone().check_fast().map_or_else(|| self.check_general(), Ok)
    }

    /// The fast path for typical produced batches, which have consecutive offsets and a timestamp
    /// on every record.
    fn check_fast(mut self) -> Option<RecordsSummary> {
        let context = *self.context();
        let (mut record_count, mut all_keyed) = (0_u32, true);
        let (mut min, mut max) = (i64::MAX, i64::MIN);
        let all_usual = self.visit_deltas(|timestamp_delta, offset_delta, keyed| {
            let timestamp = context.timestamp(timestamp_delta);
            if offset_delta.cast_unsigned() != record_count || timestamp == -1 {
                return false;
            }
            record_count = record_count.wrapping_add(1);
            all_keyed &= keyed;
            min = min.min(timestamp);
            max = max.max(timestamp);
            true
        });
        if !all_usual.ok()? {
            return None;
        }
        let last_delta = record_count.checked_sub(1)?;
        let first = context.offset(0);
        Some(RecordsSummary {
            record_count,
            min_offset: Some(first),
            max_offset: Some(first.checked_add(last_delta.into())?),
            offsets_rise: true,
            offsets_dense: true,
            all_keyed,
            min_timestamp: Some(Timestamp::new(min)),
            max_timestamp: Some(Timestamp::new(max)),
            untimed_count: 0,
        })
    }

    fn check_general(mut self) -> Result<RecordsSummary, Corruption> {
        let context = *self.context();
        let mut tally = Tally::new(context.offset(0));
        self.visit_deltas(|timestamp_delta, offset_delta, keyed| {
            tally.add(context.offset(offset_delta), context.timestamp(timestamp_delta), keyed);
            true
        })?;
        Ok(tally.summary())
    }

    /// Validates all remaining records and returns their offset range, or `None` if there are none.
    ///
    /// Does less work than [`check`](Self::check), because it ignores timestamps and keys.
    ///
    /// # Errors
    ///
    /// Returns the error that iteration would yield.
    pub fn check_offsets(mut self) -> Result<Option<OffsetRange>, Corruption> {
        let context = *self.context();
        let (mut last, mut rise) = (i32::MIN, true);
        let (mut min, mut max) = (i32::MAX, i32::MIN);
        self.visit_deltas(|_timestamp_delta, delta, _keyed| {
            rise &= last < delta || max < min;
            last = delta;
            min = min.min(delta);
            max = max.max(delta);
            true
        })?;
        Ok((min <= max).then(|| OffsetRange {
            min: context.offset(min),
            max: context.offset(max),
            offsets_rise: rise,
        }))
    }

    /// Calls `take` with each record's timestamp delta, offset delta and whether it has a key,
    /// until it returns `false`.
    ///
    /// Returns `true` if all records were accepted.
    #[inline]
    fn visit_deltas(
        &mut self,
        mut take: impl FnMut(i64, i32, bool) -> bool,
    ) -> Result<bool, Corruption> {
        while let Some(fields) = self.next_part::<Whole>() {
            let Start { timestamp_delta, offset_delta, key } = fields?.start;
            if !take(timestamp_delta, offset_delta, key.is_some()) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl RecordStream<'_> {
    /// Validates all remaining records and returns a summary of them. Records larger than 64 KiB
    /// are not buffered.
    ///
    /// # Errors
    ///
    /// Returns the error that [`next_record`](Self::next_record) would yield.
    pub fn check(mut self) -> Result<RecordsSummary, Corruption> {
        let mut tally = Tally::new(self.context().offset(0));
        while let Some(record) = self.next_checked() {
            let record = record?;
            let timestamp = record.timestamp.map_or(-1, Timestamp::get);
            tally.add(record.offset, timestamp, record.key_bytes.is_some());
        }
        Ok(tally.summary())
    }
}

/// An accumulator for a [`RecordsSummary`].
struct Tally {
    record_count: u32,
    untimed_count: u32,
    /// The offset of the next record, if there is no gap.
    expected: i64,
    min_offset: i64,
    max_offset: i64,
    offsets_rise: bool,
    offsets_dense: bool,
    all_keyed: bool,
    min_timestamp: i64,
    max_timestamp: i64,
}

impl Tally {
    const fn new(base: Offset) -> Self {
        Self {
            record_count: 0,
            untimed_count: 0,
            expected: base.get(),
            min_offset: i64::MAX,
            max_offset: i64::MIN,
            offsets_rise: true,
            offsets_dense: true,
            all_keyed: true,
            min_timestamp: i64::MAX,
            max_timestamp: i64::MIN,
        }
    }

    #[inline]
    fn add(&mut self, offset: Offset, timestamp: i64, keyed: bool) {
        let offset = offset.get();
        self.offsets_rise &= self.max_offset < offset;
        self.offsets_dense &= self.expected == offset;
        self.record_count = self.record_count.wrapping_add(1);
        self.expected = self.expected.wrapping_add(1);
        self.min_offset = self.min_offset.min(offset);
        self.max_offset = self.max_offset.max(offset);
        self.all_keyed &= keyed;
        if timestamp == -1 {
            self.untimed_count = self.untimed_count.wrapping_add(1);
        } else {
            self.min_timestamp = self.min_timestamp.min(timestamp);
            self.max_timestamp = self.max_timestamp.max(timestamp);
        }
    }

    fn summary(&self) -> RecordsSummary {
        let some = self.record_count > 0;
        let timed = self.record_count > self.untimed_count;
        RecordsSummary {
            record_count: self.record_count,
            min_offset: some.then_some(Offset::new(self.min_offset)),
            max_offset: some.then_some(Offset::new(self.max_offset)),
            offsets_rise: self.offsets_rise,
            offsets_dense: self.offsets_dense,
            all_keyed: self.all_keyed,
            min_timestamp: timed.then_some(Timestamp::new(self.min_timestamp)),
            max_timestamp: timed.then_some(Timestamp::new(self.max_timestamp)),
            untimed_count: self.untimed_count,
        }
    }
}

#[cfg(test)]
mod tests;
