//! A local log together with its remote segments.

mod aborts;
mod copy;
mod expire;
mod fetch;
mod lookup;
mod missing;
mod replica;
mod source;
mod standalone;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_log_manager::{Log, Offset};
use alluvium_platform::Shortage;
use alluvium_recovery::EpochEntry;
use parking_lot::Mutex;

use crate::{
    Bucket, Catalog, Lineage, ObjectKind, PartitionId, RemoteSegment, Result, SegmentSet, Span,
    TieredError,
};

pub use fetch::RemoteFetch;

/// A log whose older segments are in a [`Bucket`].
///
/// The caller schedules [`run_leader`](Self::run_leader) on the leader and
/// [`apply_local_retention`](Self::apply_local_retention) on followers. No method holds a lock of
/// the local log while it waits for the bucket. Create one per log, and clone it to share it.
#[derive(Clone, Debug)]
#[doc(alias = "RemoteLogManager")]
pub struct TieredLog {
    log: Log,
    bucket: Bucket,
    partition: PartitionId,
    catalog: Arc<dyn Catalog>,
    broker_id: i32,
    /// Whether other replicas upload too, so that segments must match the leader epochs.
    is_replicated: bool,
    state: Arc<State>,
    guard: Option<Arc<dyn DeletionGuard>>,
}

/// Lets the owner of a [`TieredLog`] order its retention with other deletions.
pub trait DeletionGuard: fmt::Debug + Send + Sync {
    /// Calls `delete` while no other deletion runs, or not at all to put it off. It raises the log
    /// start offset or deletes local segments, and does not wait for the bucket.
    ///
    /// `delete` returns the shortage that made it fail, if any. Even a deletion can need disk
    /// space, so the guard may free some and call it again.
    fn permit(&self, delete: &mut dyn FnMut() -> Option<Shortage>);
}

#[derive(Debug, Default)]
struct State {
    /// Serializes uploads and deletions, so that an unfinished upload is known to be abandoned.
    writing: Mutex<()>,
    is_bucket_checked: AtomicBool,
    /// The log start offset that this process has last written to a manifest, or 0.
    published_start: std::sync::atomic::AtomicI64,
    cached: Mutex<CachedLineage>,
    /// The losses found so far.
    missing: Mutex<Vec<Range<Offset>>>,
}

/// The last lineage and its inputs.
#[derive(Debug, Default)]
struct CachedLineage {
    segments: SegmentSet,
    history: (Option<Vec<EpochEntry>>, Offset),
    lineage: Arc<Lineage>,
}

impl TieredLog {
    /// Combines a replica with the catalog that all replicas share. Performs no I/O.
    pub fn new(
        log: Log,
        bucket: Bucket,
        partition: PartitionId,
        catalog: Arc<dyn Catalog>,
        broker_id: i32,
    ) -> Self {
        Self {
            log,
            bucket,
            partition,
            catalog,
            broker_id,
            is_replicated: true,
            state: Arc::default(),
            guard: None,
        }
    }

    /// Returns a clone whose retention runs inside `guard`.
    #[must_use]
    pub fn guarded_by(&self, guard: Arc<dyn DeletionGuard>) -> Self {
        Self { guard: Some(guard), ..self.clone() }
    }

    /// Runs `delete` inside the guard. Returns the default value if the guard puts it off.
    fn guarded<T: Default>(&self, delete: impl Fn() -> Result<T>) -> Result<T> {
        let Some(guard) = &self.guard else { return delete() };
        let mut result = Ok(T::default());
        guard.permit(&mut || {
            result = delete();
            Shortage::of(result.as_ref().err()?)
        });
        result
    }

    /// Returns the local log.
    #[must_use]
    pub const fn log(&self) -> &Log {
        &self.log
    }

    /// Applies total retention, uploads the segments that are due, and applies local retention.
    ///
    /// Stops changing the bucket once `is_leader` returns false. Segments that are sealed during
    /// the call wait for the next one, so that a busy log does not starve others.
    ///
    /// # Errors
    ///
    /// Returns the first error of the log, the bucket or the catalog. Another call resumes.
    pub fn run_leader(&self, is_leader: &dyn Fn() -> bool) -> Result<()> {
        self.run_leader_with(is_leader, &|| {})
    }

    /// Runs like [`run_leader`](Self::run_leader), and calls `before_local_retention` each time
    /// before it may delete uploaded segments from the disk.
    ///
    /// # Errors
    ///
    /// Fails like `run_leader`.
    pub fn run_leader_with(
        &self,
        is_leader: &dyn Fn() -> bool,
        before_local_retention: &dyn Fn(),
    ) -> Result<()> {
        self.check_bucket()?;
        // A bucket that refuses deletions must not stop uploads.
        let expired = self.expire(is_leader);
        // Nor must a lost object, which only stops local retention.
        let free = || {
            before_local_retention();
            match self.apply_local_retention() {
                Err(error @ TieredError::Inconsistent { .. }) => Ok(Some(error)),
                freed => freed.map(|_| None),
            }
        };
        let mut lost = free()?;
        for _ in 1..self.log.segment_count() {
            if !self.copy_next(is_leader)? {
                break;
            }
            lost = free()?;
        }
        expired.and(lost.map_or(Ok(()), Err))
    }

    /// Checks that the bucket has the newest remote segment whose loss is not accepted. Nothing is
    /// uploaded or deleted until this has succeeded. The result is reused until the next upload.
    ///
    /// # Errors
    ///
    /// Returns `WrongBucket` if it does not, or an error of the bucket or the catalog.
    pub fn check_bucket(&self) -> Result<()> {
        if self.state.is_bucket_checked.load(Ordering::Relaxed) {
            return Ok(());
        }
        let lineage = self.lineage()?;
        let is_needed =
            |it: &&Span| !self.log.hosting().is_gap_accepted(it.segment.key.start_offset..it.end);
        let Some(Span { segment, .. }) = lineage.spans().iter().rfind(is_needed) else {
            return Ok(());
        };
        if !self.bucket.contains(&segment.key)? {
            let object = self.bucket.object_url(&segment.key, ObjectKind::Log);
            return Err(TieredError::WrongBucket { object });
        }
        self.state.is_bucket_checked.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the remote segments that are part of this log.
    ///
    /// # Errors
    ///
    /// Returns the catalog's error.
    pub fn lineage(&self) -> Result<Arc<Lineage>> {
        let segments = self.catalog.segments()?;
        // The epochs first: they are trimmed after the log start offset has moved.
        let epochs = self.is_replicated.then(|| self.log.leader_epochs());
        let history = (epochs, self.log.log_start_offset());
        let mut cached = self.state.cached.lock();
        if !cached.segments.is_clone_of(&segments) || cached.history != history {
            self.bucket.expect_segments(&segments);
            let lineage = Lineage::new(segments.iter().cloned(), history.0.as_deref(), history.1);
            *cached = CachedLineage { segments, history, lineage: Arc::new(lineage) };
        }
        Ok(Arc::clone(&cached.lineage))
    }

    /// Returns whether this replica started the upload.
    const fn is_own(&self, segment: &RemoteSegment) -> bool {
        !self.is_replicated || segment.broker_id == self.broker_id
    }

    /// Returns the first local offset that is not in the bucket.
    fn uploaded_until(&self) -> Result<Offset> {
        Ok(self.lineage()?.covered_until(self.log.local_log_start_offset()))
    }

    /// Returns the span that contains `offset`, and the later ones.
    fn locate<'a>(&self, lineage: &'a Lineage, offset: Offset) -> Result<(&'a Span, &'a [Span])> {
        let found = lineage.spans_from(offset).split_first();
        found.ok_or_else(|| TieredError::Gap { partition: self.log.name().into(), offset })
    }
}
