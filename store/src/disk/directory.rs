//! Creates and validates the store's directory before recovery changes anything in it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use alluvium_segment::{
    DirLock, Io, LockError, PartitionDirName, PartitionDirState, files, ownership,
};

use crate::values::error::{Error, ErrorKind, Result};

/// Creates or validates a store directory, and removes deleted logs. Returns the canonical path and
/// the directory's lock.
pub(crate) fn prepare(path: &Path) -> Result<(PathBuf, DirLock)> {
    let path = create_dir(path)?;
    refuse_broker(&path)?;
    let partitions = list_partitions(&path).map_err(Error::io("list", &path))?;
    // Recovery would delete and truncate files in a directory such as `reports-2024`.
    if let Some((dir, _)) = partitions.iter().find(|(_, name)| name.partition != 0) {
        return Err(Error::invalid(format!(
            "{} was not created by a store; move it, or give the store its own directory",
            dir.display()
        )));
    }
    // Locking also reports why a directory is unwritable, which the log manager does not.
    let lock = DirLock::acquire(&path).map_err(|error| match error {
        LockError::Held { holder, .. } => {
            let advice = "close it and drop its logs and iterators first";
            let message = format!("store {} is locked by {holder}; {advice}", path.display());
            Error::new(ErrorKind::Locked, message)
        }
        error => error.into(),
    })?;
    // First, so that the catalog of a deleted log is not moved back.
    alluvium_recovery::removal::finish(&Io::new(), &path)?;
    for (dir, name) in partitions {
        #[cfg(feature = "tiered")]
        super::tiering::catalogs::recover(&path, &dir, &name)?;
        // This frees space for recovery. The directory stays, or the log would count as lost.
        if matches!(name.state, PartitionDirState::Delete(_))
            // The rename must be durable first, or the log could return without some of its files.
            && let Err(error) = Io::new().sync_dir(&path).and_then(|()| files::remove_all_in(&dir))
        {
            tracing::warn!(dir = %dir.display(), %error, "cannot remove a deleted log");
        }
    }
    Ok((path, lock))
}

/// Fails for a broker's directory. The store would expose unreplicated records and abort the
/// broker's transactions.
pub(crate) fn refuse_broker(path: &Path) -> Result<()> {
    if path.join(files::META_PROPERTIES).exists() {
        return Err(Error::invalid(format!(
            "{} belongs to a Kafka broker (it has meta.properties); use `read_partition`",
            path.display()
        )));
    }
    Ok(())
}

/// Creates a directory and its missing parents durably, and returns its canonical path.
pub(crate) fn create_dir(path: &Path) -> Result<PathBuf> {
    let created = ownership::create_dir_all(path).and_then(|()| path.canonicalize());
    created.map_err(Error::io("create directory", path))
}

fn list_partitions(path: &Path) -> io::Result<Vec<(PathBuf, PartitionDirName)>> {
    let mut partitions = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if let Some(name) = PartitionDirName::parse(&entry.file_name().to_string_lossy())
            && entry.path().is_dir()
        {
            partitions.push((entry.path(), name));
        }
    }
    Ok(partitions)
}
