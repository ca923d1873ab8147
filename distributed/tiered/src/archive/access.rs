//! Keeps the copies in a directory bucket as private as their source.

use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use alluvium_segment::ownership::FileAccess;

use crate::bucket::restrict;
use crate::{Bucket, Result, TieredError};

/// Returns the access to `file`, through the directories from `log_dir` down.
pub(super) fn access_to(file: &Path, log_dir: &Path, source: &Metadata) -> FileAccess {
    let dirs = file.ancestors().skip(1).take_while(|it| it.starts_with(log_dir));
    dirs.flat_map(fs::metadata).fold(FileAccess::of(source), |access, dir| access.and(&dir))
}

impl Bucket {
    /// Creates the directory `key`, and restricts it before any object is written to it.
    pub(super) fn prepare_copies(&self, key: &str, source: FileAccess) -> Result<()> {
        self.create_dir(key)?;
        self.restrict_copy(key, source)
    }

    /// Restricts an object or a directory. Fails if it would expose a private source.
    pub(super) fn restrict_copy(&self, key: &str, source: FileAccess) -> Result<()> {
        let Some(path) = self.local_path(key) else { return Ok(()) };
        self.adopt(key);
        if source.is_public() {
            // The bucket's owner can read the source, and keeps the copy.
            return restrict(&path, FileAccess::with_mode(source.mode()));
        }
        // The source's owner must be able to restore what root has copied.
        restrict(&path, source)?;
        match fs::metadata(&path).map(|it| it.mode()) {
            // The mount has ignored or refused the change. Repeat it for the reason.
            Ok(mode) if mode & 0o004 != 0 => {
                fs::set_permissions(&path, Permissions::from_mode(mode & 0o770))
                    .map_err(TieredError::io("make as private as its source", &path))
            }
            _ => Ok(()),
        }
    }
}
