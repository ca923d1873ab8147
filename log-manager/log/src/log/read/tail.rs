//! A blocking iterator that follows a log until it closes.

use alluvium_record_format::Offset;

use crate::log::{Log, LogError};
use crate::reader::MAX_DECOMPRESSED_BYTES;
use crate::{Isolation, OwnedRecord, OwnedRecords, ReadError, ReadOptions};

impl Log {
    /// Returns the records from offset `from` on, and blocks for new ones at the end of the log.
    ///
    /// The iterator returns what a `read_committed` consumer sees ([`Isolation::TxnCommitted`]).
    /// It ends once it has returned every such record, and the log has been closed or its last
    /// clone dropped. The directory stays locked until the iterator ends or is dropped.
    ///
    /// The iterator skips only compacted records and [accepted](Self::accept_missing) losses.
    /// Startup raises the log start offset past a lost first segment, so a tail from that offset
    /// fails too until the loss is accepted.
    ///
    /// To wait with a timeout or on an async runtime, use [`reader`](Self::reader) with
    /// [`changed`](Self::changed).
    ///
    /// # Errors
    ///
    /// The iterator ends after its first error. To continue, start another tail.
    ///
    /// | Error | Cause |
    /// |---|---|
    /// | `OutOfRange` | The next record is deleted or only remote, or `from` is past the log end |
    /// | `Truncated` | A truncation has deleted a record that the iterator has fetched |
    /// | `Missing`, `Corrupt` | The next record is lost; see [`ReadError::resume_offset`] |
    /// | `Log` | A segment cannot be read, or the log was deleted with unread records |
    /// | `Log(Closed)` | A manager has moved the log to another disk; get the new log from it |
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Copies, Log, SimpleRecord};
    ///
    /// let disk = tempfile::tempdir()?;
    /// let log = Log::options().copies(Copies::Sole).open(disk.path().join("orders-0"))?;
    /// let tail = log.tail(log.log_start_offset());
    /// let consumer = std::thread::spawn(move || tail.collect::<Result<Vec<_>, _>>());
    ///
    /// log.append_records(&[SimpleRecord::new().value(b"placed")])?;
    /// log.close()?;
    /// assert_eq!(consumer.join().unwrap()?.len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "follow", alias = "subscribe")]
    pub fn tail(
        &self,
        from: Offset,
    ) -> impl Iterator<Item = Result<OwnedRecord, ReadError>> + Send + use<> {
        let log = Self { reads_after_close: true, ..Self::borrowing(&self.shared) };
        let lost = self.missing_start().filter(|_| from == self.log_start_offset());
        let from = lost.map_or(from, |it| it.offsets.start);
        let options = ReadOptions::new().offsets(from..).isolation(Isolation::TxnCommitted);
        // `append_records` applies this limit before compression.
        let largest = usize::try_from(self.config().max_message_bytes()).unwrap_or(usize::MAX);
        let options = options.max_decompressed_bytes(largest.max(MAX_DECOMPRESSED_BYTES));
        let mut tail = Some(Tail { records: log.reader(options).into_iter(), log });
        std::iter::from_fn(move || {
            let next = tail.as_mut()?.wait_for_next();
            if !matches!(next, Some(Ok(_))) {
                tail = None;
            }
            next
        })
    }
}

struct Tail {
    log: Log,
    records: OwnedRecords,
}

impl Tail {
    fn wait_for_next(&mut self) -> Option<Result<OwnedRecord, ReadError>> {
        loop {
            let (seen, is_final) = (self.log.version(), self.log.shared.lifecycle.has_ended());
            match self.records.next() {
                Some(Err(ReadError::Log(LogError::Closed { .. }))) if self.is_at_end() => {
                    return None;
                }
                None if !is_final => _ = self.log.wait_for_change(seen, None),
                next => return next,
            }
        }
    }

    fn is_at_end(&self) -> bool {
        !self.log.shared.lifecycle.is_replaced()
            && self.records.next_offset() == Some(self.log.last_stable_offset())
    }
}
