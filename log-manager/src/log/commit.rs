//! Durability modes and the durable offset.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use alluvium_record_format::Offset;
use alluvium_segment::SegmentError;

use super::group_commit::GroupCommit;
use super::{Log, LogError, Shared};
use crate::sync::AtomicI64;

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
}

impl Commits {
    pub(super) fn new(durable: Offset) -> Self {
        Self { durable: AtomicI64::new(durable.get()), group: GroupCommit::default() }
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
        tracing::debug_span!("commit", log = self.name(), from = from.get(), to = to.get())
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
                Err(source) => return Err(self.disk_failed(LogError::Segment { source })),
            }
        }
        self.sync_names()?;
        commits.group.unless_lowered(lower_count, || commits.raise(end));
        self.store_durable_offset();
        Ok(started.elapsed())
    }
}
