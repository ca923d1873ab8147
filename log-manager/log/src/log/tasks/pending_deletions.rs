//! Files renamed to `.deleted` that are unlinked after a delay.
//!
//! A write that finds the disk full unlinks them earlier. Closing the log releases them so that
//! they do not hold the directory lock. The next open finds them by their suffix.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_platform::Shortage;
use alluvium_platform::reclaim::{Expired, Offer};
use alluvium_recovery::{FileAction, FileError, offer_deleted_files};
use alluvium_segment::{Io, PartitionDir, Segment};

use crate::hosting::Hosting;
use crate::log::{DirHealth, LogError, Shared, bytes_of};
use crate::sync::Mutex;
use crate::tasks::TaskKind;
use crate::trace;

/// A log's pending deletions.
#[derive(Debug, Default)]
pub(crate) struct PendingDeletions(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    files: Vec<(Arc<DeletedFiles>, Offer)>,
    is_closed: bool,
}

/// Files that are deleted together.
#[derive(Debug)]
pub(crate) struct DeletedFiles {
    segments: Vec<Arc<Segment>>,
    snapshots: Vec<PathBuf>,
    /// Whether an attempt to unlink them has failed.
    is_overdue: AtomicBool,
    /// Held during an attempt, so that a failure is never recorded after the success.
    is_unlinked: Mutex<bool>,
}

impl PendingDeletions {
    /// Holds `files` until they are deleted, unless the log was closed concurrently.
    fn keep(&self, files: &Arc<DeletedFiles>, offer: Offer) {
        let mut waiting = self.0.lock();
        if !waiting.is_closed {
            waiting.files.push((Arc::clone(files), offer));
        }
    }

    /// Returns the files that are waiting.
    pub(super) fn all(&self) -> Vec<Arc<DeletedFiles>> {
        self.0.lock().files.iter().map(|(files, _)| Arc::clone(files)).collect()
    }

    /// Returns the files that an earlier attempt could not unlink.
    pub(super) fn overdue(&self) -> Vec<Arc<DeletedFiles>> {
        self.all().into_iter().filter(|files| files.is_overdue.load(Ordering::Acquire)).collect()
    }

    /// Releases `files` after their deletion.
    fn forget(&self, files: &Arc<DeletedFiles>) {
        self.0.lock().files.retain(|(kept, _)| !Arc::ptr_eq(kept, files));
    }

    /// Releases all current and future entries without deleting their files.
    pub(super) fn release(&self) {
        *self.0.lock() = Waiting { files: Vec::new(), is_closed: true };
    }
}

impl DeletedFiles {
    const fn new(segments: Vec<Arc<Segment>>, snapshots: Vec<PathBuf>) -> Self {
        Self {
            segments,
            snapshots,
            is_overdue: AtomicBool::new(false),
            is_unlinked: Mutex::new(false),
        }
    }

    fn unlink(&self, dir: &PartitionDir) -> Result<(), LogError> {
        self.segments.iter().try_for_each(|segment| segment.delete_files())?;
        for path in &self.snapshots {
            match dir.unlink_deleted(path) {
                Err(error) if Shortage::of(&error).is_some() => {
                    return Err(FileError::io(path, FileAction::Remove, error).into());
                }
                Err(error) => {
                    let path = path.display();
                    trace::debug!(%path, %error, "cannot delete producer snapshot");
                }
                Ok(()) => {}
            }
        }
        Ok(())
    }
}

/// Deleted files, as a write to a full disk sees them. Their timer still runs, and reports any
/// failure.
struct Offered {
    files: Arc<DeletedFiles>,
    dir: Arc<PartitionDir>,
    health: DirHealth,
}

impl Expired for Offered {
    fn try_unlink(&self) -> bool {
        if self.health.failure().is_some() {
            return false;
        }
        let DeletedFiles { segments, snapshots, .. } = &*self.files;
        let segments_left = segments.iter().filter(|it| !it.try_delete_files()).count();
        let others_left = snapshots.iter().filter(|it| !self.dir.try_unlink_deleted(it)).count();
        segments_left + others_left == 0
    }
}

/// Offers a partition's `.deleted` files while its log opens or closes, and so does not track them.
pub(crate) fn offer_untracked(io: &Io, partition: &Path) -> Offer {
    let path = partition.to_path_buf();
    offer_deleted_files(io, partition, move || vec![path.clone()])
}

impl Hosting<'_> {
    /// Unlinks the files of deleted segments now, without waiting for `file.delete.delay.ms`.
    ///
    /// Reads in progress continue, and keep their file's space until they finish.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline`, or the shortage that kept a file from being unlinked.
    pub fn delete_pending_files(self) -> Result<(), LogError> {
        let shared = &self.log.shared;
        let _running = shared.tasks.in_flight().begin();
        shared.check_open()?;
        let pending = shared.tasks.pending_deletions.all();
        pending.iter().try_for_each(|files| shared.unlink(files)).inspect_err(|error| {
            if shared.health.tolerates(error) {
                shared.schedule_retry();
            }
        })
    }
}

impl Shared {
    /// Adds renamed files to the pending deletions, and offers their space to the disk's writes.
    pub(super) fn await_deletion(
        &self,
        segments: Vec<Arc<Segment>>,
        snapshots: Vec<PathBuf>,
    ) -> Arc<DeletedFiles> {
        let files = Arc::new(DeletedFiles::new(segments, snapshots));
        let offered = Offered {
            files: Arc::clone(&files),
            dir: Arc::clone(&self.dir),
            health: self.health.clone(),
        };
        let offer = Offer::new(self.dir.io().volumes(&self.dir.path()), Arc::new(offered));
        self.tasks.pending_deletions.keep(&files, offer);
        files
    }

    /// Unlinks `files`, or schedules a retry. The caller must not hold the log's locks.
    pub(super) fn unlink_or_retry(self: &Arc<Self>, files: &Arc<DeletedFiles>) {
        if self.unlink(files).is_err_and(|error| self.health.tolerates(&error)) {
            self.schedule_retry();
        }
    }

    /// Unlinks `files`. They stay pending after a failure.
    fn unlink(&self, files: &Arc<DeletedFiles>) -> Result<(), LogError> {
        let mut is_unlinked = files.is_unlinked.lock();
        if *is_unlinked {
            return Ok(());
        }
        self.health.check()?;
        let (log, segments, bytes) = (self.name(), files.segments.len(), bytes_of(&files.segments));
        let _span = trace::info_span!("delete_files", log, segments, bytes).entered();
        let unlinked = files.unlink(&self.dir).map_err(|error| self.failed(error));
        match &unlinked {
            Ok(()) => {
                *is_unlinked = true;
                self.tasks.pending_deletions.forget(files);
                self.health.tasks().succeeded(TaskKind::Deletion, log, segments as u64);
            }
            Err(error) => {
                files.is_overdue.store(true, Ordering::Release);
                self.record_failure(TaskKind::Deletion, error);
            }
        }
        unlinked
    }
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use super::*;

    #[test]
    fn files_added_after_close_are_not_kept() {
        struct Nothing;
        impl Expired for Nothing {
            fn try_unlink(&self) -> bool {
                true
            }
        }
        let offer = || Offer::new([], Arc::new(Nothing));
        let pending_deletions = PendingDeletions::default();
        let files = Arc::new(DeletedFiles::new(Vec::new(), Vec::new()));
        pending_deletions.keep(&files, offer());
        assert_eq!(Arc::strong_count(&files), 2);
        pending_deletions.release();
        pending_deletions.keep(&files, offer());
        assert_eq!(Arc::strong_count(&files), 1);
    }
}
