//! A memory-mapped file of fixed-size entries, used by the offset and time indexes.

mod growth;
mod locked;
mod open;
mod padding;

use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use alluvium_platform::blocking;
use alluvium_platform::cache::page_bytes;
use alluvium_platform::file::{
    MappedWrites, OpenMode, allocate, open_without_atime, write_back_mappings,
};
use alluvium_platform::reclaim::retry_at;
use alluvium_platform::sync::sync_all;
use alluvium_record_format::{CorruptKind, Position};
use rustix::fs::OFlags;
use zerocopy::IntoBytes;

use self::growth::Growth;
pub(crate) use self::locked::LockedFile;
use crate::map::{Map, View};
use crate::mapped_files::Inode;
use crate::{IndexError, Refusal};

/// A mapped index file. A mutex serializes writers; readers take no lock.
///
/// Holds no file descriptor. An operation that needs one reopens the path and checks that the inode
/// and length are unchanged.
#[derive(Debug)]
pub(crate) struct IndexFile {
    map: Arc<Map>,
    inode: Arc<Inode>,
    /// The length to which appends may grow the file.
    capacity_bytes: AtomicU32,
    entry_len: u8,
    writes: MappedWrites,
    growth: Growth,
    /// Whether truncated entries are still in the file.
    has_stale_entries: AtomicBool,
    writer: Mutex<Writer>,
}

/// State guarded by the writer lock.
#[derive(Debug)]
pub(crate) struct Writer {
    path: PathBuf,
    /// The byte range known to have disk blocks allocated.
    reserved: Range<u64>,
}

impl IndexFile {
    /// Returns a view of the published entries.
    pub(crate) fn view(&self) -> View<'_> {
        self.map.view()
    }

    /// Returns the number of published entries.
    pub(crate) fn len(&self) -> usize {
        self.entries_in(self.map.view().valid_bytes())
    }

    /// Returns the number of entries that the index can take.
    pub(crate) fn capacity(&self) -> usize {
        self.entries_in(self.capacity_bytes())
    }

    /// Returns the number of entries that fit in the maximum length.
    pub(crate) fn max_capacity(&self) -> usize {
        self.entries_in(self.map.reserved_bytes())
    }

    /// Returns the file length in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        u64_of(self.map.file_bytes())
    }

    /// Makes the first `entries` entries visible to readers.
    pub(crate) fn publish(&self, entries: usize) {
        let bytes = entries.saturating_mul(self.entry_len.into());
        self.map.publish(u32::try_from(bytes).unwrap_or(u32::MAX));
    }

    /// Acquires the writer lock.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires the writer lock for a modification. Fails for an in-memory or detached index.
    pub(crate) fn writer(&self) -> Result<MutexGuard<'_, Writer>, IndexError> {
        let writer = self.lock();
        if self.map.is_detached() {
            return Err(writer.refused(Refusal::Outdated));
        }
        if self.map.is_in_memory() { Err(writer.refused(Refusal::Sealed)) } else { Ok(writer) }
    }

    /// Moves the entries of a mapped index into memory.
    pub(crate) fn detach(&self) -> Result<(), IndexError> {
        let writer = self.lock();
        // Another program can have shortened the file.
        let found = writer.path.metadata().ok().filter(|it| self.inode.is(it));
        let readable_bytes = found.map_or(usize::MAX, |it| usize_of(it.len()));
        let detached = self.map.detach(&self.inode.lock(), readable_bytes);
        detached.map_err(|source| writer.io("map", 0, source))
    }

    /// Updates the path after a rename.
    pub(crate) fn set_path(&self, path: PathBuf) {
        self.lock().path = path;
    }

    /// Allocates disk blocks for the next entry and returns its position, or `None` if the index is
    /// full.
    ///
    /// Call this before accessing the mapping: allocation also detects external truncation.
    pub(crate) fn reserve_slot(&self, writer: &mut Writer) -> Result<Option<usize>, IndexError> {
        let at = self.map.view().valid_bytes();
        let end = at.saturating_add(self.entry_len.into());
        if end > self.capacity_bytes() {
            return Ok(None);
        }
        self.reserve_range(writer, at, end)?;
        Ok(Some(at))
    }

    /// Allocates disk blocks for `entries` more entries, up to the capacity.
    pub(crate) fn reserve_slots(
        &self,
        writer: &mut Writer,
        entries: usize,
    ) -> Result<(), IndexError> {
        let at = self.map.view().valid_bytes();
        let end = at.saturating_add(entries.saturating_mul(self.entry_len.into()));
        self.reserve_range(writer, at, end.min(self.capacity_bytes()))
    }

    fn reserve_range(&self, writer: &mut Writer, at: usize, end: usize) -> Result<(), IndexError> {
        let (at, end) = (u64_of(at), u64_of(end));
        if self.growth != Growth::Entries
            && at < end
            && (writer.reserved.start > at || writer.reserved.end < end)
        {
            blocking::run(|| self.reserve_blocks(writer, at, end))?;
        }
        Ok(())
    }

    /// Stores an 8-byte entry in a reserved slot and publishes it.
    pub(crate) fn push64(&self, writer: &Writer, at: usize, word: u64) -> Result<(), IndexError> {
        if let Some(slot) =
            self.write_or_slot(writer, at, &word.to_be_bytes(), self.map.slot64(at))?
        {
            slot.store(word.to_be(), Ordering::Relaxed);
        }
        self.publish_entry_at(at);
        Ok(())
    }

    /// Stores a 12-byte entry in a reserved slot and publishes it.
    pub(crate) fn push32(
        &self,
        writer: &Writer,
        at: usize,
        words: [u32; 3],
    ) -> Result<(), IndexError> {
        let words = words.map(u32::to_be);
        if let Some(slot) =
            self.write_or_slot(writer, at, words.as_bytes(), self.map.slot32::<3>(at))?
        {
            slot.iter().zip(words).for_each(|(it, word)| it.store(word, Ordering::Relaxed));
        }
        self.publish_entry_at(at);
        Ok(())
    }

    /// Returns whether a store to a reserved slot is safe from a full disk.
    fn can_store(&self, at: usize) -> bool {
        match self.writes {
            MappedWrites::InPlace => true,
            MappedWrites::Prefaulted => self.map.prefault(at, self.entry_len.into()),
            _ => false,
        }
    }

    /// Writes an entry to the file unless a store suffices. Returns `slot` if it needs a store.
    #[inline]
    fn write_or_slot<S>(
        &self,
        writer: &Writer,
        at: usize,
        entry: &[u8],
        slot: Option<S>,
    ) -> Result<Option<S>, IndexError> {
        if slot.is_some() && self.can_store(at) {
            return Ok(slot);
        }
        let end = at.saturating_add(entry.len());
        let write = |file: &File| file.write_all_at(entry, u64_of(at));
        let written = if end > self.map.file_bytes() {
            let file = self.reopen_to_resize(writer)?;
            let extend = || self.map.resize_by(&self.inode.lock(), &file, end, |_| write(&file));
            retry_at(&writer.path, extend)
        } else {
            let file = self.reopen(writer)?;
            retry_at(&writer.path, || write(&file))
        };
        written.map_err(|source| writer.io("write", u64_of(at), source))?;
        Ok(slot.filter(|_| self.map.is_private()))
    }

    fn publish_entry_at(&self, at: usize) {
        self.map
            .publish(u32::try_from(at.saturating_add(self.entry_len.into())).unwrap_or(u32::MAX));
    }

    /// Sets the file length to `bytes`, rounded down to whole entries, and returns whether it
    /// changed. Fails if entries would be lost.
    pub(crate) fn resize(&self, writer: &mut Writer, bytes: u32) -> Result<bool, IndexError> {
        let len = self.checked_capacity(writer, bytes)?;
        self.set_len(writer, len).inspect(|_| self.store_capacity(len))
    }

    /// Like [`resize`](Self::resize), but leaves the growth of the file to the appends.
    pub(crate) fn set_capacity(&self, writer: &mut Writer, bytes: u32) -> Result<(), IndexError> {
        let len = self.checked_capacity(writer, bytes)?;
        self.set_len(writer, self.whole(len.min(self.file_bytes())))?;
        self.store_capacity(len);
        Ok(())
    }

    fn checked_capacity(&self, writer: &Writer, bytes: u32) -> Result<u64, IndexError> {
        let min = u64_of(self.map.view().valid_bytes());
        let max = u64_of(self.map.reserved_bytes());
        let len = whole_entries(bytes, self.entry_len.into());
        if len < min || len > max {
            return Err(writer.refused(Refusal::Length { bytes: len, min, max }));
        }
        Ok(len)
    }

    fn set_len(&self, writer: &mut Writer, len: u64) -> Result<bool, IndexError> {
        if len == self.file_bytes() {
            return Ok(false);
        }
        let file = self.reopen_to_resize(writer)?;
        self.resize_map(&file, usize_of(len)).map_err(|source| writer.io("resize", len, source))?;
        writer.reserved.end = writer.reserved.end.min(len);
        Ok(true)
    }

    fn resize_map(&self, file: &File, bytes: usize) -> io::Result<()> {
        self.map.resize(&self.inode.lock(), file, bytes)
    }

    /// Truncates the file after its last entry.
    pub(crate) fn trim(&self, writer: &mut Writer) -> Result<bool, IndexError> {
        let valid_bytes = self.map.view().valid_bytes();
        self.resize(writer, u32::try_from(valid_bytes).unwrap_or(u32::MAX))
    }

    /// Syncs the entries and file length without holding the writer lock during `fsync`.
    pub(crate) fn flush(&self) -> Result<(), IndexError> {
        let mut writer = self.lock();
        self.settle_padding(&mut writer)?;
        let (file, path) = (self.reopen(&writer)?, writer.path.clone());
        drop(writer);
        write_back_mappings(&file)
            .and_then(|()| sync_all(&file))
            .map_err(|source| IndexError::io("flush", &path, 0, source))
    }

    /// Checks that the file has not been replaced or resized externally.
    pub(crate) fn check_backing(&self, writer: &Writer) -> Result<(), IndexError> {
        self.reopen(writer).map(drop)
    }

    /// Extends the file and allocates blocks for at least `from..until`. The step grows with the
    /// index.
    fn reserve_blocks(&self, writer: &mut Writer, from: u64, until: u64) -> Result<(), IndexError> {
        // A store through the mapping needs blocks for its whole page.
        let step = from.min(MAX_RESERVED_BYTES).max(page_bytes());
        let unit = self.growth.unit(self.entry_len);
        let end = from.saturating_add(step).max(until).next_multiple_of(unit);
        let end = self.whole(end.min(u64_of(self.capacity_bytes())));
        let (file, old) = (self.reopen_to_resize(writer)?, self.map.file_bytes());
        let resize = |len| if usize_of(end) > old { self.resize_map(&file, len) } else { Ok(()) };
        resize(usize_of(end)).map_err(|source| writer.io("extend", from, source))?;
        let reserved = retry_at(&writer.path, || reserve(&file, from, end.saturating_sub(from)));
        if let Err(source) = reserved {
            // On a full tmpfs, even reading a hole through a mapping raises `SIGBUS`.
            let _second_error = resize(old);
            return Err(writer.io("extend", from, source));
        }
        writer.reserved = from..end;
        Ok(())
    }

    fn reopen(&self, writer: &Writer) -> Result<File, IndexError> {
        let file = open_existing(&writer.path)?;
        let metadata = file.metadata().map_err(|source| writer.io("open", 0, source))?;
        let path = || writer.path.clone();
        if !self.inode.is(&metadata) {
            return Err(IndexError::Replaced { path: path() });
        }
        let (expected, found) = (self.file_bytes(), metadata.len());
        if found != expected {
            return Err(IndexError::Changed { path: path(), expected, found });
        }
        Ok(file)
    }

    fn entries_in(&self, bytes: usize) -> usize {
        bytes.checked_div(self.entry_len.into()).unwrap_or(0)
    }

    /// Rounds `bytes` down to whole entries. Kafka takes any other length for corruption.
    fn whole(&self, bytes: u64) -> u64 {
        whole_entries(u32::try_from(bytes).unwrap_or(u32::MAX), self.entry_len.into())
    }

    fn capacity_bytes(&self) -> usize {
        usize_of(self.capacity_bytes.load(Ordering::Relaxed).into())
    }

    fn store_capacity(&self, bytes: u64) {
        self.capacity_bytes.store(u32::try_from(bytes).unwrap_or(u32::MAX), Ordering::Relaxed);
    }
}

impl Writer {
    pub(crate) fn refused(&self, refusal: Refusal) -> IndexError {
        IndexError::refused(&self.path, refusal)
    }

    fn io(&self, action: &'static str, at: u64, source: io::Error) -> IndexError {
        IndexError::io(action, &self.path, at, source)
    }
}

/// Rounds `max_bytes` down to a multiple of `entry_len`.
pub(crate) fn whole_entries(max_bytes: u32, entry_len: usize) -> u64 {
    let (max_bytes, entry_len) = (u64::from(max_bytes).min(MAX_FILE_BYTES), u64_of(entry_len));
    max_bytes.saturating_sub(max_bytes.checked_rem(entry_len).unwrap_or(0))
}

/// Allocates disk blocks for `from..from + len` without changing the file length.
fn reserve(file: &File, from: u64, len: u64) -> io::Result<()> {
    if len == 0 || allocate(file, from, len)? {
        return Ok(());
    }
    // Without `fallocate`, allocate by writing zeros. The range holds no valid entry.
    file.write_all_at(&vec![0; usize_of(len)], from)
}

fn open_existing(path: &Path) -> Result<File, IndexError> {
    open_without_atime(path, OpenMode::ReadWrite, 0)
        .map_err(|source| IndexError::io("open", path, 0, source))
}

/// Opens a file read-only, without blocking if it is a FIFO.
pub(crate) fn open_to_read(path: &Path) -> io::Result<File> {
    open_without_atime(path, OpenMode::Read, OFlags::NONBLOCK.bits().cast_signed())
}

fn metadata_of(path: &Path, file: &File) -> Result<Metadata, IndexError> {
    file.metadata().map_err(|source| IndexError::io("open", path, 0, source))
}

/// Returns the file length, or an error if it exceeds the maximum index size.
pub(crate) fn checked_len(path: &Path, file: &File, entry_len: usize) -> Result<u64, IndexError> {
    let len = metadata_of(path, file)?.len();
    if len > MAX_FILE_BYTES {
        let at = Position::new(u32::try_from(MAX_FILE_BYTES).unwrap_or(u32::MAX));
        let kind = CorruptKind::index_length(len, entry_len);
        return Err(IndexError::corrupt(path, kind.at(at)));
    }
    Ok(len)
}

pub(crate) fn u64_of(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

pub(crate) fn usize_of(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The maximum index size. Kafka holds the length in a signed 32-bit integer.
const MAX_FILE_BYTES: u64 = 0x7fff_ffff;

/// The maximum preallocation step.
const MAX_RESERVED_BYTES: u64 = 64 << 10;
