//! Reads the records of one key in offset order.

use std::iter::FusedIterator;
use std::ops::Range;

use alluvium_log_manager::hosting::TableRead;

use super::log::Log;
use super::read::Records;
use crate::log::keys::search::Search;
use crate::values::error::{Error, ErrorKind, Result, truncated};
use crate::values::stored_record::StoredRecord;
use crate::values::units::to_offset;

/// The older records of a longer stream are read a second time.
const MAX_BUFFERED_BYTES: usize = 4 << 20;
/// That read covers records up to this many offsets apart with one scan.
const MAX_SKIPPED_OFFSETS: u64 = 128;

/// An iterator over the committed records of one key, oldest first. It ends after the first error.
///
/// Creating it reads each batch that has the key. It keeps the newest 4 MiB of records, and up to
/// 16 bytes for each older one.
#[derive(Debug)]
#[must_use = "errors are reported by the iterator"]
pub struct KeyRecords {
    log: Log,
    key: Vec<u8>,
    found: Collected,
    error: Option<Error>,
    scan: Option<Box<Records>>,
    epoch: u64,
}

/// Both lists are newest first.
#[derive(Debug, Default)]
struct Collected {
    newest: Vec<StoredRecord>,
    bytes: usize,
    older: Vec<Range<u64>>,
}

impl Collected {
    fn push(&mut self, record: StoredRecord) {
        match self.older.last_mut() {
            None if self.bytes < MAX_BUFFERED_BYTES => {
                self.bytes += record.memory_bytes();
                self.newest.push(record);
            }
            Some(range) if range.start - record.offset <= MAX_SKIPPED_OFFSETS => {
                range.start = record.offset;
            }
            _ => self.older.push(record.offset..record.offset + 1),
        }
    }
}

impl Log {
    /// Iterates over the committed records with `key` that follow its last tombstone.
    ///
    /// The last one is the [`latest`](Self::latest), whose offset is the condition for
    /// [`append_if_latest`](Self::append_if_latest). Records that a trim, retention or compaction
    /// has deleted are omitted. Errors are those of [`records`](Self::records), including
    /// `OutOfRange` if a trim overtakes the iterator of a stream of more than 4 MiB.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let carts = Store::open(&dir)?.log("carts")?;
    /// carts.append([Record::new("a", "created"), Record::new("b", "created")])?;
    /// carts.append([Record::new("a", "paid")])?;
    /// assert_eq!(carts.key_records("a").count(), 2);
    /// carts.append([Record::tombstone("a")])?;
    /// assert_eq!(carts.key_records("a").count(), 0);
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[doc(alias = "read_stream", alias = "history")]
    pub fn key_records(&self, key: impl AsRef<[u8]>) -> KeyRecords {
        KeyRecords::new(self, key.as_ref(), None)
    }

    /// Iterates over the committed records with `key` from `offset` on, including tombstones.
    ///
    /// Use it to bring a snapshot up to date. The iterator returns `OutOfRange` if `offset` is
    /// below the start offset or past the end offset, because the log lacks records then.
    ///
    /// It also does if the key has no record, and compaction has removed a tombstone at or after
    /// `offset`. Rebuild the snapshot from [`key_records`](Self::key_records) then.
    pub fn key_records_from(&self, key: impl AsRef<[u8]>, offset: u64) -> KeyRecords {
        KeyRecords::new(self, key.as_ref(), Some(offset))
    }
}

impl KeyRecords {
    fn new(log: &Log, key: &[u8], from: Option<u64>) -> Self {
        let found = Search::new(&log.open, key).fold(
            from,
            &|| log.open.readable_end(),
            |found: &mut Collected, record| {
                let is_included = from.is_some() || record.value.is_some();
                is_included.then(|| found.push(record)).is_some()
            },
        );
        let found = found.and_then(|it| {
            let is_outside =
                |from: &u64| *from < it.start || (*from > it.end && *from > log.end_offset());
            let Some(from) = from else { return Ok(it) };
            if !is_outside(&from) {
                // This follows the search, so that it also covers a concurrent compaction.
                if it.value.newest.is_empty() {
                    check_not_deleted(log, key, from)?;
                }
                return Ok(it);
            }
            let (name, start, end) = (log.name(), it.start, it.end);
            let message =
                format!("offset {from} of log `{name}` is out of range ({start}..={end})");
            Err(Error::new(ErrorKind::OutOfRange, message))
        });
        let (found, epoch, error) = match found {
            Ok(found) => (found.value, found.epoch, None),
            Err(error) => (Collected::default(), 0, Some(error)),
        };
        Self { log: log.clone(), key: key.into(), found, error, scan: None, epoch }
    }

    fn read(&mut self) -> Option<Result<StoredRecord>> {
        let is_wanted = |it: &Result<StoredRecord>| {
            it.as_ref().map_or(true, |it| it.key.as_ref() == Some(&self.key))
        };
        loop {
            if let Some(item) = self.scan.as_mut().and_then(|scan| scan.find(is_wanted)) {
                return Some(item);
            }
            let Some(range) = self.found.older.pop() else {
                return self.found.newest.pop().map(Ok);
            };
            self.scan = Some(self.log.records(range).into());
        }
    }
}

/// Fails if a tombstone that compaction has removed at or after `from` can have deleted `key`.
fn check_not_deleted(log: &Log, key: &[u8], from: u64) -> Result<()> {
    match log.open.raw.serving().check_deletes(&mut TableRead::default(), to_offset(from)) {
        // The tombstone would have removed every earlier record of its key.
        Err(missed) if log.latest(key)?.is_none() => Err(missed.into()),
        _ => Ok(()),
    }
}

impl Iterator for KeyRecords {
    type Item = Result<StoredRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        let Some(last) = self.found.newest.first().map(|it| it.offset) else {
            return self.error.take().map(Err);
        };
        let (item, history) = (self.read()?, &self.log.open.history);
        let lowest =
            (history.epoch() != self.epoch).then(|| history.lowest_since(self.epoch)).flatten();
        let item = lowest.filter(|it| *it <= last).map_or(item, |it| Err(truncated(it)));
        Some(item.inspect_err(|_| self.found = Collected::default()))
    }
}

impl FusedIterator for KeyRecords {}
