//! Syncs and closes the many logs of one log directory.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_platform::file::{can_sync_file_system, start_writeback};
use alluvium_recovery::journal::SHARED_SYNC_LOGS;
use alluvium_recovery::{FileAction, FileError};
use alluvium_segment::{FilePool, Io};
use alluvium_tasks::parallel_map;
use parking_lot::Mutex;

use crate::log::{Closed, DirHealth, Log, LogError, Shared};

const MAX_SYNC_THREADS: usize = 16;
const LOGS_PER_THREAD: usize = 4;
/// Each thread holds a descriptor outside the pool's budget, so a small budget gets few.
const FILES_PER_THREAD: usize = 32;

/// A log for [`SharedSync::sync_logs`]. It does not keep the log open.
#[derive(Clone, Debug)]
pub struct WeakLog(pub(super) Weak<Shared>);

/// Syncs and closes the logs of a log directory together.
#[derive(Debug)]
pub struct SharedSync {
    io: Io,
    health: DirHealth,
    /// The log directory. It stays open, so that syncing its file system needs no descriptor and
    /// reports every writeback error.
    dir: File,
    /// Cleared by the first failure, which may be any log's and is reported only once.
    has_syncfs: AtomicBool,
    /// Keeps a `syncfs` from succeeding while a concurrent one takes its error.
    syncing: Mutex<()>,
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
        let has_syncfs = can_sync_file_system(&dir).into();
        Ok(Self { io, health, dir, has_syncfs, syncing: Mutex::default() })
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
        let mut dirty = unsynced(logs.iter().map(|log| &*log.shared));
        if dirty.len() >= SHARED_SYNC_LOGS && self.sync_together(&dirty) {
            dirty.retain(|log| !log.is_on_journal_disk());
        }
        let synced = sync_each(&dirty);
        for log in logs {
            log.shared.show_durable_records();
        }
        synced
    }

    /// Makes the batches of these logs durable in their segments. Skips a log that was dropped.
    ///
    /// Appends can wait for this call, so it syncs only the logs' own files. `syncfs` would also
    /// write the data of every other program.
    ///
    /// # Errors
    ///
    /// Fails like a flush.
    pub fn sync_logs(&self, logs: &[WeakLog]) -> Result<(), LogError> {
        let logs: Vec<_> = logs.iter().filter_map(|log| log.0.upgrade()).collect();
        self.health.check()?;
        sync_each(&unsynced(logs.iter().map(|log| &**log)))
    }

    /// Returns whether `dir` is on the log directory's file system.
    pub(crate) fn contains(&self, dir: &Path) -> bool {
        let devices = [self.dir.metadata(), dir.metadata()].map(|it| Some(it.ok()?.dev()));
        devices[0].is_some() && devices[0] == devices[1]
    }

    pub(super) fn has_syncfs(&self) -> bool {
        self.has_syncfs.load(Ordering::Acquire)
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
        let _one_at_a_time = self.syncing.lock();
        let is_synced = self.has_syncfs() && self.io.sync_file_system(&self.dir);
        self.has_syncfs.store(is_synced, Ordering::Release);
        is_synced && self.health.failure().is_none()
    }

    /// Closes logs like [`Log::close`], and returns the results in the same order. Stop any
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
                Closing::Sealed(Ok(()))
                    if self.contains(&log.dir().path()) && log.shared.stage_final_state() =>
                {
                    Closing::Staged
                }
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

/// Returns the number of threads on which this many logs should sync, so that they share the file
/// system's commits and the disk's cache flushes.
#[must_use]
pub fn sync_threads(logs: usize, pool: &FilePool) -> usize {
    let affordable = pool.max_open_files() / FILES_PER_THREAD;
    logs.div_ceil(LOGS_PER_THREAD).min(affordable).clamp(1, MAX_SYNC_THREADS)
}

fn unsynced<'a>(logs: impl Iterator<Item = &'a Shared>) -> Vec<&'a Shared> {
    logs.filter(|log| log.has_unsynced_batches()).collect()
}

fn sync_each(logs: &[&Shared]) -> Result<(), LogError> {
    let threads = logs.first().map_or(0, |log| sync_threads(logs.len(), log.dir.pool()));
    // With all blocks allocated first, one commit of the file system covers every log.
    for log in logs.iter().filter(|_| threads > 1) {
        // The sync reports any failure.
        drop(log.segments().active().log_file().map(|file| start_writeback(&file)));
    }
    parallel_map(logs, threads, |log| log.sync_batches().map(drop)).into_iter().collect()
}

impl Shared {
    fn is_on_journal_disk(&self) -> bool {
        self.flusher.journal.as_ref().is_some_and(|member| member.is_local)
    }
}
