//! Selects the records that a reader returns.

use std::ops::{Bound, Range, RangeBounds};

use alluvium_record_format::{Offset, Timestamp};

use crate::Isolation;

/// Options for a [`RecordReader`](crate::RecordReader) or a [tail](Self::tail). The
/// default reads the committed records.
///
/// # Examples
///
/// ```
/// use alluvium_log::{Isolation, Offset, ReadOptions};
///
/// let committed = ReadOptions::new().offsets(Offset::new(7)..);
/// let everything = ReadOptions::new().isolation(Isolation::LogEnd);
/// ```
#[derive(Clone, Debug)]
#[must_use]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct ReadOptions {
    pub(crate) start: Option<Offset>,
    pub(super) end: Offset,
    pub(super) since: Option<Timestamp>,
    pub(super) until: Option<Timestamp>,
    pub(super) last: Option<usize>,
    /// The offset from which `last` counts back, if the log has grown past it.
    pub(super) last_below: Option<Offset>,
    pub(crate) isolation: Isolation,
    pub(super) control_records: bool,
    pub(super) uncached: bool,
    pub(super) skip_missing: bool,
    pub(super) skip_deletes: bool,
    pub(super) synced: bool,
    pub(super) fetch_bytes: u32,
    pub(crate) max_decompressed_bytes: Option<usize>,
}

impl ReadOptions {
    /// Creates the default options.
    pub const fn new() -> Self {
        Self {
            start: None,
            end: Offset::MAX,
            since: None,
            until: None,
            last: None,
            last_below: None,
            isolation: Isolation::TxnCommitted,
            control_records: false,
            uncached: false,
            skip_missing: false,
            skip_deletes: false,
            synced: false,
            fetch_bytes: 1 << 20,
            max_decompressed_bytes: None,
        }
    }

    /// Sets the offset range. An explicit start must be inside the log or at its end.
    pub fn offsets(self, range: impl RangeBounds<Offset>) -> Self {
        let (start, end) = bounds_of(range);
        Self { start, end: end.unwrap_or(Offset::MAX), ..self }
    }

    /// Starts at the first record with a timestamp at or after `time`, using the time index.
    ///
    /// All later records follow, also older ones. If no record matches yet, a tail waits for one.
    ///
    /// [`Log::offset_for`](crate::Log::offset_for) finds the same record, unless the reader skips
    /// that one: as in Kafka, it also matches markers and aborted or uncommitted records.
    pub const fn since(self, time: Timestamp) -> Self {
        Self { since: Some(time), ..self }
    }

    /// Stops before the first record with a timestamp at or after `time`.
    pub const fn until(self, time: Timestamp) -> Self {
        Self { until: Some(time), ..self }
    }

    /// Starts at the last `count` records that the other options select. The cost depends on
    /// `count`, not on the size of the log.
    ///
    /// A [`Log`](crate::Log) counts back from its end when it creates the reader or the tail, so
    /// `last(0)` means "from now". Other sources count at the first read.
    ///
    /// Such a reader has no whole table, so this implies [`skip_deletes`](Self::skip_deletes). Turn
    /// that off afterwards, if the reader must see each later tombstone.
    pub const fn last(self, count: usize) -> Self {
        Self { last: Some(count), skip_deletes: true, ..self }
    }

    /// Sets the isolation level. Defaults to [`Isolation::TxnCommitted`].
    ///
    /// The other levels also return the records of aborted and open transactions.
    pub const fn isolation(self, isolation: Isolation) -> Self {
        Self { isolation, ..self }
    }

    /// Also returns control records, such as transaction markers.
    pub const fn control_records(self, control_records: bool) -> Self {
        Self { control_records, ..self }
    }

    /// Skips the gaps that lost local segments have left, as a Kafka consumer does, instead of
    /// returning [`ReadError::Missing`](crate::ReadError::Missing).
    ///
    /// A directory reader at [`Isolation::TxnCommitted`] still fails at a transaction whose marker
    /// may be lost.
    pub const fn skip_missing(self, skip_missing: bool) -> Self {
        Self { skip_missing, ..self }
    }

    /// Skips the tombstones that compaction has removed, as a Kafka consumer does, instead of
    /// returning [`ReadError::MissedDeletes`](crate::ReadError::MissedDeletes).
    ///
    /// This suits a reader that keeps no copy of the table, and starts at an arbitrary offset.
    pub const fn skip_deletes(self, skip_deletes: bool) -> Self {
        Self { skip_deletes, ..self }
    }

    /// Reads batches without populating the page cache.
    pub const fn uncached(self, uncached: bool) -> Self {
        Self { uncached, ..self }
    }

    /// Returns a directory's records only once they are durable, and syncs them if necessary.
    ///
    /// Has no effect on an open log or at [`Isolation::LogEnd`].
    pub const fn synced(self, synced: bool) -> Self {
        Self { synced, ..self }
    }

    /// Sets the size of the read buffer. A larger batch is still read whole. Defaults to 1 MiB.
    pub const fn fetch_bytes(self, fetch_bytes: u32) -> Self {
        Self { fetch_bytes, ..self }
    }

    /// Limits the decompressed size of a record. Defaults to 256 MiB.
    ///
    /// For [`ReadBatch::records`](crate::read::ReadBatch::records) and for magic 0 and 1, the limit
    /// applies to the whole batch.
    pub const fn max_decompressed_bytes(self, max_decompressed_bytes: usize) -> Self {
        Self { max_decompressed_bytes: Some(max_decompressed_bytes), ..self }
    }
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the inclusive start and the exclusive end of a range.
pub(crate) fn bounds_of(range: impl RangeBounds<Offset>) -> (Option<Offset>, Option<Offset>) {
    let start = match range.start_bound() {
        Bound::Included(start) => Some(*start),
        Bound::Excluded(start) => Some(after(*start)),
        Bound::Unbounded => None,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => Some(after(*end)),
        Bound::Excluded(end) => Some(*end),
        Bound::Unbounded => None,
    };
    (start, end)
}

/// Returns whether two ranges have an offset in common.
pub(crate) fn overlap(a: &Range<Offset>, b: &Range<Offset>) -> bool {
    a.start.max(b.start) < a.end.min(b.end)
}

/// Returns the next offset.
pub(crate) const fn after(offset: Offset) -> Offset {
    Offset::new(offset.get().saturating_add(1))
}
