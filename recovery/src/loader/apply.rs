//! Applies the loader's changes to the disk.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use alluvium_platform::reclaim::unlinking;
use alluvium_record_format::Offset;
use alluvium_segment::replace::{Replacement, split_overflowed};
use alluvium_segment::{
    FileKind, PartitionDir, Segment, SegmentConfig, SegmentError, SegmentFileName, Suffix,
};

use super::quarantine::copy_tail;
use super::{Change, Step};
use crate::durable::{
    remove, rename, replace_unsynced, set_len, sync_directory, sync_file, write_file, write_tail,
};
use crate::evidence::marker_name;
use crate::scan::SECTOR_BYTES;
use crate::{
    DurableOffset, FileAction, FileError, LeaderEpochCache, ResumePoint, encode_epochs,
    replace_file,
};

/// A step and the data needed to apply it.
#[derive(Clone, Debug)]
pub(super) struct PlannedStep {
    pub(super) step: Step,
    /// The content of a [`Change::Write`].
    pub(super) content: Arc<[u8]>,
    /// Whether the file is fsynced immediately.
    pub(super) sync: bool,
}

impl PlannedStep {
    /// Returns whether a write in place leaves the old or the new content, as a rename does.
    /// Renaming over a file makes ext4 start its writeback, which dominates for small logs.
    fn can_write_in_place(&self, file: SegmentFileName, path: &Path) -> bool {
        match path.symlink_metadata() {
            Ok(old) => {
                matches!(file.kind, FileKind::OffsetIndex | FileKind::TimeIndex)
                    && (old.is_file() && old.len() == 0 && old.nlink() == 1)
                    && u32::try_from(self.content.len()).is_ok_and(|len| len <= SECTOR_BYTES)
            }
            Err(error) => error.kind() == ErrorKind::NotFound && self.content.is_empty(),
        }
    }

    /// Applies any change except a split. A crash during a change never affects the data that the
    /// log keeps.
    pub(super) fn apply(&self, dir: &Arc<PartitionDir>) -> Result<(), FileError> {
        let io = dir.io();
        let path = |file| dir.file_path(file);
        dir.names_changed();
        if let Change::Remove(file)
        | Change::Restore(file)
        | Change::MarkDeleted(file)
        | Change::Cut { file, .. }
        | Change::Quarantine { file, .. }
        | Change::WriteTail { file, .. }
        | Change::Write { file, .. } = self.step.change
            && file.kind != FileKind::Snapshot
        {
            // A segment that the caller still holds has the old size, descriptor and indexes.
            let log = SegmentFileName::new(file.offset, FileKind::Log);
            dir.invalidate(log.with_suffix(file.suffix));
            if matches!(self.step.change, Change::Restore(_)) {
                dir.invalidate(log);
            }
        }
        match &self.step.change {
            Change::Remove(file) if file.suffix == Suffix::Deleted => {
                unlinking(io.volumes(&dir.path()), || remove(io, &path(*file)))
            }
            Change::Remove(file) => remove(io, &path(*file)),
            Change::Restore(file) => {
                rename(io, &path(*file), &path(file.with_suffix(Suffix::None)))
            }
            Change::MarkDeleted(file) => {
                rename(io, &path(*file), &path(file.with_suffix(Suffix::Deleted)))
            }
            Change::Cut { file, to_bytes, .. } => {
                let path = path(*file);
                set_len(io, &path, *to_bytes)?;
                if self.sync { sync_file(io, &path) } else { Ok(()) }
            }
            Change::Quarantine { file, into, is_copy } => {
                let (from, to) = (path(*file), dir.path().join(into.name.to_string()));
                if *is_copy {
                    copy_tail(io, &from, into.name.position, &to)
                } else {
                    rename(io, &from, &to)
                }
            }
            Change::Write { file, .. } => {
                let write = if self.can_write_in_place(*file, &path(*file)) {
                    write_file
                } else {
                    replace_unsynced
                };
                write(io, &path(*file), &self.content, self.sync)
            }
            Change::ClearEpochs => {
                let path = dir.path().join(LeaderEpochCache::FILE_NAME);
                replace_file(io, &path, encode_epochs(&[]).as_bytes())
            }
            Change::MarkCorrupt(base) => {
                sync_file(io, &path(SegmentFileName::new(*base, FileKind::Log)))?;
                write_file(io, &dir.path().join(marker_name(*base)), &[], false)
            }
            Change::UnmarkCorrupt(base) => remove(io, &dir.path().join(marker_name(*base))),
            Change::RemoveDurableOffset => DurableOffset::remove(io, &dir.path()),
            Change::RemoveResumePoint => {
                let path = dir.path().join(ResumePoint::FILE_NAME);
                io.discard(&path).map_err(|e| FileError::io(&path, FileAction::Remove, e))
            }
            Change::WriteTail { file, position, .. } => {
                write_tail(io, &path(*file), *position, &self.content)
            }
            Change::SyncNames => sync_directory(io, &dir.path()),
            Change::Split { .. } => Ok(()),
        }
    }
}

/// Splits a segment atomically, using `.cleaned` and `.swap` files.
pub(super) fn split(
    dir: &Arc<PartitionDir>,
    base: Offset,
    config: SegmentConfig,
) -> Result<(), SegmentError> {
    let old = Segment::open(dir, base, config)?;
    let new = split_overflowed(&old, config)?;
    let mut replacement = Replacement::new(dir, new, vec![old])?;
    replacement.to_swap()?;
    replacement.retire()
}
