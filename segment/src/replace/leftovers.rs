//! Completes or rolls back a replacement that a crash interrupted.

use alluvium_record_format::Offset;

use crate::error::{IoOp, SegmentError};
use crate::names::{FileKind, SegmentFileName, Suffix};
use crate::partition_dir::PartitionDir;

/// A deletion or rename planned by [`plan_leftovers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileStep {
    /// Deletes the file.
    Remove(SegmentFileName),
    /// Removes the file's suffix, replacing any file with the final name.
    Restore(SegmentFileName),
}

impl FileStep {
    /// Applies the step.
    ///
    /// # Errors
    ///
    /// Fails if the directory is read-only, the file is missing, or the system call fails.
    /// Returns `Busy` for a step that would change the segments of an open log.
    pub fn run(self, dir: &PartitionDir) -> Result<(), SegmentError> {
        dir.lock()?;
        let (Self::Remove(name) | Self::Restore(name)) = self;
        let is_unused = matches!(self, Self::Remove(_))
            && (name.kind == FileKind::Snapshot
                || matches!(name.suffix, Suffix::Cleaned | Suffix::Deleted));
        if dir.has_owner() && !is_unused {
            return Err(SegmentError::busy(dir.file_path(name)));
        }
        if matches!(self, Self::Restore(_)) && dir.file_path(name).exists() {
            dir.invalidate(name.with_suffix(Suffix::None));
        }
        dir.invalidate(name);
        let changed = match self {
            Self::Remove(name) => {
                let path = dir.file_path(name);
                dir.io().remove(&path).map_err(|e| SegmentError::file(IoOp::Remove, &path, e))
            }
            Self::Restore(name) => {
                let from = dir.file_path(name);
                let to = dir.file_path(name.with_suffix(Suffix::None));
                let renamed = dir.io().rename(&from, &to);
                dir.note_base(name.offset);
                renamed.map_err(|e| SegmentError::file(IoOp::Rename, &from, e))
            }
        };
        dir.names_changed();
        changed
    }
}

/// Plans the cleanup of `.deleted`, `.cleaned` and `.swap` files. Run the steps in order before
/// opening the segments.
///
/// `names` lists the directory's segment files. `swap_end` returns the end offset of a finished
/// `.log.swap` file. The plan trusts those files; `alluvium_recovery::load` validates them first.
///
/// Source: `LogLoader.removeTempFilesAndCollectSwapFiles` and `LogLoader.load` in Kafka;
/// `docs/format/segment.md#swap`.
///
/// # Errors
///
/// Returns the first error from `swap_end`.
pub fn plan_leftovers<E>(
    names: &[SegmentFileName],
    mut swap_end: impl FnMut(Offset) -> Result<Offset, E>,
) -> Result<Vec<FileStep>, E> {
    let with = |suffix: Suffix| names.iter().copied().filter(move |name| name.suffix == suffix);
    let first_cleaned = with(Suffix::Cleaned).map(|name| name.offset).min();
    let is_unfinished =
        |name: &SegmentFileName| first_cleaned.is_some_and(|cleaned| name.offset >= cleaned);
    let mut steps: Vec<_> = with(Suffix::Deleted).map(FileStep::Remove).collect();
    steps.extend(with(Suffix::Swap).filter(is_unfinished).map(FileStep::Remove));
    steps.extend(with(Suffix::Cleaned).map(FileStep::Remove));

    let swaps = || with(Suffix::Swap).filter(|name| !is_unfinished(name));
    let mut range: Option<(Offset, Offset)> = None;
    for log in swaps().filter(|name| name.kind == FileKind::Log) {
        let end = swap_end(log.offset)?;
        range = Some(match range {
            Some((first, last)) => (first.min(log.offset), last.max(end)),
            None => (log.offset, end),
        });
    }
    if let Some((first, end)) = range {
        // Kafka also deletes the producer snapshots in this range, but they are still valid.
        let covered = |name: &SegmentFileName| {
            name.kind != FileKind::Snapshot && name.offset >= first && name.offset < end
        };
        steps.extend(with(Suffix::None).filter(covered).map(FileStep::Remove));
    }
    steps.extend(swaps().map(FileStep::Restore));
    Ok(steps)
}
