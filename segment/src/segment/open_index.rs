//! Opens the offset and time indexes on first use, and rebuilds lost ones.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_platform::Shortage;
use alluvium_sparse_index::{
    IndexError, OffsetIndex, OffsetIndexFile, TimeEntry, TimeIndex, TimeIndexFile,
};
use arc_swap::Guard;

use super::Segment;
use super::indexes::{Hints, OffsetHints, TimeHints};
use crate::error::{IoOp, SegmentError};
use crate::index_slot::IndexSlot;
use crate::names::FileKind;
use crate::walk::to_usize;

impl Segment {
    /// Returns the offset index for a lookup, rebuilding it if it is missing or corrupt.
    pub(crate) fn offset_hints(&self) -> Result<Guard<Option<Arc<OffsetHints>>>, SegmentError> {
        self.load_offset_index().or_else(no_hints_on_full_disk)
    }

    /// Returns the time index for a lookup, rebuilding it if it is missing or corrupt.
    pub(crate) fn time_hints(&self) -> Result<Guard<Option<Arc<TimeHints>>>, SegmentError> {
        self.load_time_index().or_else(no_hints_on_full_disk)
    }

    pub(super) fn load_offset_index(
        &self,
    ) -> Result<Guard<Option<Arc<OffsetHints>>>, SegmentError> {
        self.load_index(&self.offset_index, || self.open_offset_index())
    }

    pub(super) fn load_time_index(&self) -> Result<Guard<Option<Arc<TimeHints>>>, SegmentError> {
        self.load_index(&self.time_index, || self.open_time_index())
    }

    fn load_index<T: Send + Sync + 'static>(
        &self,
        slot: &Arc<IndexSlot<T>>,
        open: impl Fn() -> Result<T, SegmentError>,
    ) -> Result<Guard<Option<Arc<T>>>, SegmentError> {
        match slot.get(self.dir.pool(), &open) {
            Err(error) if error.is_lost_index() => {
                self.rebuild_lost_indexes()?;
                slot.get(self.dir.pool(), &open)
            }
            other => other,
        }
    }

    fn rebuild_lost_indexes(&self) -> Result<(), SegmentError> {
        // Block renames while checking that the log file exists.
        let held = self.log.hold();
        let log = self.path(FileKind::Log);
        if matches!(log.try_exists(), Ok(false)) {
            return Err(SegmentError::Gone { path: log });
        }
        drop(held);
        alluvium_platform::blocking::run(|| self.rebuild_indexes()).map(drop)
    }

    pub(super) fn open_offset_index(&self) -> Result<OffsetHints, SegmentError> {
        self.before_open()?;
        if let Some(built) = self.deferred_indexes.load_full() {
            let bytes = built.offset_index.clone();
            return Ok(OffsetHints::of(Hints::Foreign { base: self.base, bytes }));
        }
        let dir = self.dir.pin();
        let path = dir.join(self.name(FileKind::OffsetIndex).to_string());
        if let Some(permit) = self.dir.permit() {
            if !self.is_active() && is_small(&path) {
                let index = OffsetIndexFile::open_sealed(&path, self.base, permit);
                return index
                    .map(|index| OffsetHints::of(Hints::Sealed(index)))
                    .map_err(SegmentError::index);
            }
            let max_bytes = self.config().max_index_bytes;
            let opened = OffsetIndexFile::open(&path, self.base, max_bytes, permit);
            let index = self.or_create(opened, || {
                OffsetIndexFile::create_growing(&path, self.base, max_bytes, permit)
            });
            return index
                .map(|index| OffsetHints::of(Hints::Mapped(index)))
                .map_err(SegmentError::index);
        }
        let mut bytes = self.copy_index(&path, OffsetIndex::ENTRY_LEN)?;
        let kept = OffsetIndex::new(self.base, &bytes).without_padding().len();
        bytes.truncate(kept * OffsetIndex::ENTRY_LEN);
        Ok(OffsetHints::of(Hints::Foreign { base: self.base, bytes }))
    }

    fn open_time_index(&self) -> Result<TimeHints, SegmentError> {
        self.before_open()?;
        if let Some(built) = self.deferred_indexes.load_full() {
            return Ok(Hints::Foreign { base: self.base, bytes: built.time_index.clone() });
        }
        let dir = self.dir.pin();
        let path = dir.join(self.name(FileKind::TimeIndex).to_string());
        if let Some(permit) = self.dir.permit() {
            if !self.is_active() && is_small(&path) {
                let index = TimeIndexFile::open_sealed(&path, self.base, permit);
                return index.map(Hints::Sealed).map_err(SegmentError::index);
            }
            let max_bytes = self.config().max_index_bytes;
            let opened = TimeIndexFile::open(&path, self.base, max_bytes, permit);
            let index = self.or_create(opened, || {
                TimeIndexFile::create_growing(&path, self.base, max_bytes, permit)
            });
            let index = index.map_err(SegmentError::index)?;
            if self.is_active() {
                self.time_index_watch.opened(index.len());
            }
            return Ok(Hints::Mapped(index));
        }
        let mut bytes = self.copy_index(&path, TimeIndex::ENTRY_LEN)?;
        let kept = TimeIndex::new(self.base, &bytes).without_padding().len();
        bytes.truncate(kept * TimeIndex::ENTRY_LEN);
        Ok(Hints::Foreign { base: self.base, bytes })
    }

    /// Writes the final entry into index files that are empty and not open, without mapping them.
    /// Returns `false` if the caller must seal them through their mappings, which reports failures.
    pub(crate) fn seal_empty_indexes(&self, last: Option<TimeEntry>) -> bool {
        let gates = (self.offset_index.hold(), self.time_index.hold());
        let is_empty = |kind| self.path(kind).metadata().is_ok_and(|it| it.len() == 0);
        let write = |entry: TimeEntry| {
            let file = File::options().write(true).open(self.path(FileKind::TimeIndex)).ok()?;
            file.write_all_at(&entry.to_bytes(self.base).ok()?, 0).ok()
        };
        (gates.0.strong_count() == 0 && gates.1.strong_count() == 0)
            && (is_empty(FileKind::OffsetIndex) && is_empty(FileKind::TimeIndex))
            && last.is_none_or(|entry| entry.timestamp.get() >= 0 && write(entry).is_some())
    }

    /// Creates the index if it is missing and the segment is active.
    fn or_create<T>(
        &self,
        opened: Result<T, IndexError>,
        create: impl FnOnce() -> Result<T, IndexError>,
    ) -> Result<T, IndexError> {
        match opened {
            Err(IndexError::Io { source, .. })
                if self.is_active() && source.kind() == io::ErrorKind::NotFound =>
            {
                let created = create();
                self.index_created.store(true, Ordering::Release);
                self.dir.names_changed();
                created
            }
            other => other,
        }
    }

    /// Reads an index from a read-only directory. A missing file reads as empty.
    ///
    /// The allocation is bounded by the number of entries that the log file could need.
    fn copy_index(&self, path: &Path, entry_len: usize) -> Result<Vec<u8>, SegmentError> {
        let io = self.dir.io();
        let file = match io.open(path, false) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(SegmentError::file(IoOp::Open, path, error)),
        };
        let stat = file.metadata().map_err(|e| SegmentError::file(IoOp::Stat, path, e))?;
        let entries = to_usize(self.size_bytes()) / MIN_ENTRY_BYTES + 1;
        let len = usize::try_from(stat.len()).unwrap_or(usize::MAX).min(entries * entry_len);
        let mut bytes = vec![0; len];
        let count = io
            .read_full(&file, &|| path.into(), &mut bytes, 0)
            .map_err(|e| SegmentError::file(IoOp::Read, path, e))?;
        bytes.truncate(count);
        Ok(bytes)
    }
}

/// Lets a lookup scan the log if the active segment's empty index cannot be created.
fn no_hints_on_full_disk<T>(error: SegmentError) -> Result<Guard<Option<Arc<T>>>, SegmentError> {
    if Shortage::of(&error).is_some_and(Shortage::is_storage) {
        return Ok(Guard::from_inner(None));
    }
    Err(error)
}

/// Returns whether an index is small enough to read into memory instead of mapping it.
fn is_small(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.len() <= SMALL_INDEX_BYTES)
}

/// The largest sealed index that sparse-index reads into memory: one page.
const SMALL_INDEX_BYTES: u64 = 4096;

/// The size of the smallest log entry, a message with magic 0.
const MIN_ENTRY_BYTES: usize = 26;
