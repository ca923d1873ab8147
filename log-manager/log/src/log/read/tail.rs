//! Follows a log until it closes.

use std::iter::FusedIterator;

use alluvium_record_format::Offset;

use crate::log::{Log, LogError};
use crate::read::{LogVersion, OwnedRecords};
use crate::reader::MAX_DECOMPRESSED_BYTES;
use crate::{Isolation, OwnedRecord, ReadError, ReadOptions};

impl Log {
    /// Returns the records from offset `from` on, and blocks for new ones at the end of the log.
    ///
    /// The iterator returns what a `read_committed` consumer sees.
    /// It ends once it has returned every such record, and the log has been closed or its last
    /// clone dropped. The directory stays locked until the iterator ends or is dropped.
    ///
    /// The iterator skips only compacted records and [accepted](Self::accept_missing) losses.
    /// Startup raises the log start offset past a lost first segment, so a tail from that offset
    /// fails too until the loss is accepted.
    ///
    /// To begin with the oldest record, at a time or with the last records, call
    /// [`ReadOptions::tail`]. An async task calls [`tail_async`](Self::tail_async). To
    /// block with a timeout, use [`reader`](Self::reader) with
    /// [`wait_for_change`](Self::wait_for_change).
    ///
    /// # Errors
    ///
    /// The iterator ends after its first error. To continue, start another tail.
    ///
    /// | Error | Cause |
    /// |---|---|
    /// | `OutOfRange` | The next record is deleted or only remote, or `from` is past the log end |
    /// | `Truncated` | A truncation has deleted a record that the iterator has fetched |
    /// | `MissedDeletes` | Compaction has removed a tombstone that the caller may need |
    /// | `Missing`, `Corrupt` | The next record is lost; see [`ReadError::resume_offset`] |
    /// | `Log` | A segment cannot be read |
    /// | `Log(Closed)` | A manager has deleted the log, or has moved it to another disk |
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Log, Offset, SimpleRecord};
    ///
    /// let disk = tempfile::tempdir()?;
    /// let log = Log::options().open(disk.path().join("orders-0"))?;
    /// let tail = log.tail(Offset::new(0));
    /// let consumer = std::thread::spawn(move || tail.collect::<Result<Vec<_>, _>>());
    ///
    /// log.append_records(&[SimpleRecord::new().value(b"placed")])?;
    /// log.close()?;
    /// assert_eq!(consumer.join().unwrap()?.len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "follow", alias = "subscribe")]
    pub fn tail(&self, from: Offset) -> Tail {
        ReadOptions::new().offsets(from..).tail(self)
    }

    /// Returns a [`tail`](Self::tail) from the oldest record that exists when it first reads.
    ///
    /// Unlike `tail(log.log_start_offset())`, it does not fail if retention deletes records before
    /// that read. It still reports lost records, and any that retention deletes later before it has
    /// read them. It fails with [`ReadError::Remote`] if the oldest record is in tiered storage.
    pub fn tail_from_start(&self) -> Tail {
        ReadOptions::new().tail(self)
    }
}

impl ReadOptions {
    /// Returns a [tail](Log::tail) of the records that these options select. Performs no I/O.
    ///
    /// It returns each record that is appended after this call, or fails, unless retention
    /// deletes that record before the first read. It ends at the end of a range.
    /// [`Tail::into_stream`] makes it async.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Log, ReadOptions, SimpleRecord};
    ///
    /// let disk = tempfile::tempdir()?;
    /// let log = Log::options().open(disk.path().join("orders-0"))?;
    /// let mut from_now = ReadOptions::new().since(log.now()).tail(&log);
    /// log.append_records(&[b"a", b"b"].map(|it| SimpleRecord::new().value(it)))?;
    /// assert_eq!(from_now.next().unwrap()?.value.unwrap(), b"a");
    ///
    /// let mut newest = ReadOptions::new().last(1).tail(&log);
    /// assert_eq!(newest.next().unwrap()?.value.unwrap(), b"b");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn tail(self, log: &Log) -> Tail {
        Tail(Some(Box::new(TailCursor::new(log, self))))
    }
}

/// An iterator that blocks for new records at the end of a log. See [`Log::tail`].
#[must_use = "iterators are lazy"]
// An ended cursor is dropped, which releases the directory.
pub struct Tail(pub(super) Option<Box<TailCursor>>);

impl Iterator for Tail {
    type Item = Result<OwnedRecord, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let cursor = self.0.as_mut()?;
            match cursor.step() {
                TailStep::Record(record) => return Some(Ok(record)),
                TailStep::Wait(seen) => _ = cursor.log.wait_for_change(seen, None),
                TailStep::End(error) => {
                    self.0 = None;
                    return error.map(Err);
                }
            }
        }
    }
}

impl FusedIterator for Tail {}

impl std::fmt::Debug for Tail {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Tail").field(&self.0.as_ref().map(|it| &it.records)).finish()
    }
}

/// The position of a blocking or async tail.
pub(super) struct TailCursor {
    pub(super) log: Log,
    records: OwnedRecords,
    isolation: Isolation,
}

/// The result of one read of a [`TailCursor`].
pub(super) enum TailStep {
    Record(OwnedRecord),
    /// No record is readable until the log changes after this version.
    Wait(LogVersion),
    /// The tail has ended: because of this error, with its log or at the end of its range.
    End(Option<ReadError>),
}

impl TailCursor {
    fn new(log: &Log, mut options: ReadOptions) -> Self {
        if options.start == Some(log.log_start_offset())
            && let Some(lost) = log.hosting().missing_start()
        {
            options.start = Some(lost.offsets.start);
        }
        options.max_decompressed_bytes.get_or_insert_with(|| {
            // `append_records` applies this limit before compression.
            let largest = usize::try_from(log.config().max_message_bytes()).unwrap_or(usize::MAX);
            largest.max(MAX_DECOMPRESSED_BYTES)
        });
        let isolation = options.isolation;
        let log = Log { reads_after_close: true, ..Log::borrowing(&log.shared) };
        Self { records: log.reader(options).into_iter(), log, isolation }
    }

    /// Reads the next record. Can wait for the disk, but not for an append.
    pub(super) fn step(&mut self) -> TailStep {
        // Both precede the read, so that it misses no record that arrives meanwhile.
        let seen = self.log.version();
        let is_final = self.log.shared.lifecycle.has_ended();
        match self.records.next() {
            Some(Ok(record)) => TailStep::Record(record),
            Some(Err(ReadError::Log(LogError::Closed { is_deleted: false, .. })))
                if self.is_at_end() =>
            {
                TailStep::End(None)
            }
            Some(Err(error)) => TailStep::End(Some(error)),
            None if self.records.is_finished() => TailStep::End(None),
            None if is_final => {
                let shared = &self.log.shared;
                TailStep::End(shared.lifecycle.is_deleted().then(|| shared.closed().into()))
            }
            None => {
                self.records.shrink();
                TailStep::Wait(seen)
            }
        }
    }

    fn is_at_end(&self) -> bool {
        let next = self.records.next_offset().unwrap_or_else(|| self.log.log_start_offset());
        !self.log.shared.lifecycle.is_replaced()
            && next >= self.log.serving().visible_end_offset(self.isolation)
    }
}
