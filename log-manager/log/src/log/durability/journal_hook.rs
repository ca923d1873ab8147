//! The calls through which a host's commit journal makes a log's appends durable.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_recovery::journal::Entry;

use super::shared_sync::{SharedSync, WeakLog};
use crate::log::LogError;

/// The writer of a log directory's commit journal. `alluvium-store` implements it.
///
/// It must write the format that `alluvium_recovery::journal` replays, by the rules in
/// `docs/format/journal.md`. No method is called with a log's lock.
pub trait CommitJournal: Debug + Send + Sync {
    /// Returns the log directory's disk.
    fn disk(&self) -> &SharedSync;

    /// Returns whether batches are journaled, and not only new logs. The answer never changes.
    fn takes_appends(&self) -> bool;

    /// Adds a log that is being opened.
    fn join(self: Arc<Self>, log: WeakLog) -> Box<dyn JournalMember>;

    /// Syncs every log that has an entry, and releases the entries.
    ///
    /// # Errors
    ///
    /// Fails like a flush. After a shortage, the call can be repeated.
    fn checkpoint(&self) -> Result<(), LogError>;

    /// Waits for a checkpoint in the background, which keeps the directory locked, and starts no
    /// other.
    fn stop_tasks(&self);

    /// Releases all entries and deletes the files. Later commits sync the segments.
    ///
    /// # Errors
    ///
    /// See [`checkpoint`](Self::checkpoint). The next startup then replays the journal.
    fn close(&self) -> Result<(), LogError>;
}

/// One log's part of a [`CommitJournal`]. Only that log calls it.
///
/// A checkpoint takes the flush lock and the writer lock of each log, so a method that is called
/// with either must not wait for one. `pending` runs from the durable offset to the log end offset.
pub trait JournalMember: Debug + Send + Sync {
    /// Makes room for an append, and returns whether it is likely to be journaled. Holds no lock.
    fn make_room(&self, log: &str, bytes: usize, pending: Range<Offset>) -> bool;

    /// Offers batches that were just written to their segment, and end at `end`. Returns whether
    /// [`unlocked`](Self::unlocked) must follow. Holds the writer lock.
    fn batches_written(&self, entry: &Entry<'_>, pending: Range<Offset>, end: Offset) -> bool;

    /// Makes everything below `offset` durable, and returns the offset that it has reached, or
    /// `None` if the log must sync its segments. Holds at most the layout lock.
    ///
    /// # Errors
    ///
    /// Returns `Offline` if the write fails.
    fn commit(&self, offset: Offset) -> Result<Option<Offset>, LogError>;

    /// Makes room for a new log's entry, and returns whether it fits. Holds no lock.
    fn make_room_for_log(&self, entry: &Entry<'_>) -> bool;

    /// Makes a new log's entry durable, or returns `false`. Holds the flush lock, and
    /// [`unlocked`](Self::unlocked) follows.
    ///
    /// # Errors
    ///
    /// See [`commit`](Self::commit).
    fn log_created(&self, entry: &Entry<'_>) -> Result<bool, LogError>;

    /// Starts the work that could not start under a lock. Holds no lock.
    fn unlocked(&self);

    /// Releases the entries of the segments up to this base offset, which are about to be changed
    /// or deleted. Holds at most the layout lock.
    ///
    /// # Errors
    ///
    /// See [`CommitJournal::checkpoint`].
    fn release(&self, last_base: Offset) -> Result<(), LogError>;

    /// Refuses batches until a matching [`resume`](Self::resume). Holds at most the layout lock.
    fn suspend(&self);

    /// Undoes one [`suspend`](Self::suspend). Holds at most the layout lock.
    fn resume(&self);

    /// Records a truncation at `offset`, while suspended. Holds all of the log's locks.
    fn truncated(&self, offset: Offset);
}
