//! Creates and opens an index file: mapped, as a sealed copy, or under its own lock.
//!
//! Each constructor publishes every slot that may hold an entry. The caller then hides the padding.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::{Arc, Mutex};

use alluvium_platform::cache::page_bytes;
use alluvium_platform::file::{MappedWrites, allocate, end_of_data};
use alluvium_platform::lock::KeptMark;
use alluvium_platform::reclaim::retry_at;
use alluvium_platform::sync::sync_all;
use zerocopy::IntoBytes;

use super::locked::{LockedFile, lock_for_mapping};
use super::{
    Growth, IndexFile, MAX_FILE_BYTES, Writer, checked_len, metadata_of, open_existing,
    open_to_read, u64_of, usize_of, whole_entries,
};
use crate::claim::{check_unclaimed, is_of_segment};
use crate::map::{Map, MapPermit};
use crate::mapped_files::Inode;
use crate::{IndexError, MappedFiles, Refusal, ownership};

impl IndexFile {
    /// Creates an empty file that can grow to `max_bytes`, rounded down to whole entries.
    pub(crate) fn create(
        path: &Path,
        entry_len: usize,
        max_bytes: u32,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        let len = initial_capacity(path, entry_len, max_bytes)?;
        let file = ownership::create_new(path)
            .map_err(|source| IndexError::io("create", path, 0, source))?;
        let created = Self::mapped(path, &file, entry_len, len, permit)?;
        created.store_capacity(len);
        Ok(created)
    }

    /// Opens the file at its current length, which can later grow to `max_bytes`.
    pub(crate) fn open(
        path: &Path,
        entry_len: usize,
        max_bytes: u32,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        let file = open_existing(path)?;
        Self::mapped(path, &file, entry_len, whole_entries(max_bytes, entry_len), permit)
    }

    /// Opens a sealed segment's index, reading it into memory if it is small.
    pub(crate) fn open_sealed(
        path: &Path,
        entry_len: usize,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        let file = open_to_read(path).map_err(|source| IndexError::io("open", path, 0, source))?;
        let metadata = metadata_of(path, &file)?;
        // A small index is read into memory, because a mapping would use a full page anyway.
        if metadata.len() > page_bytes() {
            return Self::open(path, entry_len, 0, permit);
        }
        let len = usize_of(metadata.len());
        let mut words = vec![0_u64; len.div_ceil(size_of::<u64>())];
        if let Some(bytes) = words.as_mut_bytes().get_mut(..len) {
            file.read_exact_at(bytes, 0)
                .map_err(|source| IndexError::io("read", path, 0, source))?;
        }
        let map = Arc::new(Map::in_memory(words, len));
        Ok(Self::new(path, MappedFiles::inode(&metadata), map, entry_len, len))
    }

    /// Opens or durably creates the file without mapping it, with room for `max_bytes`.
    pub(crate) fn open_locked(
        path: &Path,
        entry_len: usize,
        max_bytes: u32,
    ) -> Result<Self, IndexError> {
        let capacity = initial_capacity(path, entry_len, max_bytes)?;
        let failed = |action| move |source| IndexError::io(action, path, 0, source);
        check_unclaimed(path)?;
        let file = LockedFile::new(path, ownership::open_or_create(path).map_err(failed("open"))?)?;
        let len = checked_len(path, file.file(), entry_len)?;
        let inode = MappedFiles::inode(&metadata_of(path, file.file())?);
        let absolute = path.canonicalize().map_err(failed("open"))?;
        if let Some(dir) = absolute.parent().filter(|_| len == 0) {
            File::open(dir).and_then(|dir| sync_all(&dir)).map_err(failed("create"))?;
        }
        let map = Map::private(file, usize_of(len), usize_of(capacity)).map_err(failed("read"))?;
        let opened = Self::new(&absolute, inode, Arc::new(map), entry_len, usize_of(len));
        opened.store_capacity(capacity.max(len));
        Ok(opened)
    }

    fn mapped(
        path: &Path,
        file: &File,
        entry_len: usize,
        max_len: u64,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        let metadata = metadata_of(path, file)?;
        let inode = MappedFiles::inode(&metadata);
        let mut mappings = inode.lock();
        lock_for_mapping(path, file)?;
        let len = checked_len(path, file, entry_len)?;
        let lengths = (usize_of(len), usize_of(max_len));
        let map = Map::new(&mut mappings, file, lengths, entry_len, permit.clone())
            .map_err(|source| IndexError::io("map", path, 0, source))?;
        if !is_of_segment(path) {
            map.set_mark(KeptMark::new(file));
        }
        // On a full tmpfs, reading a hole through the mapping raises `SIGBUS`. A hole at the end is
        // padding and stays unread. A corrupt file can have others, which get their blocks now.
        let is_sparse = metadata.blocks().saturating_mul(STAT_BLOCK_BYTES) < len;
        let data_bytes = if is_sparse { end_of_data(file, 0..len) } else { len };
        let writes = MappedWrites::of(file);
        if is_sparse && data_bytes > 0 && writes == MappedWrites::InPlace {
            retry_at(path, || allocate(file, 0, data_bytes))
                .map_err(|it| IndexError::io("extend", path, 0, it))?;
        }
        let opened = Self::new(path, Arc::clone(&inode), map, entry_len, usize_of(data_bytes));
        Ok(Self { writes, growth: Growth::of(file, writes), ..opened })
    }

    fn new(
        path: &Path,
        inode: Arc<Inode>,
        map: Arc<Map>,
        entry_len: usize,
        data_bytes: usize,
    ) -> Self {
        let file = Self {
            capacity_bytes: u32::try_from(map.file_bytes()).unwrap_or(u32::MAX).into(),
            map,
            inode,
            entry_len: u8::try_from(entry_len).unwrap_or(u8::MAX),
            writes: MappedWrites::CopyOnWrite,
            growth: Growth::Pages,
            has_stale_entries: false.into(),
            writer: Mutex::new(Writer { path: path.into(), reserved: 0..0 }),
        };
        file.publish(file.entries_in(data_bytes));
        file
    }
}

/// Returns the capacity for `max_bytes`, unless that holds no entry.
fn initial_capacity(path: &Path, entry_len: usize, max_bytes: u32) -> Result<u64, IndexError> {
    let (bytes, min, max) = (u64::from(max_bytes), u64_of(entry_len), MAX_FILE_BYTES);
    let refusal = || IndexError::refused(path, Refusal::Length { bytes, min, max });
    Some(whole_entries(max_bytes, entry_len)).filter(|len| *len > 0).ok_or_else(refusal)
}

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;
