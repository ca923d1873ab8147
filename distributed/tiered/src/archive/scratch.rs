//! A temporary log directory, through which the file readers see partitions of a bucket.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{ArchivedLog, Restore, Result};
use crate::TieredError;

/// A directory in `TMPDIR` that only this user can read, and that is deleted on drop.
#[derive(Debug)]
pub struct ScratchDir(TempDir);

impl ScratchDir {
    /// Creates the directory.
    pub fn new() -> Result<Self> {
        let private = Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix("alluvium.").permissions(private).tempdir();
        Ok(Self(dir.map_err(TieredError::io("create a directory in", &std::env::temp_dir()))?))
    }

    /// Returns its path.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Restores a whole partition into it, and returns the partition's path.
    pub fn restore(&self, mut log: ArchivedLog) -> Result<PathBuf> {
        log.ignore_indexes();
        let (mut restore, id, config) =
            (Restore::open(self.path())?, log.topic_id(), log.config(&[])?);
        restore.partition(&mut log, id, &config, &mut drop)?;
        restore.finish()?;
        Ok(self.path().join(log.name()))
    }
}
