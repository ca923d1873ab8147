//! A temporary log directory on the build's disk.

#[cfg(target_os = "linux")]
pub(crate) mod disk;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::{Copies, Durability, LeaderRequest, Log, LogOptions};
use alluvium_record_format::{LeaderEpoch, Offset, Timestamp};
use alluvium_recovery::ScanConfig;
use alluvium_segment::{ActiveSegment, Birth, DirLock, FilePool, Io, PartitionDir, SegmentConfig};
use anyhow::{Context, Result};
use xtask::workspace;
use xtask_rig::wait::poll;

use super::batches::Batches;

/// High enough that no benchmark evicts a file from the pool.
const MAX_OPEN_FILES: usize = 10_000;

/// An empty log directory, locked.
#[derive(Debug)]
pub(super) struct LogDir {
    path: PathBuf,
    lock: DirLock,
    pool: Arc<FilePool>,
}

impl LogDir {
    /// Creates the directory, replacing any left by an earlier run.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(super) fn new(name: &str) -> Result<Self> {
        Self::with_io(name, Io::new())
    }

    /// Like [`Self::new`], with a custom `Io`.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(super) fn with_io(name: &str, io: Io) -> Result<Self> {
        let path = workspace::scratch().join("bench").join(name);
        workspace::empty_dir(&path)?;
        let lock = DirLock::acquire(&path).context("cannot lock the log directory")?;
        Ok(Self { path, lock, pool: FilePool::with_io(MAX_OPEN_FILES, io) })
    }

    /// Returns the directory's path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns log options that share this lock and file pool and skip recovery.
    pub(super) fn options(&self) -> LogOptions {
        Log::options()
            .copies(Copies::Replicated)
            .durability(Durability::PageCache)
            .lock(self.lock.clone())
            .pool(Arc::clone(&self.pool))
            .state(LogState { clean: true, ..LogState::default() })
    }

    /// Returns options that recover whole segments, and neither use nor store a resume point.
    pub(super) fn full_scan(&self, threads: usize) -> LogOptions {
        let options =
            self.options().state(LogState::default()).scan(ScanConfig::new().threads(threads));
        options.full_scan(true).recovery_budget_bytes(None)
    }

    /// Creates an empty log, replacing any existing partition.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(super) fn log(&self, partition: &str, options: LogOptions) -> Result<Log> {
        let path = self.path.join(partition);
        if path.exists() {
            self.wait_for(partition)?;
        }
        workspace::empty_dir(&path)?;
        Ok(options.open(path)?)
    }

    /// Writes the batches `passes` times, closes the log and returns its directory.
    pub(super) fn closed_log(
        &self,
        partition: &str,
        batches: &Batches,
        passes: usize,
    ) -> Result<PathBuf> {
        let (log, mut copies) = (self.log(partition, self.options())?, batches.copies());
        (0..passes).try_for_each(|_| append_all(&log, &mut copies))?;
        // Seal the segment: closing a Kafka log leaves zero padding in the active index, which
        // breaks its next search.
        log.roll()?;
        log.close()?;
        drop(log);
        self.wait_for(partition)?;
        Ok(self.path.join(partition))
    }

    /// Waits until background work has released a closed log.
    ///
    /// # Errors
    ///
    /// Fails on timeout.
    pub(super) fn wait_for(&self, partition: &str) -> Result<()> {
        let (limit, pause) = (Duration::from_secs(30), |_| Duration::from_millis(1));
        poll(limit, pause, "the partition's release", || self.partition(partition).map(drop))
    }

    /// Creates a segment at offset 0, replacing any existing partition.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(super) fn segment(&self, partition: &str, config: SegmentConfig) -> Result<ActiveSegment> {
        workspace::empty_dir(&self.path.join(partition))?;
        let dir = self.partition(partition)?;
        let birth = Birth::at(Timestamp::new(0));
        Ok(ActiveSegment::create(&dir, Offset::new(0), config, birth)?)
    }

    /// Opens an existing partition directory.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(super) fn partition(&self, partition: &str) -> Result<Arc<PartitionDir>> {
        let path = self.path.join(partition);
        PartitionDir::open(&path, &self.lock, &self.pool)
            .with_context(|| format!("cannot open {}", path.display()))
    }
}

/// Appends batches as the leader, resetting their base offsets so that they can be reused.
pub(super) fn append_all(log: &Log, batches: &mut [Vec<u8>]) -> Result<()> {
    for batch in batches {
        batch[..8].fill(0);
        log.append_as_leader(batch, LeaderRequest::new(LeaderEpoch::new(0)))?;
    }
    Ok(())
}

impl Drop for LogDir {
    fn drop(&mut self) {
        // The next run empties it anyway.
        let _removed = fs::remove_dir_all(&self.path);
    }
}
