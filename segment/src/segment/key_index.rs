//! Ties the file of a key index to its segment. `alluvium-key-index` defines the content.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_platform::reclaim::retry_at;

use super::Segment;
use crate::{IoOp, SegmentError, Suffix, files, ownership};

impl Segment {
    /// Returns the open file of the key index, which counts toward the pool's limit.
    ///
    /// # Errors
    ///
    /// Returns `Gone` if there is no such file, or `Io`.
    pub fn key_index(&self) -> Result<Arc<File>, SegmentError> {
        self.key_index.get_or_init(Arc::default).get(self.dir.pool(), || {
            self.before_open()?;
            let path = self.key_index_path();
            self.dir.io().open(&path, false).map_err(|it| SegmentError::file(IoOp::Open, &path, it))
        })
    }

    /// Replaces the key index, without a sync. Deleting or truncating the segment deletes it.
    ///
    /// # Errors
    ///
    /// Returns `Gone` if the segment is deleted, `ReadOnly` or `Io`. No partial file remains.
    pub fn write_key_index(&self, bytes: &[u8]) -> Result<(), SegmentError> {
        self.dir.lock()?;
        let (_no_rename, path) = (self.log.hold(), self.key_index_path());
        if self.is_deleted() || self.suffix() == Suffix::Deleted {
            return Err(SegmentError::Gone { path });
        }
        self.remove_key_index();
        let write = |file: File| retry_at(&path, || file.write_all_at(bytes, 0));
        ownership::create_new(&path).and_then(write).map_err(|error| {
            self.remove_key_index();
            SegmentError::file(IoOp::Write, &path, error)
        })
    }

    /// Deletes the key index, if there is one and the directory is writable.
    pub fn remove_key_index(&self) {
        // With a suffix, the segment shares the name with the one that it replaces, or vice versa.
        if self.suffix() == Suffix::None && !self.dir.is_read_only() {
            // A file that remains is recognized as stale.
            drop(fs::remove_file(self.key_index_path()));
        }
        self.key_index.get().inspect(|file| file.close(&mut file.hold()));
    }

    fn key_index_path(&self) -> PathBuf {
        self.dir.path().join(format!("{}-{:020}", files::KEY_INDEX, self.base.get()))
    }
}
