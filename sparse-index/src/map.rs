//! A memory-mapped file with one writer and lock-free readers.
//!
//! This module contains all of the crate's `unsafe` code. The README justifies each use.
//!
//! - A small file has a small mapping. One that outgrows it gets a second, of its maximum length.
//!   Neither is moved or unmapped, so readers need no lock or reference count.
//! - Every word is accessed atomically, so concurrent reads and writes are not data races.
//! - One atomic holds the valid length and a truncation generation. A reader retries if the
//!   generation changed during its lookup.
//! - Before the file shrinks, pages that a reader may still access are replaced with anonymous
//!   pages. This prevents `SIGBUS`.
//! - Before any other code shortens the file, [`Mappings`] detaches the map: readers switch to a
//!   copy, and anonymous pages replace the whole mapping.

use core::any::Any;
use core::ffi::c_void;
use core::fmt;
use core::slice;
use core::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use alluvium_platform::lock::KeptMark;
use memmap2::{Advice, MmapOptions, MmapRaw};
use rustix::mm::{MapFlags, ProtFlags, mmap, mmap_anonymous};
use rustix::param::page_size;
use zerocopy::IntoBytes;

use crate::index_file::{LockedFile, u64_of};
use crate::mapped_files::Mappings;
use crate::published::{Published, State};

/// Proof of exclusive access to a directory's index files, required to memory-map them.
///
/// Cloning is cheap. Every mapping holds a clone, which keeps the underlying lock alive. See
/// [`OffsetIndexFile`](crate::OffsetIndexFile) for an example.
#[derive(Clone)]
pub struct MapPermit {
    _lock: Arc<dyn Any + Send + Sync>,
}

impl MapPermit {
    /// Creates a permit that holds `lock` until every clone and mapping is dropped.
    ///
    /// Accessing a mapping raises `SIGBUS` if the file was truncated externally or the disk fails
    /// to read a page.
    ///
    /// # Safety
    ///
    /// Until an index opened with this permit is dropped or detached, its file must be shortened
    /// only by this process, through an index object or [`MappedFiles`](crate::MappedFiles).
    #[must_use]
    pub unsafe fn new<L: Any + Send + Sync>(lock: Arc<L>) -> Self {
        Self { _lock: lock }
    }
}

impl fmt::Debug for MapPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MapPermit").finish_non_exhaustive()
    }
}

/// The size of the first mapping of a file that may grow: enough to index 20 MiB of batches.
const SMALL_MAPPING_BYTES: usize = 64 << 10;

/// A shared, writable file mapping and its valid length.
pub(crate) struct Map {
    memory: Memory,
    /// Supersedes `memory`, which earlier readers may still use.
    full: OnceLock<Box<MmapRaw>>,
    /// Supersedes both mappings once the map is detached.
    copy: OnceLock<Box<[AtomicU64]>>,
    /// Whether the index accesses 8-byte words. Concurrent atomics must have the same width.
    is_wide: bool,
    /// The maximum file length. A multiple of the page size for a mapping.
    reserved_bytes: usize,
    /// The file length, at most `reserved_bytes`.
    file_bytes: AtomicUsize,
    /// The valid length and truncation generation.
    published: Published,
    /// The position from which anonymous pages replace the file's pages, or `usize::MAX`.
    anonymous_from: AtomicUsize,
    /// Held until the file is unmapped.
    mark: Mutex<Option<KeptMark>>,
    /// `None` for a read-only copy of the file. Must be dropped after the mappings.
    permit: Option<MapPermit>,
}

enum Memory {
    /// Unmaps its whole range when dropped, including the pages that `MAP_FIXED` has replaced.
    Mapped(MmapRaw),
    Heap(Box<[AtomicU64]>),
    /// Anonymous pages with a copy of the file, which no other writer can affect.
    Private(MmapRaw),
}

impl Map {
    /// Maps `file`, which may grow to `max_bytes`. The caller has read its length, `file_bytes`,
    /// while holding `mappings`.
    ///
    /// Maps nothing if both are 0, because `memmap2` would spend a mapping on the empty range.
    pub(crate) fn new(
        mappings: &mut Mappings,
        file: &File,
        (file_bytes, max_bytes): (usize, usize),
        entry_len: usize,
        permit: MapPermit,
    ) -> io::Result<Arc<Self>> {
        let reserved_bytes = round_up(file_bytes.max(max_bytes))?;
        let memory = match round_up(file_bytes.max(max_bytes.min(SMALL_MAPPING_BYTES)))? {
            0 => Memory::Heap(Box::default()),
            len => Memory::Mapped(MmapOptions::new().len(len).map_raw(file)?),
        };
        if let Memory::Mapped(pages) = &memory
            && max_bytes > 0
        {
            disable_readahead(pages, 0, pages.len());
        }
        Ok(mappings.register(Self {
            memory,
            is_wide: entry_len == size_of::<AtomicU64>(),
            reserved_bytes,
            file_bytes: AtomicUsize::new(file_bytes),
            permit: Some(permit),
            ..Self::in_memory(Vec::new(), 0)
        }))
    }

    /// Wraps the first `bytes` of a heap buffer as a read-only index.
    pub(crate) fn in_memory(words: Vec<u64>, bytes: usize) -> Self {
        let reserved_bytes = words.len().saturating_mul(size_of::<u64>());
        Self {
            memory: Memory::Heap(words.into_iter().map(AtomicU64::new).collect()),
            reserved_bytes,
            file_bytes: AtomicUsize::new(bytes.min(reserved_bytes)),
            published: Published::new(),
            full: OnceLock::new(),
            copy: OnceLock::new(),
            is_wide: false,
            anonymous_from: AtomicUsize::new(usize::MAX),
            mark: Mutex::new(None),
            permit: None,
        }
    }

    /// Reads a file of `file_bytes` into memory that has room for `max_bytes`. Holds the lock.
    pub(crate) fn private(
        file: LockedFile,
        file_bytes: usize,
        max_bytes: usize,
    ) -> io::Result<Self> {
        let reserved_bytes = round_up(file_bytes.max(max_bytes).max(1))?;
        let mut pages = MmapOptions::new().len(reserved_bytes).map_anon()?;
        file.file().read_exact_at(pages.get_mut(..file_bytes).unwrap_or_default(), 0)?;
        Ok(Self {
            memory: Memory::Private(pages.into()),
            reserved_bytes,
            file_bytes: AtomicUsize::new(file_bytes),
            permit: Some(MapPermit { _lock: Arc::new(file) }),
            ..Self::in_memory(Vec::new(), 0)
        })
    }

    /// Returns whether an entry must be both written to the file and stored in memory.
    pub(crate) const fn is_private(&self) -> bool {
        matches!(self.memory, Memory::Private(_))
    }

    /// Returns whether anonymous pages have replaced part of the file's mapping.
    pub(crate) fn has_anonymous_pages(&self) -> bool {
        !self.is_private() && self.anonymous_from.load(Ordering::Relaxed) != usize::MAX
    }

    /// Returns whether this is a read-only copy of the file.
    pub(crate) const fn is_in_memory(&self) -> bool {
        self.permit.is_none()
    }

    /// Returns whether readers use a copy, so that the map can no longer change its file.
    pub(crate) fn is_detached(&self) -> bool {
        self.copy.get().is_some()
    }

    /// Copies the valid bytes, up to `readable_bytes`, and gives up the file's pages.
    ///
    /// After an error, only a lookup that is already running can still access the file.
    pub(crate) fn detach(&self, _locked: &Mappings, readable_bytes: usize) -> io::Result<()> {
        if self.is_in_memory() || self.is_private() {
            return Ok(());
        }
        // Set first, so that a reader of an anonymous page finds its view changed.
        self.copy.get_or_init(|| self.copy_of(self.view().valid_bytes().min(readable_bytes)));
        self.map_anonymous_from(0).map(|()| self.set_mark(None))
    }

    pub(crate) fn set_mark(&self, mark: Option<KeptMark>) {
        *self.mark.lock().unwrap_or_else(PoisonError::into_inner) = mark;
    }

    fn copy_of(&self, bytes: usize) -> Box<[AtomicU64]> {
        if self.is_wide {
            return self
                .words64(bytes)
                .iter()
                .map(|it| it.load(Ordering::Relaxed).into())
                .collect();
        }
        let join = |pair: &[AtomicU32]| {
            let half = |at| pair.get(at).map_or(0, |it: &AtomicU32| it.load(Ordering::Relaxed));
            let mut word = 0_u64;
            word.as_mut_bytes().copy_from_slice([half(0), half(1)].as_bytes());
            AtomicU64::new(word)
        };
        self.words32(bytes).chunks(2).map(join).collect()
    }

    /// Makes the first `valid_bytes` visible to readers. The caller must have stored them.
    pub(crate) fn publish(&self, valid_bytes: u32) {
        self.published.publish(self.clamp(valid_bytes));
    }

    /// Reduces the valid length and increments the generation, so that concurrent readers retry.
    pub(crate) fn truncate(&self, valid_bytes: u32) {
        self.published.truncate(self.clamp(valid_bytes));
    }

    /// Sets the file length to `new_bytes` or the valid length, whichever is greater. Fails if that
    /// exceeds the maximum length, or if the map is detached.
    pub(crate) fn resize(
        &self,
        mappings: &Mappings,
        file: &File,
        new_bytes: usize,
    ) -> io::Result<()> {
        let set_len = |len| mappings.set_len(file, u64_of(len), Some(self));
        self.resize_by(mappings, file, new_bytes, set_len)
    }

    /// Like [`resize`](Self::resize), but calls `change` to give the file its new length.
    pub(crate) fn resize_by(
        &self,
        mappings: &Mappings,
        file: &File,
        new_bytes: usize,
        change: impl FnOnce(usize) -> io::Result<()>,
    ) -> io::Result<()> {
        if new_bytes > self.reserved_bytes || self.is_in_memory() || self.is_detached() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let state = self.published.latest();
        let new_bytes = new_bytes.max(usize::try_from(state.valid_bytes).unwrap_or(usize::MAX));
        let old_bytes = self.file_bytes();
        let set_len = |len| mappings.set_len(file, u64_of(len), Some(self));
        let map_fully = || MmapOptions::new().len(self.reserved_bytes).map_raw(file);
        let full = (new_bytes > self.current().1).then(map_fully).transpose()?;
        // Only after a truncation can a reader's view extend past the valid length.
        let is_exposed = new_bytes < old_bytes && state.generation > 0;
        let shielded = if is_exposed { self.map_anonymous_from(new_bytes) } else { Ok(()) };
        // Grow the file before remapping its pages, or those readers could fault.
        if let Err(error) = shielded
            .and_then(|()| change(new_bytes))
            .and_then(|()| self.restore_file_pages(new_bytes, file))
        {
            // Restore the length, or the next operation would report an external change.
            let _second_error =
                set_len(old_bytes).and_then(|()| self.restore_file_pages(old_bytes, file));
            return Err(error);
        }
        // The file now covers the view of every reader, so they may switch mappings.
        if let Some(pages) = full {
            disable_readahead(&pages, 0, pages.len());
            self.full.get_or_init(|| Box::new(pages));
            self.anonymous_from.store(usize::MAX, Ordering::Relaxed);
        }
        self.file_bytes.store(new_bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Returns a view of the currently valid bytes.
    pub(crate) fn view(&self) -> View<'_> {
        View { map: self, state: self.published.seen(), is_detached: self.is_detached() }
    }

    /// Returns the `N` words at byte `at` for writing, or `None` past the end of the file.
    pub(crate) fn slot32<const N: usize>(&self, at: usize) -> Option<&[AtomicU32; N]> {
        let (_, words) = self.words32(self.file_bytes()).split_at_checked(words_in(at, WORD32))?;
        words.first_chunk()
    }

    /// Returns the word at byte `at` for writing, or `None` past the end of the file.
    pub(crate) fn slot64(&self, at: usize) -> Option<&AtomicU64> {
        self.words64(self.file_bytes()).get(words_in(at, WORD64))
    }

    /// Makes `len` bytes at `at` writable, and returns `false` if a store would raise `SIGBUS`.
    pub(crate) fn prefault(&self, at: usize, len: usize) -> bool {
        #[cfg(target_os = "linux")]
        if let Some(pages) = self.mappings().last() {
            // Linux before 5.14 lacks the call.
            let failure = pages.advise_range(Advice::PopulateWrite, at, len).err();
            return failure.is_none_or(|error| error.kind() == io::ErrorKind::InvalidInput);
        }
        let _ = (self, at, len);
        false
    }

    /// Returns the last known file length.
    pub(crate) fn file_bytes(&self) -> usize {
        self.file_bytes.load(Ordering::Relaxed)
    }

    /// Returns the maximum file length.
    pub(crate) const fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    fn clamp(&self, valid_bytes: u32) -> u32 {
        u32::try_from(self.file_bytes()).map_or(valid_bytes, |max| valid_bytes.min(max))
    }

    /// Returns the first `bytes` as 8-byte words.
    fn words64(&self, bytes: usize) -> &[AtomicU64] {
        let (start, len) = self.current();
        let count = words_in(bytes.min(len), WORD64);
        // SAFETY: the memory is page-aligned or a slice of `AtomicU64`, and its `len` bytes are
        // freed only with `self`. The file has had a length of at least `bytes`. Before it shrinks,
        // `resize` or `detach` replaces the pages that it loses: `new` registers every mapping with
        // `Mappings`, and `MapPermit::new` excludes all other truncations. Rust code accesses these
        // addresses only through atomics of one width, for which every bit pattern is valid.
        unsafe { slice::from_raw_parts(start.cast(), count) }
    }

    /// Returns the first `bytes` as 4-byte words.
    fn words32(&self, bytes: usize) -> &[AtomicU32] {
        let (start, len) = self.current();
        let count = words_in(bytes.min(len), WORD32);
        // SAFETY: as in `words64`, with words of half the width.
        unsafe { slice::from_raw_parts(start.cast(), count) }
    }

    /// Replaces the file pages that start at or after `byte` with anonymous zero pages, so that a
    /// concurrent reader cannot fault when the file shrinks.
    fn map_anonymous_from(&self, byte: usize) -> io::Result<()> {
        let from = round_up(byte)?;
        // Recorded first, so that the caller can restore the pages after a partial failure.
        self.anonymous_from.fetch_min(from, Ordering::Relaxed);
        for pages in self.mappings().filter(|pages| from < pages.len()) {
            let (at, len) = (address(pages, from), pages.len().saturating_sub(from));
            let flags = MapFlags::PRIVATE | MapFlags::FIXED | MapFlags::NORESERVE;
            // SAFETY: `from..from + len` is a page-aligned range inside this mapping. `MAP_FIXED`
            // replaces it atomically, so a concurrent access sees the old or the new page. All
            // references into it are to atomics, whose values may change at any time.
            unsafe { mmap_anonymous(at, len, READ_WRITE, flags)? };
        }
        Ok(())
    }

    /// Restores the file's pages that start below `byte`. The later ones stay anonymous.
    fn restore_file_pages(&self, byte: usize, file: &File) -> io::Result<()> {
        let (from, end) = (self.anonymous_from.load(Ordering::Relaxed), round_up(byte)?);
        for pages in self.mappings().filter(|pages| from < end.min(pages.len())) {
            let (at, len) = (address(pages, from), end.min(pages.len()).saturating_sub(from));
            let offset = u64::try_from(from).unwrap_or(u64::MAX);
            // SAFETY: as in `map_anonymous_from`. The file has these pages, because `resize` has
            // set its length to `byte` and still holds `Mappings`.
            unsafe { mmap(at, len, READ_WRITE, MapFlags::SHARED | MapFlags::FIXED, file, offset)? };
            disable_readahead(pages, from, len);
        }
        self.anonymous_from.fetch_max(end, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the address and size of the memory that a new reader uses.
    #[inline]
    fn current(&self) -> (*mut c_void, usize) {
        match (self.copy.get(), self.full.get().map(|pages| &**pages), &self.memory) {
            (None, Some(pages), _)
            | (None, None, Memory::Mapped(pages) | Memory::Private(pages)) => {
                (address(pages, 0), pages.len())
            }
            (Some(words), ..) | (None, None, Memory::Heap(words)) => {
                (words.as_ptr().cast_mut().cast(), size_of_val(&**words))
            }
        }
    }

    /// Returns the mappings that a reader may use, smallest first.
    fn mappings(&self) -> impl Iterator<Item = &MmapRaw> {
        let first = if let Memory::Mapped(pages) = &self.memory { Some(pages) } else { None };
        first.into_iter().chain(self.full.get().map(|pages| &**pages))
    }
}

/// Returns the address of byte `at`.
#[inline]
fn address(pages: &MmapRaw, at: usize) -> *mut c_void {
    pages.as_mut_ptr().wrapping_add(at).cast()
}

/// Disables readahead for an active index. Otherwise the first store to a preallocated one spends
/// milliseconds filling the page cache with megabytes of zeros, which trimming later discards.
fn disable_readahead(pages: &MmapRaw, from: usize, len: usize) {
    // A failure affects only performance.
    pages.advise_range(Advice::Random, from, len).unwrap_or_default();
}

impl fmt::Debug for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Map")
            .field("reserved_bytes", &self.reserved_bytes)
            .field("file_bytes", &self.file_bytes)
            .field("valid_bytes", &self.view().valid_bytes())
            .finish_non_exhaustive()
    }
}

/// The bytes of a [`Map`] that were valid when the view was created.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    map: &'a Map,
    state: State,
    is_detached: bool,
}

impl<'a> View<'a> {
    pub(crate) fn valid_bytes(&self) -> usize {
        usize::try_from(self.state.valid_bytes).unwrap_or(usize::MAX)
    }

    /// Returns the valid bytes as big-endian words.
    pub(crate) fn words64(&self) -> &'a [AtomicU64] {
        self.map.words64(self.valid_bytes())
    }

    /// Returns the valid bytes as big-endian words.
    pub(crate) fn words32(&self) -> &'a [AtomicU32] {
        self.map.words32(self.valid_bytes())
    }

    /// Returns the truncation generation of this view.
    pub(crate) const fn generation(&self) -> u32 {
        self.state.generation
    }

    /// Returns whether the map was neither truncated nor detached, so the reads are consistent.
    pub(crate) fn is_unchanged(&self) -> bool {
        self.map.published.is_unchanged(self.state) && self.map.is_detached() == self.is_detached
    }
}

const READ_WRITE: ProtFlags = ProtFlags::READ.union(ProtFlags::WRITE);

/// Returns the number of complete words of `1 << shift` bytes in `bytes`.
const fn words_in(bytes: usize, shift: u32) -> usize {
    bytes >> shift
}

const WORD32: u32 = size_of::<AtomicU32>().trailing_zeros();

const WORD64: u32 = size_of::<AtomicU64>().trailing_zeros();

/// Rounds `bytes` up to a multiple of the page size.
fn round_up(bytes: usize) -> io::Result<usize> {
    bytes.checked_next_multiple_of(page_size()).ok_or_else(|| io::ErrorKind::InvalidInput.into())
}
