//! Follows a log as it grows.

use std::iter::FusedIterator;
use std::task::Poll;
use std::time::{Duration, Instant};

use alluvium_log_manager::{LogError, OwnedRecords, ReadError};

use crate::error::Result;
use crate::log::Log;
use crate::read::committed;
use crate::stored_record::StoredRecord;

/// An iterator that blocks until the next record is committed.
///
/// It ends after an error, on [`Store::close`](crate::Store::close), or when the log is deleted. In
/// the last two cases it first returns `Closed` if it had not caught up.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Record, Store};
///
/// let dir = tempfile::tempdir()?;
/// let jobs = Store::open(&dir)?.log("jobs")?;
/// let mut tail = jobs.tail(jobs.end_offset());
/// let writer = std::thread::spawn(move || jobs.append([Record::unkeyed("resize")]));
/// assert_eq!(tail.next().unwrap()?.value_str(), Some("resize"));
/// writer.join().unwrap()?;
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Debug)]
#[must_use = "iterators are lazy"]
pub struct Tail {
    /// `None` once the tail has ended.
    pub(crate) records: Option<OwnedRecords>,
    pub(crate) log: Log,
}

impl Log {
    /// Follows the log from `offset`, blocking for new records.
    ///
    /// The [`Tail`] returns `OutOfRange` unless `offset` is between the start and end offsets.
    #[doc(alias = "follow", alias = "subscribe")]
    pub fn tail(&self, offset: u64) -> Tail {
        Tail {
            records: Some(self.open_reader(committed(&(offset..))).into_iter()),
            log: self.clone(),
        }
    }
}

impl Tail {
    /// Like `next`, but also returns `None` if no record arrives within `timeout`.
    pub fn next_timeout(&mut self, timeout: Duration) -> Option<Result<StoredRecord>> {
        self.next_until(Instant::now().checked_add(timeout))
    }

    /// Returns whether the tail has ended, as opposed to having timed out.
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        self.records.is_none()
    }

    fn next_until(&mut self, deadline: Option<Instant>) -> Option<Result<StoredRecord>> {
        loop {
            let seen = self.log.raw.version();
            if let Poll::Ready(item) = self.read() {
                return item;
            }
            // A busy log can keep changing without committing a record.
            let is_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
            if is_late || !self.log.raw.wait_for_change(seen, deadline) {
                return None;
            }
        }
    }

    /// Reads the next record, or returns `Pending` if the tail has caught up.
    pub(crate) fn read(&mut self) -> Poll<Option<Result<StoredRecord>>> {
        let Some(records) = &mut self.records else { return Poll::Ready(None) };
        let error = match records.next() {
            None => return Poll::Pending,
            Some(Ok(record)) => return Poll::Ready(Some(Ok(StoredRecord::new(record)))),
            Some(Err(error)) => error,
        };
        let is_complete = matches!(error, ReadError::Log(LogError::Closed { .. }))
            && records.next_offset() >= Some(self.log.raw.last_stable_offset());
        self.records = None;
        Poll::Ready((!is_complete).then(|| Err(error.into())))
    }
}

impl Iterator for Tail {
    type Item = Result<StoredRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_until(None)
    }
}

impl FusedIterator for Tail {}
