//! Deletes a partition directory that cannot be renamed.
//!
//! A log is normally deleted by one rename, which a crash cannot leave half done. Without
//! `redirect_dir`, overlayfs refuses to rename a directory from a container image. A durable record
//! in the log directory then takes the rename's place. There is at most one such record.
//!
//! A writer calls [`finish`] after it has locked the log directory, and before it creates a log.
//! The caller serializes the calls for one log directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use alluvium_segment::{Io, PartitionDirName, files};

use crate::durable::{exists, read_start, remove, write_file};
use crate::{FileAction, FileError, replace_file, sync_directory};

/// Durably decides to delete the partition directory `name`. Call [`finish`] once its log is
/// closed.
///
/// # Errors
///
/// Returns [`FileError::Io`]. After a shortage, nothing is decided.
pub fn record(io: &Io, log_dir: &Path, name: &str) -> Result<(), FileError> {
    finish(io, log_dir)?;
    // This mark tells the directory from one that an operator puts in its place after a crash.
    let dir = log_dir.join(name);
    write_file(io, &dir.join(files::REMOVAL), &[], false)?;
    sync_directory(io, &dir)?;
    replace_file(io, &log_dir.join(files::REMOVAL), name.as_bytes())
}

/// Deletes the directory that [`record`] has named, if there is one.
///
/// # Errors
///
/// Returns [`FileError::Io`]. The call can be repeated.
pub fn finish(io: &Io, log_dir: &Path) -> Result<(), FileError> {
    let record = log_dir.join(files::REMOVAL);
    if !exists(&record)? {
        return Ok(());
    }
    // A killed process may not have synced the record's name.
    sync_directory(io, log_dir)?;
    if let Some(dir) = pending(io, log_dir)? {
        remove_marked(io, &dir).map_err(|e| FileError::io(&dir, FileAction::Remove, e))?;
    }
    sync_directory(io, log_dir)?;
    remove(io, &record)?;
    sync_directory(io, log_dir)
}

/// Returns the directory that [`finish`] would delete. A reader must treat it as deleted.
///
/// # Errors
///
/// Returns [`FileError::Io`] if the record or the directory is unreadable.
pub fn pending(io: &Io, log_dir: &Path) -> Result<Option<PathBuf>, FileError> {
    let record = log_dir.join(files::REMOVAL);
    let read = || -> Result<_, FileError> {
        let name = String::from_utf8(read_start(io, &record, 255)?).unwrap_or_default();
        let dir = log_dir.join(&name);
        if PartitionDirName::parse(&name).is_none_or(|it| it.validate().is_err()) {
            return Ok(None);
        }
        let mut entries =
            fs::read_dir(&dir).map_err(|e| FileError::io(&dir, FileAction::List, e))?;
        Ok((exists(&dir.join(files::REMOVAL))? || entries.next().is_none()).then_some(dir))
    };
    match exists(&record)?.then(read) {
        Some(Err(error)) if error.is_not_found() => Ok(None),
        found => found.unwrap_or(Ok(None)),
    }
}

/// Deletes a marked or empty directory. The mark is deleted last.
fn remove_marked(io: &Io, dir: &Path) -> io::Result<()> {
    let mark = dir.join(files::REMOVAL);
    if mark.try_exists()? {
        for entry in fs::read_dir(dir)? {
            match entry? {
                entry if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path())?,
                entry if entry.path() != mark => io.remove(&entry.path())?,
                _ => {}
            }
        }
        io.sync_dir(dir)?;
        io.remove(&mark)?;
    }
    fs::remove_dir(dir)
}

#[test]
fn a_directory_that_has_replaced_the_recorded_one_is_kept() {
    let (disk, io) = (tempfile::tempdir().unwrap(), Io::new());
    let dir = disk.path().join("log-0");
    let create = || fs::create_dir(&dir).and_then(|()| fs::write(dir.join("data"), "x")).unwrap();
    for is_replaced in [false, true] {
        create();
        record(&io, disk.path(), "log-0").unwrap();
        if is_replaced {
            fs::remove_dir_all(&dir).unwrap();
            create();
        }
        assert_eq!(pending(&io, disk.path()).unwrap().is_none(), is_replaced);
        finish(&io, disk.path()).unwrap();
        assert_eq!([dir.exists(), dir.join("data").exists()], [is_replaced; 2]);
        assert!(!disk.path().join(files::REMOVAL).exists());
    }
}
