//! Reads of committed records by offset range.

use std::iter::FusedIterator;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::path::Path;

use alluvium_log_manager::{Isolation, OwnedRecords, ReadOptions, RecordReader};
use alluvium_record_format::Timestamp;

use crate::error::Result;
use crate::log::Log;
use crate::stored_record::{RecordRef, StoredRecord};
use crate::units::{from_offset, to_offset};

/// An iterator over committed records in offset order. It ends after the first error.
///
/// Memory use depends on the largest batch, not on the size of the log.
#[derive(Debug)]
#[must_use = "iterators are lazy"]
pub struct Records {
    inner: Option<OwnedRecords>,
    /// Keeps the store open.
    _log: Option<Log>,
}

impl Iterator for Records {
    type Item = Result<StoredRecord>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let error = match self.inner.as_mut()?.next() {
            Some(Ok(record)) => return Some(Ok(StoredRecord::new(record))),
            Some(Err(error)) => Some(Err(error.into())),
            None => None,
        };
        self.inner = None;
        error
    }
}

impl FusedIterator for Records {}

impl Log {
    /// Iterates over the records in `offsets` that are committed at the time of the call.
    ///
    /// `..` begins at the oldest retained record. If retention has deleted a requested offset, the
    /// iterator returns `OutOfRange` instead of skipping records.
    ///
    /// This is not a snapshot: compaction can remove a record whose key is overwritten during the
    /// read. Use [`tail`](Self::tail) to maintain a table while other threads write.
    pub fn records(&self, offsets: impl RangeBounds<u64>) -> Records {
        Records {
            inner: self.reader(&offsets).map(RecordReader::into_iter),
            _log: Some(self.clone()),
        }
    }

    /// Returns the committed record at `offset`, if there is one.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` if retention deleted the offset. Fails if the log cannot be read.
    pub fn get(&self, offset: u64) -> Result<Option<StoredRecord>> {
        self.records(offset..=offset).next().transpose()
    }

    /// Like [`records`](Self::records), but passes each record to `visit` without allocating.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` if retention deleted a requested offset. Fails if the log cannot be
    /// read.
    pub fn scan(
        &self,
        offsets: impl RangeBounds<u64>,
        mut visit: impl FnMut(RecordRef<'_>),
    ) -> Result<()> {
        let Some(mut reader) = self.reader(&offsets) else { return Ok(()) };
        reader.visit(|record| {
            visit(RecordRef {
                offset: from_offset(record.offset),
                timestamp_ms: record.timestamp.map(Timestamp::get),
                key: record.key,
                value: record.value,
                headers: record.headers,
            });
            ControlFlow::<()>::Continue(())
        })?;
        Ok(())
    }

    /// Returns a reader that stops at the current last stable offset, or `None` if the range
    /// begins there or later.
    fn reader(&self, offsets: &impl RangeBounds<u64>) -> Option<RecordReader> {
        let stable = from_offset(self.raw.last_stable_offset());
        let end = match offsets.end_bound() {
            Bound::Included(last) => last.saturating_add(1).min(stable),
            Bound::Excluded(end) => stable.min(*end),
            Bound::Unbounded => stable,
        };
        let range = (offsets.start_bound().cloned(), Bound::Excluded(end));
        range.contains(&end.checked_sub(1)?).then(|| self.open_reader(committed(&range)))
    }

    /// Returns a reader that includes the remote segments, if there are any.
    pub(crate) fn open_reader(&self, options: ReadOptions) -> RecordReader {
        match &self.engine.tiering {
            Some(tiering) => tiering.reader(&self.raw, options),
            None => self.raw.reader(options),
        }
    }
}

/// Reads the committed records of a partition directory, such as `/var/lib/kafka/orders-0`.
///
/// Takes no lock and writes nothing, so a running Kafka broker or another [`Store`](crate::Store)
/// may own the directory. The result can include records that are not yet synced or replicated.
///
/// # Errors
///
/// Fails if `dir` is not a readable partition directory.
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
    let reader = RecordReader::open(dir.as_ref(), committed(&offsets))?;
    Ok(Records { inner: Some(reader.into_iter()), _log: None })
}

pub(crate) fn committed(offsets: &impl RangeBounds<u64>) -> ReadOptions {
    let convert = |bound: Bound<&u64>| bound.cloned().map(to_offset);
    ReadOptions::new()
        .offsets((convert(offsets.start_bound()), convert(offsets.end_bound())))
        .isolation(Isolation::TxnCommitted)
}
