//! Files renamed to `.deleted` that are unlinked after a delay.
//!
//! Closing the log releases them so that they do not hold the directory lock. The next open finds
//! them by their suffix.

use std::path::PathBuf;
use std::sync::Arc;

use alluvium_segment::{Io, Segment};

use super::segments::bytes_of;
use super::{DirHealth, LogError};
use crate::sync::Mutex;

/// A log's pending deletions.
#[derive(Debug, Default)]
pub(crate) struct PendingDeletions(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    files: Vec<Arc<DeletedFiles>>,
    is_closed: bool,
}

/// Files that are deleted together.
#[derive(Debug)]
pub(super) struct DeletedFiles {
    segments: Vec<Arc<Segment>>,
    snapshots: Vec<PathBuf>,
}

impl PendingDeletions {
    /// Holds `files` until they are deleted, unless the log was closed concurrently.
    pub(super) fn keep(&self, files: &Arc<DeletedFiles>) {
        let mut waiting = self.0.lock();
        if !waiting.is_closed {
            waiting.files.push(Arc::clone(files));
        }
    }

    /// Releases `files` after their deletion.
    pub(super) fn forget(&self, files: &Arc<DeletedFiles>) {
        self.0.lock().files.retain(|kept| !Arc::ptr_eq(kept, files));
    }

    /// Releases all current and future entries without deleting their files.
    pub(super) fn release(&self) {
        *self.0.lock() = Waiting { files: Vec::new(), is_closed: true };
    }
}

impl DeletedFiles {
    pub(super) const fn new(segments: Vec<Arc<Segment>>, snapshots: Vec<PathBuf>) -> Self {
        Self { segments, snapshots }
    }

    pub(super) fn delete(&self, log: &str, health: &DirHealth, io: &Io) {
        if health.failure().is_some() {
            return;
        }
        let (segments, bytes) = (self.segments.len(), bytes_of(&self.segments));
        let _span = tracing::info_span!("delete_files", log, segments, bytes).entered();
        for segment in &self.segments {
            if let Err(source) = segment.delete_files() {
                health.fail(&Arc::new(LogError::Segment { source }));
            }
        }
        for path in &self.snapshots {
            if let Err(error) = io.remove(path) {
                tracing::debug!(path = %path.display(), %error, "cannot delete producer snapshot");
            }
        }
    }
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use super::*;

    #[test]
    fn files_that_come_after_the_close_are_not_kept() {
        let pending_deletions = PendingDeletions::default();
        let files = Arc::new(DeletedFiles::new(Vec::new(), Vec::new()));
        pending_deletions.keep(&files);
        assert_eq!(Arc::strong_count(&files), 2);
        pending_deletions.release();
        pending_deletions.keep(&files);
        assert_eq!(Arc::strong_count(&files), 1);
    }
}
