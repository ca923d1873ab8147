//! Lists and opens segment files.

use std::fs::File;
use std::io;
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::{FileAction, FileError};
use alluvium_segment::{BatchWalker, FileKind, Io, Listing, SegmentFileName, Suffix};
use alluvium_sparse_index::{OffsetEntry, OffsetIndex, TimeIndex};

use super::index::last_match;
use crate::gaps::BaseOffsets;

/// A `.log` or `.log.swap` file in a directory listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentFile {
    pub(super) base: Offset,
    /// Whether this is a complete cleaned segment that is replacing its inputs.
    pub(super) is_swap: bool,
    /// Distinguishes a cleaned segment from the one that had its name.
    inode: u64,
}

/// Lists the segments by base offset.
pub(super) fn list(dir: &Path) -> Result<Vec<SegmentFile>, FileError> {
    let listing = Listing::read(dir).map_err(|e| FileError::io(dir, FileAction::Read, e))?;
    let swaps: Vec<_> = listing.complete_swaps().collect();
    let mut files = Vec::new();
    for (name, entry) in listing.named.iter().filter(|(name, _)| name.kind == FileKind::Log) {
        let is_swap = swaps.contains(name);
        if is_swap || name.suffix == Suffix::None {
            files.push(SegmentFile { base: name.offset, is_swap, inode: entry.ino() });
        }
    }
    files.sort_unstable();
    Ok(files)
}

impl BaseOffsets for Vec<SegmentFile> {
    fn count(&self) -> usize {
        self.len()
    }

    fn base(&self, index: usize) -> Offset {
        self[index].base
    }
}

impl SegmentFile {
    /// Names the `.log` file at `base` without listing the directory.
    pub(crate) const fn at(base: Offset) -> Self {
        Self { base, is_swap: false, inode: 0 }
    }

    /// Opens a header walker over the file at its current size.
    pub(crate) fn walk(&self, dir: &Path) -> Result<BatchWalker, FileError> {
        let path = self.path(dir, FileKind::Log);
        let (file, len) = open(&path).map_err(|e| FileError::io(&path, FileAction::Open, e))?;
        let io = alluvium_node::read_io(false);
        Ok(BatchWalker::from_file(io, Arc::new(file), &path, 0..len).headers_only())
    }

    /// Returns the last offset index entry at or below `offset`, if the index is readable.
    pub(crate) fn index_floor(&self, dir: &Path, offset: Offset) -> Option<OffsetEntry> {
        let parse = |slot: &[u8; 8]| OffsetIndex::new(self.base, slot).entry(0);
        let path = self.path(dir, FileKind::OffsetIndex);
        Some(last_match(&path, |slot| parse(slot).filter(|entry| entry.offset <= offset))?.0)
    }

    /// Returns the offset of the last time index entry before `time`, and whether it ends the file.
    pub(super) fn time_floor(&self, dir: &Path, time: Timestamp) -> Option<(Offset, bool)> {
        let parse = |slot: &[u8; 12]| TimeIndex::new(self.base, slot).entry(0);
        last_match(&self.path(dir, FileKind::TimeIndex), |slot| {
            parse(slot).filter(|entry| entry.timestamp < time).map(|entry| entry.offset)
        })
    }

    pub(super) fn path(&self, dir: &Path, kind: FileKind) -> PathBuf {
        let suffix = if self.is_swap { Suffix::Swap } else { Suffix::None };
        dir.join(SegmentFileName::new(self.base, kind).with_suffix(suffix).to_string())
    }
}

pub(super) fn open(path: &Path) -> io::Result<(File, u64)> {
    let file = Io::new().open(path, false)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || i32::try_from(metadata.len()).is_err() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not a regular file below 2 GiB"));
    }
    Ok((file, metadata.len()))
}
