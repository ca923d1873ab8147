//! Keeps the copies in a directory bucket as private as their source.

use std::fs::{self, File, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use alluvium_segment::ownership;

use crate::{Bucket, Result, TieredError};

/// The owner of a source file, and the permissions that remain after those of its directories.
#[derive(Debug)]
pub(super) struct Access {
    source: Metadata,
    pub(super) mode: u32,
}

impl Access {
    /// Reads the access to `file`, through the directories from `log_dir` down.
    pub(super) fn of(file: &Path, log_dir: &Path, source: Metadata) -> Self {
        let mut mode = source.mode() & 0o644 | 0o600;
        for dir in
            file.ancestors().skip(1).take_while(|it| it.starts_with(log_dir)).flat_map(fs::metadata)
        {
            mode &= (dir.mode() & 0o011) << 2 | 0o600;
        }
        Self { source, mode }
    }

    /// Creates the directory `key`, and restricts it before any object is written to it.
    pub(super) fn prepare(&self, bucket: &Bucket, key: &str) -> Result<()> {
        bucket.create_dir(key)?;
        self.restrict(bucket, key)
    }

    /// Restricts an object or a directory. Fails if it would stay readable by other users.
    pub(super) fn restrict(&self, bucket: &Bucket, key: &str) -> Result<()> {
        bucket.adopt(key);
        let Some(path) = bucket.local_path(key).filter(|_| self.is_private()) else {
            return Ok(());
        };
        let apply = || {
            let file = File::open(&path)?;
            let before = file.metadata()?;
            // The source's owner must be able to restore what root has copied.
            ownership::copy(&self.source, &file)?;
            let is_same_group = file.metadata()?.gid() == self.source.gid();
            let mode = self.mode & if is_same_group { 0o640 } else { 0o600 };
            let mode = if before.is_dir() { mode | (mode & 0o440) >> 2 } else { mode };
            file.set_permissions(Permissions::from_mode(mode & (before.mode() | 0o700)))
        };
        let is_closed = || fs::metadata(&path).is_ok_and(|it| it.mode() & 0o004 == 0);
        apply()
            .or_else(|error| is_closed().then_some(()).ok_or(error))
            .map_err(TieredError::io("make as private as its source", &path))
    }

    const fn is_private(&self) -> bool {
        self.mode & 0o004 == 0
    }
}
