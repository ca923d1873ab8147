//! Trims and truncations.

use super::log::Log;
#[cfg(doc)]
use crate::values::error::Error;
use crate::values::error::Result;

impl Log {
    /// Durably deletes the records below `offset`, which becomes the start offset.
    ///
    /// Frees every segment that holds no later record, including the last one. The bucket's
    /// segments are deleted in the background. An `offset` below the start offset changes nothing.
    /// Costs three syncs, and up to six more if it frees a segment.
    ///
    /// Readers below `offset`, and consumers that lose a record, get `OutOfRange`.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` if `offset` is past the end offset or an open transaction. After a
    /// [shortage](Error::shortage), repeat the call: the trim may or may not have taken effect.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Store::open(&dir)?.log("wal")?;
    /// log.append([Record::unkeyed("applied"), Record::unkeyed("pending")])?;
    /// log.trim(1)?;
    /// assert_eq!((log.start_offset(), log.records(..).count()), (1, 1));
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[doc(alias = "purge", alias = "truncate_front", alias = "delete_records")]
    pub fn trim(&self, offset: u64) -> Result<()> {
        self.open.trim(offset).map(|()| self.retry_compaction())
    }

    /// Durably deletes the records at and after `offset`, which becomes the end offset.
    ///
    /// `offset` can be inside a batch. Readers and tails that have passed it get `OutOfRange`, and
    /// consumers move back to it. An `offset` at the end offset changes nothing. Reads the deleted
    /// records once, and costs about ten syncs.
    ///
    /// A crash keeps every record below `offset`, and can leave the oldest of the others.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` unless `offset` is between the start and end offsets, and `Conflict`
    /// while a [`Transaction`](crate::Transaction) exists. Returns `InvalidInput` for a tiered log,
    /// for an `offset` inside a transaction, and below the active segment of a compacted log.
    /// Returns `Corrupt` if the record before `offset` is.
    ///
    /// After a [shortage](Error::shortage), the truncation has either not started, or completes
    /// before the next append or read.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Store::open(&dir)?.log("raft")?;
    /// log.append([Record::unkeyed("agreed"), Record::unkeyed("diverged")])?;
    /// log.truncate(1)?;
    /// assert_eq!(log.append([Record::unkeyed("from the leader")])?, 1);
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[doc(alias = "truncate_back", alias = "truncate_to", alias = "rollback")]
    pub fn truncate(&self, offset: u64) -> Result<()> {
        self.open.truncate(offset).map(|()| self.retry_compaction())
    }

    /// Durably deletes all records, and gives the next one this `offset`.
    ///
    /// A Raft follower does this after it installs a snapshot. Readers and consumers are treated as
    /// by [`truncate`](Self::truncate) and [`trim`](Self::trim). A crash can leave the log
    /// unchanged, or empty at its old end offset.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if `offset` is 2^62 or more. Otherwise fails like `truncate`.
    #[doc(alias = "reset", alias = "clear", alias = "truncate_fully")]
    pub fn restart_at(&self, offset: u64) -> Result<()> {
        self.open.restart_at(offset).map(|()| self.retry_compaction())
    }
}
