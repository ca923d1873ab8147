//! Decides which batches are indexed. Appends, recovery and tools all use this rule.

use alluvium_record_format::{BatchHeader, Offset, Position, Timestamp};

use crate::{OffsetEntry, TimeEntry};

/// The properties of a batch that indexing depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct BatchInfo {
    /// The batch's last offset.
    pub last_offset: Offset,
    /// The batch's position in the `.log` file.
    pub position: Position,
    /// The batch's size, including the header.
    pub size_bytes: u32,
    /// The batch's maximum timestamp, or `None` if it is stored as -1.
    pub max_timestamp: Option<Timestamp>,
}

impl BatchInfo {
    /// Creates a batch description.
    #[must_use]
    pub const fn new(
        last_offset: Offset,
        position: Position,
        size_bytes: u32,
        max_timestamp: Option<Timestamp>,
    ) -> Self {
        Self { last_offset, position, size_bytes, max_timestamp }
    }

    /// Describes the batch that has `header` and starts at `position`.
    #[must_use]
    pub fn from_header(header: &BatchHeader, position: Position) -> Self {
        Self {
            last_offset: header.last_offset(),
            position,
            size_bytes: u32::try_from(header.size_bytes()).unwrap_or(u32::MAX),
            max_timestamp: header.max_timestamp(),
        }
    }
}

/// The index entries to append for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DueEntries {
    /// The offset index entry.
    pub offset: OffsetEntry,
    /// The running maximum timestamp, which may belong to an earlier batch, or `None` if no batch
    /// has a timestamp. The time index ignores it unless it exceeds the last entry.
    pub time: Option<TimeEntry>,
}

/// Kafka's indexing rule: index a batch that starts more than `index.interval.bytes` after the
/// start of the last indexed batch.
///
/// Pass every batch to [`on_batch`](Self::on_batch) in file order. The first batch is never
/// indexed. Appends and recovery produce the same entries unless the segment was reopened or
/// truncated, which resets the byte count.
///
/// Source: `LogSegment.append`, `LogSegment.recover` in Kafka;
/// `docs/format/offset-index.md#interval`.
///
/// # Examples
///
/// ```
/// # use alluvium_record_format::{Offset, Position, Timestamp};
/// # use alluvium_sparse_index::{BatchInfo, IndexRule};
/// let mut rule = IndexRule::new(300);
/// let mut positions = Vec::new();
/// for (last_offset, position, size) in [(1, 0, 283), (2, 283, 172), (3, 455, 172)] {
///     let batch = BatchInfo::new(Offset::new(last_offset), Position::new(position), size, None);
///     positions.extend(rule.on_batch(batch).map(|due| due.offset.position.get()));
/// }
/// assert_eq!(positions, [455]);
/// ```
#[derive(Clone, Copy, Debug)]
pub struct IndexRule {
    interval_bytes: u32,
    bytes_since_last_entry: u64,
    max_timestamp: Option<TimeEntry>,
}

impl IndexRule {
    /// Creates the rule for an empty segment. Kafka's default `interval_bytes` is 4096.
    #[must_use]
    pub const fn new(interval_bytes: u32) -> Self {
        Self::resume(interval_bytes, None)
    }

    /// Creates the rule for a non-empty segment. `max_timestamp` is usually the last time index
    /// entry.
    #[must_use]
    pub const fn resume(interval_bytes: u32, max_timestamp: Option<TimeEntry>) -> Self {
        Self { interval_bytes, bytes_since_last_entry: 0, max_timestamp }
    }

    /// Counts a batch, and returns the entries to append for it, if any.
    pub fn on_batch(&mut self, batch: BatchInfo) -> Option<DueEntries> {
        self.note_timestamp(batch);
        let due = self.bytes_since_last_entry > u64::from(self.interval_bytes);
        if due {
            self.bytes_since_last_entry = 0;
        }
        self.bytes_since_last_entry =
            self.bytes_since_last_entry.saturating_add(u64::from(batch.size_bytes));
        due.then(|| DueEntries {
            offset: OffsetEntry::new(batch.last_offset, batch.position),
            time: self.max_timestamp,
        })
    }

    /// Resets the byte count and replaces the maximum timestamp, as Kafka does after truncation.
    pub const fn restart(&mut self, max_timestamp: Option<TimeEntry>) {
        self.bytes_since_last_entry = 0;
        self.max_timestamp = max_timestamp;
    }

    /// Forces an entry for the next batch, regardless of the interval.
    ///
    /// Call this after skipping corrupt bytes, which a scan from an earlier entry cannot cross.
    pub const fn make_next_due(&mut self) {
        self.bytes_since_last_entry = u64::MAX;
    }

    /// Returns the running maximum timestamp, which becomes the final time index entry, or `None`
    /// if no batch has a timestamp.
    #[must_use]
    pub const fn max_timestamp(&self) -> Option<TimeEntry> {
        self.max_timestamp
    }

    /// Returns the number of bytes appended since the start of the last indexed batch.
    #[must_use]
    pub const fn bytes_since_last_entry(&self) -> u64 {
        self.bytes_since_last_entry
    }

    /// Updates the running maximum. The earlier batch wins a tie.
    fn note_timestamp(&mut self, batch: BatchInfo) {
        let Some(timestamp) = batch.max_timestamp else { return };
        let known = self.max_timestamp.map_or(NO_TIMESTAMP, |entry| entry.timestamp);
        if timestamp > known {
            self.max_timestamp = Some(TimeEntry::new(timestamp, batch.last_offset));
        }
    }
}

/// Kafka's initial maximum, so a negative timestamp never becomes the maximum.
const NO_TIMESTAMP: Timestamp = Timestamp::new(-1);
