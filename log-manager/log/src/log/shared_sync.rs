//! Syncs and closes the many logs of one log directory.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Weak};

use alluvium_platform::file::can_sync_file_system;
use alluvium_recovery::journal::SHARED_SYNC_LOGS;
use alluvium_recovery::{FileAction, FileError};
use alluvium_segment::Io;
use alluvium_tasks::parallel_map;

use super::{Closed, DirHealth, Log, LogError, Shared};

/// A log for [`SharedSync::sync_logs`]. It does not keep the log open.
#[derive(Clone, Debug)]
pub struct WeakLog(pub(super) Weak<Shared>);

/// Syncs and closes the logs of a [`CommitJournal`](super::CommitJournal), faster than one by one.
#[derive(Debug)]
pub struct SharedSync {
    io: Io,
    health: DirHealth,
    /// The log directory. It stays open, so that syncing its file system needs no descriptor and
    /// reports every writeback error.
    dir: File,
    has_syncfs: bool,
}

/// The progress of closing one log.
enum Closing {
    /// It takes no more appends. Holds the result of sealing it.
    Sealed(Result<(), LogError>),
    /// Its files have their final content.
    Staged,
    Failed(LogError),
}

impl SharedSync {
    /// Opens the log directory of `health`. Call this before loading its logs.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be opened.
    pub fn new(io: Io, health: DirHealth) -> Result<Self, FileError> {
        let path = health.dir();
        let dir = File::open(path).map_err(|it| FileError::io(path, FileAction::Open, it))?;
        Ok(Self { io, health, has_syncfs: can_sync_file_system(&dir), dir })
    }

    /// Returns the handle for file system access.
    #[must_use]
    pub const fn io(&self) -> &Io {
        &self.io
    }

    /// Returns the log directory's path and failure state.
    #[must_use]
    pub const fn health(&self) -> &DirHealth {
        &self.health
    }

    /// Fsyncs the log directory, which needs no free descriptor.
    ///
    /// # Errors
    ///
    /// Returns the error from `fsync`.
    pub fn sync_dir(&self) -> Result<(), FileError> {
        let path = self.health.dir();
        let synced = self.io.sync_dir_with(path, Some(&self.dir));
        synced.map_err(|it| FileError::io(path, FileAction::Sync, it))
    }

    /// Makes the recovered batches of newly opened logs durable, and shows those of an only copy.
    ///
    /// # Errors
    ///
    /// Fails like a flush.
    pub fn start_logs(&self, logs: &[Log]) -> Result<(), LogError> {
        let synced = self.sync(logs.iter().map(|log| &*log.shared).collect());
        for log in logs {
            log.shared.show_durable_records();
        }
        synced
    }

    /// Makes the batches of these logs durable in their segments. Skips a log that was dropped.
    ///
    /// # Errors
    ///
    /// Fails like a flush.
    pub fn sync_logs(&self, logs: &[WeakLog]) -> Result<(), LogError> {
        let logs: Vec<_> = logs.iter().filter_map(|log| log.0.upgrade()).collect();
        self.sync(logs.iter().map(|log| &**log).collect())
    }

    /// Returns whether `dir` is on the log directory's file system.
    pub(super) fn contains(&self, dir: &Path) -> bool {
        let devices = [self.dir.metadata(), dir.metadata()].map(|it| Some(it.ok()?.dev()));
        devices[0].is_some() && devices[0] == devices[1]
    }

    pub(super) fn has_syncfs(&self) -> bool {
        self.has_syncfs
    }

    fn sync(&self, mut dirty: Vec<&Shared>) -> Result<(), LogError> {
        dirty.retain(|log| log.has_unsynced_batches());
        if dirty.len() >= SHARED_SYNC_LOGS && self.sync_together(&dirty) {
            dirty.retain(|log| !log.is_on_journal_disk());
        }
        dirty.into_iter().try_for_each(|log| log.sync_batches().map(drop))
    }

    /// Syncs the file system, which needs neither space nor a descriptor. Returns whether it did.
    pub(super) fn sync_together(&self, logs: &[&Shared]) -> bool {
        let local = logs.iter().filter(|log| log.is_on_journal_disk());
        let marks: Vec<_> = local.map(|log| (log, log.begin_sync())).collect();
        let is_synced = !marks.is_empty() && self.sync_file_system();
        for (log, mark) in marks.into_iter().filter(|_| is_synced) {
            log.finish_shared_sync(mark);
        }
        is_synced
    }

    fn sync_file_system(&self) -> bool {
        self.io.sync_file_system(&self.dir) && self.health.failure().is_none()
    }

    /// Closes logs like [`Log::close`], and returns the results in the same order. Stop the
    /// journal's tasks before this call, and close the journal after it.
    #[must_use]
    pub fn close_logs(&self, logs: &[Log], threads: usize) -> Vec<Result<Closed, LogError>> {
        let seal = |log: &Log| log.seal_for_close().map_or_else(Closing::Failed, Closing::Sealed);
        let mut states = parallel_map(logs, threads, seal);
        // A final producer snapshot counts as evidence that the batches below it are durable.
        let changed = logs.iter().filter(|log| log.shared.has_unflushed()).count();
        let is_shared = changed >= SHARED_SYNC_LOGS && self.sync_file_system();
        if is_shared {
            states = parallel_map(logs.iter().zip(states), threads, |(log, state)| match state {
                Closing::Sealed(Ok(())) if log.shared.stage_final_state() => Closing::Staged,
                other => other,
            });
        }
        let is_synced = is_shared && self.sync_file_system();
        parallel_map(logs.iter().zip(states), threads, |(log, state)| match state {
            Closing::Sealed(sealed) => log.finish_close(sealed, false),
            Closing::Staged => log.finish_close(Ok(()), is_synced),
            Closing::Failed(error) => Err(error),
        })
    }
}

impl Shared {
    pub(super) fn is_on_journal_disk(&self) -> bool {
        self.journal.as_ref().is_some_and(|member| member.is_local)
    }
}
