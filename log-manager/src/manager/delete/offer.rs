//! Gives the space of a deleted log to a write that finds the disk full.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use alluvium_platform::reclaim::{Expired, Offer, Volume};
use alluvium_recovery::sync_directory;
use alluvium_segment::{Io, Segment, files};

use crate::manager::data_dir::DataDir;

/// The files in a `-delete` directory. Its scheduled removal deletes the directory itself.
#[derive(Debug)]
pub(super) struct DeletedLog {
    pub(super) dir: Arc<DataDir>,
    pub(super) path: PathBuf,
    /// The segments that a clone of the log may keep open.
    pub(super) segments: Vec<Weak<Segment>>,
    pub(super) io: Io,
}

impl DeletedLog {
    pub(super) fn offer(self: &Arc<Self>) -> Offer {
        Offer::new(Volume::of_dir(&self.path), Arc::<Self>::clone(self))
    }
}

impl Expired for DeletedLog {
    fn try_unlink(&self) -> bool {
        let Some(_lock) = self.dir.lock().filter(|_| self.dir.is_live()) else { return false };
        // Otherwise a power failure could restore the log's name without some of its files.
        if let Err(source) = sync_directory(&self.io, self.dir.path()) {
            // The kernel reports a failed sync only once, so the directory's health records it.
            drop(self.dir.file_failed(source));
            return false;
        }
        self.segments.iter().filter_map(Weak::upgrade).all(|it| it.try_delete_files())
            && files::remove_all_in(&self.path)
                .err()
                .is_none_or(|it| it.kind() == ErrorKind::NotFound)
    }
}
