//! The file-backed offset index. Format: `docs/format/offset-index.md`.

use core::sync::atomic::{AtomicU64, Ordering};
use std::ops::Range;
use std::path::Path;

use alluvium_platform::blocking;
use alluvium_platform::cache::is_memory_resident;
use alluvium_platform::seccomp::OptionalCall;
use alluvium_record_format::{Offset, Position};

use crate::block_keys::{BlockKeys, count_in_block};
use crate::builder::check_offset;
use crate::entry::OFFSET_ENTRY_LEN;
use crate::index_file::IndexFile;
use crate::map::View;
use crate::offset_index::signed;
use crate::shared_methods::shared_methods;
use crate::{IndexError, MapPermit, OffsetEntry, OffsetNeighbours, Refusal};

/// A segment's memory-mapped `.index` file: a sparse map from offsets to `.log` positions.
///
/// Lookups take no lock, make no system call and run concurrently with writes. An internal mutex
/// serializes writers. Under a [`blocking`] handler, a lookup checks that its pages are cached.
///
/// Entries are hints: the file has no checksum, and a crash can corrupt it. Check the batch header
/// at [`OffsetEntry::position`]. If it does not match, [`truncate`](Self::truncate) the index and
/// rebuild it from the log.
///
/// The index normally holds no file descriptor and reopens its path when necessary. Call
/// [`set_path`](Self::set_path) after a rename.
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
///
/// use alluvium_record_format::{Offset, Position};
/// use alluvium_sparse_index::{MapPermit, OffsetEntry, OffsetIndexFile};
///
/// let dir = tempfile::tempdir()?;
/// // SAFETY: only this index accesses the temporary directory.
/// let permit = unsafe { MapPermit::new(Arc::new(())) };
/// let path = dir.path().join("00000000000000000100.index");
/// let index = OffsetIndexFile::create_growing(&path, Offset::new(100), 10 << 20, &permit)?;
///
/// index.append(OffsetEntry::new(Offset::new(110), Position::new(4096)))?;
/// assert_eq!(index.lookup(Offset::new(124)).position, Position::new(4096));
///
/// index.truncate_to(Offset::new(110))?;
/// assert_eq!(index.lookup(Offset::new(124)).position, Position::new(0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[doc(alias = "OffsetIndex")]
pub struct OffsetIndexFile {
    base: Offset,
    file: IndexFile,
    block_keys: BlockKeys,
}

impl OffsetIndexFile {
    /// Opens or creates an index with room for `max_bytes`. Needs no [`MapPermit`].
    ///
    /// The index locks its file, which takes one descriptor, and keeps the entries in memory
    /// instead of mapping it. Lookups are as fast, and each append writes to the file.
    ///
    /// # Errors
    ///
    /// Fails with [`Refusal::Locked`] if the index is already open, and with [`Refusal::Length`] if
    /// `max_bytes` is smaller than one entry. Otherwise fails like [`open`](Self::open).
    pub fn open_or_create(
        path: impl AsRef<Path>,
        base: Offset,
        max_bytes: u32,
    ) -> Result<Self, IndexError> {
        Ok(Self::opened(base, IndexFile::open_locked(path.as_ref(), OFFSET_ENTRY_LEN, max_bytes)?))
    }

    /// Creates an empty index as a sparse file of `max_bytes`, rounded down to whole entries.
    ///
    /// `max_bytes` is `segment.index.bytes`, 10 MiB by default in Kafka.
    ///
    /// # Errors
    ///
    /// Returns [`IndexError::Io`] if the file exists or cannot be created. Fails with
    /// [`Refusal::Length`] if `max_bytes` is smaller than one entry.
    pub fn create(
        path: &Path,
        base: Offset,
        max_bytes: u32,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        let index = Self::create_growing(path, base, max_bytes, permit)?;
        index.resize(max_bytes).map(|_| index)
    }

    /// Creates an empty file that grows with its entries, up to `max_bytes`.
    ///
    /// # Errors
    ///
    /// See [`create`](Self::create).
    pub fn create_growing(
        path: &Path,
        base: Offset,
        max_bytes: u32,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        let file = IndexFile::create(path, OFFSET_ENTRY_LEN, max_bytes, permit)?;
        Ok(Self::from_file(base, file))
    }

    /// Opens an active segment's index at its current length.
    ///
    /// Call [`resize`](Self::resize) to make room for appends, up to `max_bytes`. Unlike Kafka,
    /// this ignores the zero padding left by a crash. A partial trailing entry is also ignored.
    ///
    /// # Errors
    ///
    /// Returns [`IndexError::Io`] if the file is missing or cannot be mapped, and
    /// [`IndexError::Corrupt`] if it is 2 GiB or larger.
    pub fn open(
        path: &Path,
        base: Offset,
        max_bytes: u32,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        Ok(Self::opened(base, IndexFile::open(path, OFFSET_ENTRY_LEN, max_bytes, permit)?))
    }

    /// Opens a sealed segment's index for reading.
    ///
    /// A file of up to 4 KiB is read into memory. A larger file is mapped.
    ///
    /// # Errors
    ///
    /// See [`open`](Self::open).
    pub fn open_sealed(path: &Path, base: Offset, permit: &MapPermit) -> Result<Self, IndexError> {
        Ok(Self::opened(base, IndexFile::open_sealed(path, OFFSET_ENTRY_LEN, permit)?))
    }

    /// Appends an entry atomically.
    ///
    /// Start with a later entry than the base offset at position 0. A lookup returns that one
    /// anyway, and the file cannot hold it: [`Refusal::Padding`].
    ///
    /// Allocates disk blocks first, so a full disk causes an error rather than `SIGBUS`.
    ///
    /// # Errors
    ///
    /// Returns [`IndexError::Refused`] if the index is full or sealed, the offset does not
    /// increase, or the offset or position overflows. Also fails as [`reserve`](Self::reserve)
    /// does. The index is unchanged on error.
    pub fn append(&self, entry: OffsetEntry) -> Result<(), IndexError> {
        let mut writer = self.file.writer()?;
        let full = Refusal::Full { entries: self.len() };
        let at = self.file.reserve_slot(&mut writer)?.ok_or_else(|| writer.refused(full))?;
        let packed = self.check(entry).map_err(|refusal| writer.refused(refusal))?;
        self.file.push64(&writer, at, packed)
    }

    /// Removes the entries at or after `offset`, without changing the file length.
    ///
    /// # Errors
    ///
    /// Fails with [`Refusal::Sealed`] if the index is read-only.
    pub fn truncate_to(&self, offset: Offset) -> Result<(), IndexError> {
        let mut writer = self.file.writer()?;
        let first_dropped = sort_key(self.base, offset, 0);
        let words = self.file.view().words64();
        self.file.truncate(&mut writer, words.partition_point(|word| load(word) < first_dropped));
        Ok(())
    }

    /// Returns the entry with the largest offset at or below `target`.
    ///
    /// Scan the `.log` file from the entry's [`Position`] to find the record. If there is no such
    /// entry, returns the base offset at position 0.
    ///
    /// Takes O(log n) time and searches the newest 1,024 entries first. The first lookup of an
    /// older entry in a large index allocates a cache of 1/64 of the index size.
    ///
    /// Source: `OffsetIndex.lookup` in Kafka; `docs/format/offset-index.md#lookup`.
    #[must_use]
    pub fn lookup(&self, target: Offset) -> OffsetEntry {
        let target = sort_key(self.base, target, u32::MAX);
        let found = self.read(|view| {
            let index = self.count_not_above(view, target).checked_sub(1)?;
            view.words64().get(index).map(load)
        });
        found.map_or(OffsetEntry::new(self.base, Position::new(0)), |word| self.unpack(word))
    }

    /// Returns the last entry at or below `target` and the entry after it, in O(log n) time.
    ///
    /// The batch containing `target` starts between their positions, inclusive.
    #[must_use]
    pub fn lookup_pair(&self, target: Offset) -> (Option<OffsetEntry>, Option<OffsetEntry>) {
        let near = self.lookup_near(target);
        (near.floor, near.next)
    }

    /// Returns the result of [`lookup_pair`](Self::lookup_pair), its slot and one more entry, all
    /// from one consistent state of the index.
    #[must_use]
    pub fn lookup_near(&self, target: Offset) -> OffsetNeighbours {
        let target = sort_key(self.base, target, u32::MAX);
        self.read(|view| {
            let words = view.words64();
            let entry = |slot| words.get(slot).map(load).map(|word| self.unpack(word));
            OffsetNeighbours::at(self.count_not_above(view, target), entry)
        })
    }

    /// Loads evicted pages through [`blocking::run`], so that lookups do not wait for the disk.
    ///
    /// Costs one `mincore` call if every page is cached.
    pub fn load_pages(&self) {
        load_pages(self.file.view().words64());
    }

    /// Returns whether a lookup of `target` searches only the last 8 KiB of entries.
    #[must_use]
    pub fn is_near_end(&self, target: Offset) -> bool {
        let first = self.len().checked_sub(WARM_ENTRIES).and_then(|slot| self.entry(slot));
        first.is_none_or(|entry| entry.offset < target)
    }

    /// Returns an upper bound on the offsets in a read of `size_bytes` from `position`.
    ///
    /// See [`OffsetIndex::upper_bound_offset`](crate::OffsetIndex::upper_bound_offset).
    #[must_use]
    pub fn upper_bound_offset(&self, position: Position, size_bytes: u32) -> Option<Offset> {
        let target = signed(Position::new(position.get().wrapping_add(size_bytes)));
        let position = |word: &AtomicU64| signed(self.unpack(load(word)).position);
        let found = self.read(|view| {
            let words = view.words64();
            let is_below = |word: &AtomicU64| position(word) < target;
            let range = likely_range(words, is_below);
            let part = words.get(range.clone()).unwrap_or_default();
            let above = range.start.saturating_add(part.partition_point(is_below));
            let is_first = above == 0 && words.first().map(position) == Some(target);
            words.get(if is_first { 1 } else { above }).map(load)
        });
        found.map(|word| self.unpack(word).offset)
    }

    /// Returns the entry in the zero-based slot `index`.
    #[must_use]
    pub fn entry(&self, index: usize) -> Option<OffsetEntry> {
        self.read(|view| view.words64().get(index).map(load)).map(|word| self.unpack(word))
    }

    /// Returns the last entry.
    #[must_use]
    pub fn last_entry(&self) -> Option<OffsetEntry> {
        self.read(|view| view.words64().last().map(load)).map(|word| self.unpack(word))
    }

    /// Returns the offset of the last entry, or the base offset if the index is empty.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        self.last_entry().map_or(self.base, |entry| entry.offset)
    }

    /// Iterates over the entries, including any appended during iteration.
    pub fn iter(&self) -> impl Iterator<Item = OffsetEntry> {
        (0..).map_while(|index| self.entry(index))
    }

    /// Returns whether the index has no free slot, in which case the log must roll.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.len() >= self.max_entries()
    }

    fn opened(base: Offset, file: IndexFile) -> Self {
        let entries = count_entries(file.view().words64());
        file.publish(entries);
        Self::from_file(base, file)
    }

    fn from_file(base: Offset, file: IndexFile) -> Self {
        let block_keys = BlockKeys::new(file.max_capacity());
        Self { base, file, block_keys }
    }

    /// Runs `find`, retrying after a concurrent truncation.
    fn read<T>(&self, find: impl Fn(&View<'_>) -> T) -> T {
        loop {
            let view = self.file.view();
            let found = find(&view);
            if view.is_unchanged() {
                return found;
            }
        }
    }

    /// Returns the number of entries at or below `target`.
    fn count_not_above(&self, view: &View<'_>, target: i64) -> usize {
        let words = view.words64();
        let is_not_above = |word: &AtomicU64| load(word) <= target;
        let range = likely_range(words, is_not_above);
        if range.start > 0 || range.end < MIN_ENTRIES_FOR_BLOCK_KEYS {
            let part = words.get(range.clone()).unwrap_or_default();
            return range.start.saturating_add(part.partition_point(is_not_above));
        }
        let range = self.block_keys.find(view, target >> u32::BITS);
        let block = words.get(range.clone()).unwrap_or_default();
        range.start.saturating_add(count_in_block(block, is_not_above))
    }

    fn check(&self, entry: OffsetEntry) -> Result<u64, Refusal> {
        check_offset(self.last_entry().map(|last| last.offset), entry)?;
        Some(entry.pack(self.base)?).filter(|word| *word != 0).ok_or(Refusal::Padding)
    }

    const fn unpack(&self, word: i64) -> OffsetEntry {
        OffsetEntry::unpack(self.base, word.cast_unsigned())
    }
}

shared_methods!(OffsetIndexFile);

/// Loads an entry as a key that sorts by offset, then position.
fn load(word: &AtomicU64) -> i64 {
    u64::from_be(word.load(Ordering::Relaxed)).cast_signed()
}

/// Returns the sort key for `offset` and `position`.
fn sort_key(base: Offset, offset: Offset, position: u32) -> i64 {
    let relative = offset.get().saturating_sub(base.get());
    let relative = relative.clamp(i32::MIN.into(), i32::MAX.into());
    relative << u32::BITS | i64::from(position)
}

/// Returns the section, warm or cold, that contains the partition point of `is_in_front`.
///
/// Most consumers read near the log end, so the warm section stays cached.
fn likely_range(words: &[AtomicU64], is_in_front: impl Fn(&AtomicU64) -> bool) -> Range<usize> {
    let old = words.len().saturating_sub(WARM_ENTRIES);
    let checks_cache = blocking::has_handler() && OptionalCall::Mincore.is_allowed();
    let prepare = |range: Range<usize>| words.get(range).filter(|_| checks_cache).map(load_pages);
    prepare(old.saturating_sub(1)..words.len());
    if old.checked_sub(1).and_then(|last| words.get(last)).is_none_or(is_in_front) {
        return old..words.len();
    }
    prepare(0..old);
    0..old
}

/// Takes any page faults in `words` through [`blocking::run`].
fn load_pages(words: &[AtomicU64]) {
    const ENTRIES_PER_PAGE: usize = 512;
    if !is_memory_resident(words) {
        let pages = words.iter().step_by(ENTRIES_PER_PAGE).chain(words.last());
        blocking::run(|| std::hint::black_box(pages.map(load).max()));
    }
}

/// Counts the entries before the zero padding: O(1) for a trimmed file, O(log n) for a padded one.
fn count_entries(slots: &[AtomicU64]) -> usize {
    // Offsets increase, so relative offset 0 after slot 0 is padding. An all-zero slot 0 is also
    // padding, unless an entry follows: earlier releases accepted it as an entry.
    let word = |slot| slots.get(slot).map_or(0, load);
    let is_padding = |slot| u32::try_from(word(slot)).is_ok();
    let Some(last) = slots.len().checked_sub(1) else { return 0 };
    if !is_padding(last) {
        return slots.len();
    }
    if word(0) == 0 && is_padding(last.min(1)) {
        return 0;
    }
    // Slot `entries - 1` holds an entry, slot `padding` does not.
    let (mut entries, mut padding) = (1, last.max(1));
    while entries < padding {
        let middle = entries.midpoint(padding);
        if is_padding(middle) {
            padding = middle;
        } else {
            entries = middle.saturating_add(1);
        }
    }
    entries
}

/// The size of the warm section that is searched first: the last 8 KiB, as in Kafka.
const WARM_ENTRIES: usize = 1024;

/// The smallest cold section that uses [`BlockKeys`]. Less than 64 KiB stays in the CPU cache.
const MIN_ENTRIES_FOR_BLOCK_KEYS: usize = 8192;
