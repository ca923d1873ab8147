//! Bounded reads and atomic replacement of small files.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::{Path, PathBuf};

use alluvium_platform::{Shortage, writeback};
use alluvium_record_format::Position;
use alluvium_segment::Io;
use alluvium_segment::ownership::parent;

use crate::{Damage, DamageKind, FileAction, FileError};

/// Replaces a file atomically: a crash leaves either the old or the new content.
///
/// Writes and syncs `<name>.tmp`, renames it over the file and fsyncs the directory. The file keeps
/// its owner, group and mode. A leftover `.tmp` file is deleted first.
///
/// Source: `CheckpointFile.write` in Kafka; `docs/format/checkpoints.md#writing`.
///
/// # Errors
///
/// Returns [`FileError::Io`] if a step fails. The old file is unchanged unless the fsync of the
/// directory failed. A later successful sync does not prove that this data is durable.
pub fn replace_file(io: &Io, path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    // Opened first, so that a lack of descriptors cannot fail the call after the rename.
    let dir = parent(path);
    let opened = File::open(dir).map_err(|e| FileError::io(path, FileAction::Open, e))?;
    replace_unsynced(io, path, bytes, true)?;
    io.sync_dir_with(dir, Some(&opened)).map_err(|e| FileError::io(dir, FileAction::Sync, e))
}

/// Like [`replace_file`], but the new content is durable only after the next directory fsync.
///
/// # Errors
///
/// Returns [`FileError::Io`] if a step fails. The old file is then unchanged.
pub fn stage_file(io: &Io, path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    replace_unsynced(io, path, bytes, true)
}

/// Fsyncs a directory, making file creations, renames and deletions in it durable.
///
/// # Errors
///
/// Returns [`FileError::Io`] if the directory cannot be opened or synced.
pub fn sync_directory(io: &Io, path: &Path) -> Result<(), FileError> {
    io.sync_dir(path).map_err(|e| FileError::io(path, FileAction::Sync, e))
}

/// Replaces a file without fsyncing its directory. Syncs the content only if `sync` is set.
///
/// A process crash leaves the old or the new content. A power failure may leave neither.
pub(crate) fn replace_unsynced(
    io: &Io,
    path: &Path,
    bytes: &[u8],
    sync: bool,
) -> Result<(), FileError> {
    with_temporary(io, path, |temporary| {
        write_file(io, temporary, bytes, sync)?;
        rename(io, temporary, path)
    })
}

/// Writes and syncs the temporary file of `path`, and deletes it again.
pub(crate) fn probe_replacement(io: &Io, path: &Path) -> Result<(), FileError> {
    with_temporary(io, path, |temporary| {
        write_file(io, temporary, b"\n", true)?;
        remove(io, temporary)
    })
}

fn with_temporary(
    io: &Io,
    path: &Path,
    work: impl FnOnce(&Path) -> Result<(), FileError>,
) -> Result<(), FileError> {
    let temporary = temporary_name(path);
    // A leftover may be a symlink or have the wrong owner or mode, so it is never reused.
    if temporary.symlink_metadata().is_ok_and(|leftover| !leftover.is_dir()) {
        remove(io, &temporary)?;
    }
    work(&temporary).inspect_err(|error| remove_after_shortage(io, &temporary, error))
}

/// Deletes the remains of a write that hit a shortage. A failing disk gets no further call.
pub(crate) fn remove_after_shortage(io: &Io, path: &Path, error: &FileError) {
    if Shortage::of(error).is_some() {
        // The caller reports the original error.
        drop(remove(io, path));
    }
}

/// Creates or overwrites a file in place; a crash may leave it torn.
pub(crate) fn write_file(io: &Io, path: &Path, bytes: &[u8], sync: bool) -> Result<(), FileError> {
    let fail = |action| move |e| FileError::io(path, action, e);
    let named = || path.to_path_buf();
    let file = io.open_or_create(path).map_err(fail(FileAction::Open))?;
    let len = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
    if file.metadata().map_err(fail(FileAction::Read))?.len() > len {
        io.set_len(&file, &named, 0).map_err(fail(FileAction::Truncate))?;
    }
    io.write_all(&file, &named, bytes, 0).map_err(fail(FileAction::Write))?;
    if sync {
        io.sync(&file, &named).map_err(fail(FileAction::Sync))?;
    }
    Ok(())
}

/// Replaces a file's content from `position` on. A crash leaves the earlier bytes intact.
pub(crate) fn write_tail(
    io: &Io,
    path: &Path,
    position: u64,
    bytes: &[u8],
) -> Result<(), FileError> {
    let end = position.saturating_add(u64::try_from(bytes.len()).unwrap_or(u64::MAX));
    io.open(path, true)
        .and_then(|file| io.write_all(&file, &|| path.into(), bytes, position))
        .map_err(|e| FileError::io(path, FileAction::Write, e))?;
    set_len(io, path, end)
}

/// Runs [`repeat_lost_writes`](writeback::repeat_lost_writes) on a file, if it is a regular one.
pub(crate) fn repeat_lost_writes(io: &Io, path: &Path, from: u32) -> Result<bool, FileError> {
    // No valid file is larger than this.
    let lengths = u64::from(from).saturating_add(1)..=i32::MAX.unsigned_abs().into();
    let failed = |action| move |e| FileError::io(path, action, e);
    match path.metadata() {
        Ok(found) if found.is_file() && lengths.contains(&found.len()) => {}
        Err(e) if e.kind() != NotFound => return Err(failed(FileAction::Open)(e)),
        _ => return Ok(false),
    }
    let file = match io.open(path, true) {
        // A load replaces such a file by a rename, or fails when it opens the segment.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(false),
        opened => opened.map_err(failed(FileAction::Open))?,
    };
    writeback::repeat_lost_writes(&file, from.into()).map_err(failed(FileAction::Write))
}

/// Syncs a file by its path.
pub(crate) fn sync_file(io: &Io, path: &Path) -> Result<(), FileError> {
    io.open(path, true)
        .and_then(|file| io.sync(&file, &|| path.to_path_buf()))
        .map_err(|e| FileError::io(path, FileAction::Sync, e))
}

/// Truncates or extends a file to `len` bytes. No record arrives, so its modification time stays.
pub(crate) fn set_len(io: &Io, path: &Path, len: u64) -> Result<(), FileError> {
    let file = io.open(path, true).map_err(|e| FileError::io(path, FileAction::Open, e))?;
    io.set_spare_len(&file, &|| path.to_path_buf(), len)
        .map_err(|e| FileError::io(path, FileAction::Truncate, e))
}

/// Renames a file. The caller fsyncs the directory if the rename must be durable.
pub(crate) fn rename(io: &Io, from: &Path, to: &Path) -> Result<(), FileError> {
    io.rename(from, to).map_err(|e| FileError::io(from, FileAction::Rename, e))
}

/// Deletes a file. A missing file is not an error.
pub(crate) fn remove(io: &Io, path: &Path) -> Result<(), FileError> {
    match io.remove(path) {
        Err(e) if e.kind() != NotFound => Err(FileError::io(path, FileAction::Remove, e)),
        _ => Ok(()),
    }
}

/// Returns whether a name is taken, also by a dangling symlink. Fails if that is unknown.
pub(crate) fn exists(path: &Path) -> Result<bool, FileError> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(false),
        Err(error) => Err(FileError::io(path, FileAction::Open, error)),
    }
}

/// Reads a whole file of at most `max` bytes; the bound also holds for a file that grows.
pub(crate) fn read_file(io: &Io, path: &Path, max: u64) -> Result<Vec<u8>, FileError> {
    let fail = |action| move |e| FileError::io(path, action, e);
    let file = io.open(path, false).map_err(|error| match error.kind() {
        // The target may be on an unmounted disk, so the caller must not assume a default.
        NotFound if path.is_symlink() => io::Error::other("dangling symlink"),
        _ => error,
    });
    let file = file.map_err(fail(FileAction::Open))?;
    let found = file.metadata().map_err(fail(FileAction::Read))?.len();
    if found > max {
        let position = Position::saturating_from_len(usize::try_from(max).unwrap_or(usize::MAX));
        let kind = DamageKind::TooLarge { found, max };
        return Err(FileError::corrupt(path, Damage::at_byte(position, kind)));
    }
    read_range(io, &file, path, 0, found)
}

/// Reads and parses a file of at most `max` bytes. Returns `None` if it does not exist.
pub(crate) fn read_parsed<T>(
    io: &Io,
    path: &Path,
    max: u64,
    parse: impl FnOnce(&[u8]) -> Result<T, Damage>,
) -> Result<Option<T>, FileError> {
    match read_file(io, path, max) {
        Err(error) if error.is_not_found() => Ok(None),
        bytes => parse(&bytes?).map(Some).map_err(|damage| FileError::corrupt(path, damage)),
    }
}

/// Reads the first `len` bytes of a file, or all of it if it is shorter.
pub(crate) fn read_start(io: &Io, path: &Path, len: usize) -> Result<Vec<u8>, FileError> {
    let file = io.open(path, false).map_err(|e| FileError::io(path, FileAction::Open, e))?;
    read_range(io, &file, path, 0, u64::try_from(len).unwrap_or(u64::MAX))
}

/// Reads `len` bytes starting at `start`, stopping early at the end of the file.
pub(crate) fn read_range(
    io: &Io,
    file: &File,
    path: &Path,
    start: u64,
    len: u64,
) -> Result<Vec<u8>, FileError> {
    let mut bytes = vec![0; usize::try_from(len).unwrap_or(usize::MAX)];
    let read = io
        .read_full(file, &|| path.to_path_buf(), &mut bytes, start)
        .map_err(|e| FileError::io(path, FileAction::Read, e))?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Returns the temporary path under which a replacement is written.
pub(crate) fn temporary_name(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(TEMPORARY);
    PathBuf::from(name)
}

/// The suffix of a temporary file.
pub(crate) const TEMPORARY: &str = alluvium_segment::files::TEMPORARY_SUFFIX;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_keeps_the_mode_and_ignores_a_leftover_symlink() {
        use std::fs;
        use std::os::unix::fs::{PermissionsExt, symlink};

        let dir = tempfile::tempdir().unwrap();
        let (path, other) = (dir.path().join("checkpoint"), dir.path().join("other"));
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        fs::write(&other, "other").unwrap();
        symlink(&other, temporary_name(&path)).unwrap();
        replace_file(&Io::new(), &path, b"new").unwrap();
        assert_eq!(path.symlink_metadata().unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!([path, other].map(|file| fs::read_to_string(file).unwrap()), ["new", "other"]);
    }

    #[test]
    fn a_file_without_a_directory_is_in_the_current_one() {
        assert_eq!(parent(Path::new("file")), Path::new("."));
        assert_eq!(parent(Path::new("dir/file")), Path::new("dir"));
        assert_eq!(parent(Path::new("/file")), Path::new("/"));
    }
}
