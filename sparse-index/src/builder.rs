//! Builds the bytes of an offset and a time index from a stream of batches.

use alluvium_record_format::{Offset, Position, Timestamp};

use crate::{BatchInfo, IndexRule, OffsetEntry, Refusal, TimeEntry};

/// Builds a segment's offset and time indexes in memory, exactly as recovery writes them.
///
/// # Examples
///
/// ```
/// # use alluvium_record_format::{Offset, Position, Timestamp};
/// # use alluvium_sparse_index::{BatchInfo, IndexBuilder, Refusal};
/// let mut builder = IndexBuilder::new(Offset::new(0), 100);
/// for number in 0..3 {
///     let position = Position::new(number * 150);
///     let time = Some(Timestamp::new(9));
///     builder.push(BatchInfo::new(Offset::new(number.into()), position, 150, time))?;
/// }
/// let built = builder.finish()?;
/// assert_eq!(built.offset_index, [0, 0, 0, 1, 0, 0, 0, 150, 0, 0, 0, 2, 0, 0, 1, 44]);
/// assert_eq!(built.time_index, [0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0]);
/// # Ok::<(), Refusal>(())
/// ```
#[derive(Clone, Debug)]
pub struct IndexBuilder {
    base: Offset,
    rule: IndexRule,
    last_offset: Option<Offset>,
    last_time: Option<TimeEntry>,
    built: BuiltIndexes,
}

/// The contents of a segment's offset and time index files, without padding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct BuiltIndexes {
    /// The `.index` file.
    pub offset_index: Vec<u8>,
    /// The `.timeindex` file.
    pub time_index: Vec<u8>,
}

impl IndexBuilder {
    /// Creates a builder for the segment at `base`. `interval_bytes` is `index.interval.bytes`.
    #[must_use]
    pub const fn new(base: Offset, interval_bytes: u32) -> Self {
        let built = BuiltIndexes { offset_index: Vec::new(), time_index: Vec::new() };
        let rule = IndexRule::new(interval_bytes);
        Self { base, rule, last_offset: None, last_time: None, built }
    }

    /// Creates a builder that continues two indexes, and builds only their later entries.
    ///
    /// The next batch starts at `position`. `last` has the last entry of each index, and
    /// `max_timestamp` is the largest of the batches before that position.
    #[must_use]
    pub fn resume(
        base: Offset,
        interval_bytes: u32,
        position: Position,
        (last_offset, last_time): (Option<OffsetEntry>, Option<TimeEntry>),
        max_timestamp: Option<TimeEntry>,
    ) -> Self {
        let mut rule = IndexRule::resume(interval_bytes, max_timestamp);
        let from = last_offset.map_or(Position::new(0), |entry| entry.position);
        // Counts the bytes since the last entry.
        let _not_due = rule.on_batch(BatchInfo::new(
            base,
            from,
            position.get().saturating_sub(from.get()),
            None,
        ));
        let last_offset = last_offset.map(|entry| entry.offset);
        Self { base, rule, last_offset, last_time, built: BuiltIndexes::default() }
    }

    /// Adds the segment's next batch.
    ///
    /// # Errors
    ///
    /// Fails if an entry is out of order or does not fit. Kafka's recovery empties the segment on
    /// [`Refusal::OutOfOrder`] and splits it on [`Refusal::OffsetOverflow`].
    pub fn push(&mut self, batch: BatchInfo) -> Result<(), Refusal> {
        if batch.last_offset.relative_to(self.base).is_none() {
            return Err(Refusal::OffsetOverflow { base: self.base, offset: batch.last_offset });
        }
        let Some(due) = self.rule.on_batch(batch) else { return Ok(()) };
        check_offset(self.last_offset, due.offset)?;
        let packed = due.offset.pack(self.base)?;
        self.built.offset_index.extend_from_slice(&packed.to_be_bytes());
        self.last_offset = Some(due.offset.offset);
        due.time.map_or(Ok(()), |time| self.push_time(time))
    }

    /// Forces an entry for the next batch, regardless of the interval.
    ///
    /// Call this after skipping corrupt bytes, which a scan from an earlier entry cannot cross.
    pub const fn make_next_due(&mut self) {
        self.rule.make_next_due();
    }

    /// Appends the final time index entry and returns both indexes.
    ///
    /// # Errors
    ///
    /// Fails if the final entry's offset or timestamp is out of order.
    pub fn finish(mut self) -> Result<BuiltIndexes, Refusal> {
        if let Some(time) = self.rule.max_timestamp() {
            self.push_time(time)?;
        }
        Ok(self.built)
    }

    fn push_time(&mut self, entry: TimeEntry) -> Result<(), Refusal> {
        if !check_time(self.last_time, entry)? {
            return Ok(());
        }
        self.built.time_index.extend_from_slice(&entry.to_bytes(self.base)?);
        self.last_time = Some(entry);
        Ok(())
    }
}

/// Checks that `entry` has a higher offset than the last entry.
pub(crate) fn check_offset(last: Option<Offset>, entry: OffsetEntry) -> Result<(), Refusal> {
    match last {
        Some(last) if entry.offset <= last => {
            Err(Refusal::OutOfOrder { last, found: entry.offset })
        }
        _ => Ok(()),
    }
}

/// Checks that neither offset nor timestamp decreases, and returns whether to store `entry`.
///
/// An entry is stored only if its timestamp exceeds the last one, or -1 in an empty index.
pub(crate) fn check_time(last: Option<TimeEntry>, entry: TimeEntry) -> Result<bool, Refusal> {
    let Some(last) = last else { return Ok(entry.timestamp > NO_TIMESTAMP) };
    if entry.offset < last.offset {
        return Err(Refusal::OutOfOrder { last: last.offset, found: entry.offset });
    }
    if entry.timestamp < last.timestamp {
        let (last, found) = (last.timestamp, entry.timestamp);
        return Err(Refusal::TimestampOutOfOrder { last, found });
    }
    Ok(entry.timestamp > last.timestamp)
}

/// The last timestamp that Kafka reports for an empty index.
const NO_TIMESTAMP: Timestamp = Timestamp::new(-1);
