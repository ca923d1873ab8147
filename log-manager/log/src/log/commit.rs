//! Durability modes and the durable offset.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use alluvium_record_format::Offset;
use alluvium_segment::SegmentError;

use super::group_commit::GroupCommit;
use super::{Log, LogError, Shared};
use crate::sync::{AtomicBool, AtomicI64};
use crate::trace;

/// Controls when an append becomes durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Durability {
    /// An append returns once it is in the page cache, as in Kafka. The log is flushed after a
    /// roll, according to `flush.messages` and `flush.ms`, and on request.
    #[default]
    PageCache,
    /// An append returns once it is on disk. Concurrent appends share one sync, so throughput grows
    /// with the number of writers.
    GroupCommit,
}

/// The durable offset and the writers waiting for it to advance.
#[derive(Debug)]
pub(super) struct Commits {
    /// The offset below which all batches are durable.
    durable: AtomicI64,
    group: GroupCommit,
    /// Whether [`Log::prepare_commit`] has succeeded.
    is_prepared: AtomicBool,
}

impl Commits {
    pub(super) fn new(durable: Offset) -> Self {
        let (group, is_prepared) = Default::default();
        Self { durable: AtomicI64::new(durable.get()), group, is_prepared }
    }

    /// Returns whether a new segment must reserve the descriptor for its directory fsync.
    pub(super) fn is_prepared(&self) -> bool {
        self.is_prepared.load(Ordering::Acquire)
    }

    pub(super) fn durable(&self) -> Offset {
        Offset::new(self.durable.load(Ordering::Acquire))
    }

    /// Records that everything below `offset` is durable.
    pub(super) fn raise(&self, offset: Offset) {
        self.durable.fetch_max(offset.get(), Ordering::AcqRel);
    }

    /// Records a truncation at `offset`.
    pub(super) fn lower(&self, offset: Offset) {
        self.group.lower(|| self.durable.fetch_min(offset.get(), Ordering::AcqRel));
    }
}

impl Log {
    /// Returns the offset below which all batches survive a power failure.
    ///
    /// Advances after the segments and the directory are synced. It can be ahead of the
    /// [`recovery_point`](Self::recovery_point), which also requires durable indexes.
    #[must_use]
    pub fn durable_offset(&self) -> Offset {
        self.shared.commits.durable()
    }

    /// Blocks until everything below `offset` is durable, and returns the durable offset.
    ///
    /// Concurrent callers share one sync.
    ///
    /// # Errors
    ///
    /// See [`flush`](Self::flush).
    pub fn commit(&self, offset: Offset) -> Result<Offset, LogError> {
        self.shared.commit(offset.min(self.log_end_offset()))
    }

    /// Ensures that no later [`commit`](Self::commit) needs a free file descriptor.
    ///
    /// Call this before an append that will be committed, so that a shortage fails the append
    /// before it writes. [`Durability::GroupCommit`] does so itself. The first call syncs what
    /// opening the log left unsynced; later calls return at once.
    ///
    /// # Errors
    ///
    /// See [`flush`](Self::flush).
    pub fn prepare_commit(&self) -> Result<(), LogError> {
        let shared = &*self.shared;
        if shared.commits.is_prepared() {
            return Ok(());
        }
        shared.commit(shared.log_end())?;
        let mut unsynced = shared.flushing.lock();
        shared.check_open()?;
        shared.sync_files(&mut unsynced)?;
        // Each new segment either precedes this reservation, or sees the flag and makes its own.
        let _writer = shared.writer.lock();
        shared.dir.reserving_sync(|| ())?;
        shared.commits.is_prepared.store(true, Ordering::Release);
        Ok(())
    }
}

impl Shared {
    pub(super) fn commit(&self, offset: Offset) -> Result<Offset, LogError> {
        let commits = &self.commits;
        // A truncation may have removed the awaited records.
        let is_over = || commits.durable() >= offset || offset > self.log_end();
        if is_over() {
            return Ok(commits.durable());
        }
        commits.group.join(
            || if is_over() { Ok(true) } else { self.health.check().map(|()| false) },
            || self.sync_batches(),
        )?;
        Ok(commits.durable())
    }

    fn commit_span(&self, from: Offset, to: Offset) -> tracing::Span {
        trace::debug_span!("commit", log = self.name(), from = from.get(), to = to.get())
    }

    /// Syncs all appended batches. Returns the time taken, excluding the wait for the flush lock.
    fn sync_batches(&self) -> Result<Duration, LogError> {
        let mut unsynced = self.flushing.lock();
        let started = Instant::now();
        self.health.check()?;
        self.sync_files(&mut unsynced)?;
        let commits = &self.commits;
        let lower_count = commits.group.lower_count();
        let (from, end) = (commits.durable(), self.log_end());
        let _span = self.commit_span(from, end).entered();
        let segments = self.segments.load_full();
        for segment in segments.values(from, end) {
            match segment.flush_log() {
                // A concurrently deleted segment needs no sync.
                Ok(()) | Err(SegmentError::Gone { .. }) => {}
                Err(source) => return Err(self.failed(source)),
            }
        }
        if let Err(error) = self.sync_names() {
            // Without a reserved fsync, the entry of every segment is already durable.
            let is_needed = !commits.is_prepared() || self.dir.has_reserved_sync();
            if is_needed || !self.health.tolerates(&error) {
                return Err(error);
            }
        }
        commits.group.unless_lowered(lower_count, || commits.raise(end));
        self.store_durable_offset();
        Ok(started.elapsed())
    }
}
