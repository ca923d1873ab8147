//! Reads of committed records by offset range.

use std::iter::FusedIterator;
use std::ops::{Bound, ControlFlow, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::ReadOptions;

use super::log::Log;
use crate::disk::source::Source;
use crate::log::cursor::Cursor;
use crate::log::cursor::scan::Scan;
use crate::services::engine::Engine;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::stored_record::{RecordRef, StoredRecord};
use crate::values::units::bounds;

/// How often a backward read is repeated because a deletion has overtaken it.
const MAX_OVERTAKEN_READS: usize = 16;

/// An iterator over committed records in offset order. It ends after the first error.
///
/// Memory use depends on the largest batch, not on the size of the log.
///
/// `rev` reads backwards, in windows of 16 offsets that grow to about 1 MiB and hold at most
/// 32 MiB. Its cost depends on the records returned, not on the size of the log.
#[derive(Debug)]
#[must_use = "iterators are lazy"]
pub struct Records {
    pub(super) scan: Scan,
    /// Keeps the store open.
    pub(super) store: Option<Arc<Engine>>,
}

impl Records {
    pub(super) fn new(cursor: Cursor, log: Option<&Log>) -> Self {
        Self { scan: Scan::new(cursor), store: log.map(|it| Arc::clone(&it.engine)) }
    }

    /// Continues after corrupt or lost records, instead of ending.
    ///
    /// Each loss is still returned as an error, whose [`Error::unreadable_offsets`] has the
    /// skipped range. Any other error ends the iterator.
    ///
    /// # Examples
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// let log = alluvium_store::Store::open(&dir)?.log("events")?;
    /// for record in log.records(..).skip_corrupt() {
    ///     match record {
    ///         Ok(record) => println!("{record:?}"),
    ///         Err(error) => eprintln!("lost {:?}", error.unreadable_offsets().ok_or(error)?),
    ///     }
    /// }
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    pub const fn skip_corrupt(mut self) -> Self {
        self.scan.cursor.skip_corrupt();
        self
    }

    /// Reads a table from any offset, even if compaction has removed tombstones after it.
    ///
    /// By default, such a read fails with [`OutOfRange`](crate::ErrorKind::OutOfRange), because a
    /// copy of the table would keep the deleted keys. A read that continues a recent one does not.
    pub fn skip_deletes(mut self) -> Self {
        self.scan.cursor.skip_deletes();
        self
    }
}

impl Iterator for Records {
    type Item = Result<StoredRecord>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.scan.next()
    }
}

impl DoubleEndedIterator for Records {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.scan.next_back()
    }
}

impl FusedIterator for Records {}

impl Log {
    /// Returns the offset below which every record is readable or aborted.
    ///
    /// It trails the [`end_offset`](Self::end_offset) while an append waits for its sync, and stops
    /// at the first record of the oldest open transaction. A polling consumer reads up to here.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Store::open(&dir)?.log("events")?;
    /// log.append([Record::unkeyed("visible")])?;
    /// let mut open = log.transaction();
    /// open.append([Record::unkeyed("pending")])?;
    /// assert_eq!((log.readable_end_offset(), log.end_offset()), (1, 2));
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[must_use]
    #[doc(alias = "last_stable_offset")]
    pub fn readable_end_offset(&self) -> u64 {
        self.open.readable_end_offset()
    }

    /// Iterates over the records in `offsets` that are committed at the time of the call.
    ///
    /// `..` begins at the oldest retained record. If retention has deleted a requested offset, the
    /// iterator returns `OutOfRange` instead of skipping records. At lost records it returns
    /// `Corrupt`; see [`Error::missing_offsets`].
    ///
    /// A range with an end first waits for the pending sync of the records in it. An open
    /// transaction still ends the range early, so a polling consumer must read up to the
    /// [`readable_end_offset`](Self::readable_end_offset), not the end offset.
    ///
    /// Compaction keeps the latest record that each key has at the time of the call. It overtakes
    /// an iterator once the later segments exceed both 256 MiB and the size of the earlier ones, or
    /// exceed the free disk space. The iterator then returns `OutOfRange`.
    pub fn records(&self, offsets: impl RangeBounds<u64>) -> Records {
        Records::new(self.open.cursor(&offsets), Some(self))
    }

    /// Returns the committed record at `offset`, if there is one.
    ///
    /// Waits for the record's pending sync. Returns `None` while an open transaction hides it.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` if retention deleted the offset, and `Corrupt` if the record is lost.
    /// Fails if the log cannot be read.
    pub fn get(&self, offset: u64) -> Result<Option<StoredRecord>> {
        self.open
            .point_read(offset)
            .map(Ok)
            .or_else(|| self.records(offset..=offset).next())
            .transpose()
    }

    /// Like [`records`](Self::records), but passes each record to `visit` without allocating.
    ///
    /// # Errors
    ///
    /// Returns the error that [`records`](Self::records) would end with.
    pub fn scan(
        &self,
        offsets: impl RangeBounds<u64>,
        mut visit: impl FnMut(RecordRef<'_>),
    ) -> Result<()> {
        let visited = self.open.cursor(&offsets).visit(|record| {
            visit(record);
            ControlFlow::<()>::Continue(())
        });
        visited.map(drop)
    }

    /// Like [`scan`](Self::scan), but `visit` can stop with a value, or fail.
    ///
    /// Reads at most 1 MiB or one batch past the last record visited.
    ///
    /// # Errors
    ///
    /// Returns the error of `visit`, or fails like `scan`.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::ops::ControlFlow::{Break, Continue};
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Store::open(&dir)?.log("readings")?;
    /// log.append(["7", "42", "9"].map(Record::unkeyed))?;
    /// let first_high = log.try_scan(.., |record| {
    ///     let reading: u32 = str::from_utf8(record.value.unwrap_or_default())?.parse()?;
    ///     let step = if reading > 10 { Break(record.offset) } else { Continue(()) };
    ///     Ok::<_, Box<dyn std::error::Error>>(step)
    /// })?;
    /// assert_eq!(first_high, Some(1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn try_scan<B, E: From<Error>>(
        &self,
        offsets: impl RangeBounds<u64>,
        mut visit: impl FnMut(RecordRef<'_>) -> Result<ControlFlow<B>, E>,
    ) -> Result<Option<B>, E> {
        let visited = self.open.cursor(&offsets).visit(|record| match visit(record) {
            Ok(step) => step.map_break(Ok),
            Err(error) => ControlFlow::Break(Err(error)),
        });
        visited?.transpose()
    }

    /// Returns the last `count` committed records, oldest first.
    ///
    /// Reads the batches of up to twice as many records, whatever the size of the log.
    ///
    /// # Errors
    ///
    /// Fails like [`records`](Self::records).
    pub fn last(&self, count: usize) -> Result<Vec<StoredRecord>> {
        let mut retries = 0..MAX_OVERTAKEN_READS;
        loop {
            let (start, records) = (self.start_offset(), self.records(..).scan.newest(count));
            let is_whole = records.as_ref().is_ok_and(|it| it.len() == count);
            if is_whole || start == self.start_offset() || retries.next().is_none() {
                return records;
            }
        }
    }

    /// Reads every committed record, also from the bucket, and returns the offsets that are corrupt
    /// or lost.
    ///
    /// Checks each batch's CRC and decodes its records. `alluvium verify` also checks the indexes.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read for another reason, or retention overtakes the read.
    #[doc(alias = "scrub", alias = "check")]
    pub fn verify(&self) -> Result<Vec<Range<u64>>> {
        self.records(..).scan.unreadable()
    }
}

/// Reads the committed records of a partition directory, such as `/var/lib/kafka/orders-0`.
///
/// Takes no lock and writes nothing, so a running Kafka broker or another [`Store`](crate::Store)
/// may own the directory. The result can include records that are not yet synced or replicated.
/// The iterator stops at an open transaction, and returns `Corrupt` at lost records. If the range
/// has no start, it returns `InvalidInput` in place of the records in tiered storage.
///
/// # Errors
///
/// Fails if `dir` is not a readable partition directory. Returns `Corrupt` if a power failure has
/// left acknowledged records only in a store's commit journal; opening that store restores them.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Record, Store, read_partition};
///
/// let dir = tempfile::tempdir()?;
/// let store = Store::open(&dir)?;
/// store.log("orders")?.append([Record::new("order-1", "placed")])?;
/// assert_eq!(read_partition(dir.path().join("orders-0"), ..)?.count(), 1);
/// # Ok::<(), alluvium_store::Error>(())
/// ```
pub fn read_partition(dir: impl AsRef<Path>, offsets: impl RangeBounds<u64>) -> Result<Records> {
    let ((start, end), source) = (bounds(&offsets), Source::Dir(dir.as_ref().into()));
    if end.is_some_and(|end| end <= start.unwrap_or(0)) {
        // An empty range opens no reader.
        source.reader(ReadOptions::new())?;
    }
    Ok(Records::new(Cursor::unheld(source, start, end).opened()?, None))
}

/// Searches `records` backwards for `key`, and then the records that were appended meanwhile.
///
/// Compaction can remove the key's record ahead of the search, but only for a newer one.
pub(crate) fn latest(
    records: impl Fn((Bound<u64>, Bound<u64>)) -> Records,
    offsets: impl Fn() -> Result<Range<u64>>,
    key: &[u8],
) -> Result<Option<StoredRecord>> {
    let has_key = |it: &Result<StoredRecord>| {
        it.as_ref().map_or(true, |record| record.key.as_deref() == Some(key))
    };
    let (mut start, mut before, mut found) = (Bound::Unbounded, offsets()?, None);
    // Each pass covers the appends during the previous one, so the third ends before a compaction.
    for pass in 1..=MAX_OVERTAKEN_READS {
        let newest = records((start, Bound::Excluded(before.end))).rfind(has_key).transpose();
        let after = offsets()?;
        let is_trimmed = matches!(start, Bound::Included(start) if start < after.start);
        found = match newest {
            Err(error) if error.kind() == ErrorKind::OutOfRange && is_trimmed => found,
            newest => newest?.or(found),
        };
        if after.end <= before.end || (pass >= 3 && after.start == before.start) {
            break;
        }
        (start, before) = (Bound::Included(before.end), after);
    }
    Ok(found.filter(|record| record.value.is_some()))
}
