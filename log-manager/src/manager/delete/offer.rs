//! Gives the space of deleted logs and segments to a write that finds the disk full.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use alluvium_node::LogDir;
use alluvium_platform::reclaim::{Expired, Offer, Volume};
use alluvium_recovery::{offer_deleted_files, sync_directory};
use alluvium_segment::{Io, Segment, files};

use crate::manager::data_dir::DataDir;
use crate::manager::loading::is_reserved_dir;

impl DataDir {
    /// Offers the `.deleted` files of all logs, for a startup or shutdown. A log that is not open
    /// offers none itself.
    pub(in crate::manager) fn offer_deleted_files(self: &Arc<Self>, io: &Io) -> Offer {
        let dir = Arc::clone(self);
        offer_deleted_files(io, self.path(), move || {
            let listed = dir.is_live().then(|| LogDir::new(dir.path()).partitions().ok());
            let paths = listed.flatten().into_iter().flatten().map(|it| it.path().to_path_buf());
            // A symlink can lead into a log directory that another program has locked.
            let is_own = |path: &PathBuf| {
                !path.is_symlink()
                    && !is_reserved_dir(&path.file_name().unwrap_or_default().to_string_lossy())
            };
            paths.filter(is_own).collect()
        })
    }
}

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
