//! The results of a compaction run.

use alluvium_record_format::Offset;

/// The result of a compaction run, or the predicted result of a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "CleanerStats")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CleanReport {
    /// The first offset that is still dirty. Store it as the cleaner checkpoint.
    pub next_dirty_offset: Offset,
    /// Whether the offset map filled up, leaving part of the dirty range for the next run.
    pub is_map_full: bool,
    /// Number of distinct keys in the offset map.
    pub key_count: usize,
    /// Number of records scanned to build the offset map.
    pub map_records: u64,
    /// Number of bytes read to build the offset map.
    pub map_bytes: u64,
    /// Totals for the rewrite of all segments.
    pub counts: Counts,
    /// Results for each segment group, in offset order.
    pub groups: Vec<CleanedGroup>,
}

/// Record and byte counts of a segment rewrite.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Counts {
    /// Number of records evaluated (`messagesRead` in Kafka).
    ///
    /// Includes records whose status was already known from the first pass. Excludes batches that
    /// are discarded outright: aborted data and expired transaction markers.
    pub records_read: u64,
    /// Number of records retained (`messagesWritten`).
    pub records_written: u64,
    /// Total size of the input batches (`bytesRead`).
    pub bytes_read: u64,
    /// Total size of the output batches (`bytesWritten`), including those that stay in place.
    pub bytes_written: u64,
}

/// Consecutive segments that were compacted into one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CleanedGroup {
    /// The input segments, in offset order.
    pub segments: Vec<CleanedSegment>,
    /// Whether the group's only segment stays in place, because its output would be the same.
    #[cfg_attr(feature = "serde", serde(default))]
    pub is_unchanged: bool,
}

/// The result of compacting one input segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CleanedSegment {
    /// The segment's base offset.
    pub base_offset: Offset,
    /// The segment's size before compaction.
    pub size_bytes: u32,
    /// The records and bytes read from the segment and retained.
    pub counts: Counts,
}

impl Counts {
    pub(crate) const fn add(&mut self, other: Self) {
        self.records_read += other.records_read;
        self.records_written += other.records_written;
        self.bytes_read += other.bytes_read;
        self.bytes_written += other.bytes_written;
    }
}
