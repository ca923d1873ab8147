//! The index file of a sealed segment: `docs/format/key-index.md`.

use std::{io, iter};

use alluvium_record_format::{Offset, crc32c, crc32c_append};
use zerocopy::big_endian::{I64, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout};

use crate::hit::Entry;
use crate::reader::invalid;
use crate::stamp::Fields;
use crate::{Hit, KeyFilter, KeyHash, ReadAt, SegmentStamp};

pub(crate) const MAX_ENTRIES: u32 = 1 << 25;
const MAGIC: [u8; 8] = *b"ALVKEYS1";
const BLOCK_ENTRIES: usize = 64;
const CRC_BYTES: usize = 4;
const BLOCK_BYTES: usize = BLOCK_ENTRIES * size_of::<Entry>() + CRC_BYTES;
const FENCES_AT: usize = size_of::<Header>() + CRC_BYTES;

#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Header {
    magic: [u8; 8],
    stamp: Fields,
    end: I64,
    indexed_bytes: U32,
    entries: U32,
    words: U32,
}

/// Returns the name of the index file of the segment that starts at `base`.
#[must_use]
pub fn file_name(base: Offset) -> String {
    format!("alluvium.checkpointed-keys-{:020}", base.get())
}

/// The header and fences of an index file, which take 4 bytes per 64 entries.
///
/// It holds no descriptor. Each call checks what it reads, and fails for any other file.
#[derive(Clone, Debug)]
pub struct KeyIndex {
    header: Header,
    /// The CRC of the header, which the CRC of each section continues.
    seed: u32,
    fences: Vec<U32>,
}

impl KeyIndex {
    /// Opens the index of the segment that has `stamp`.
    ///
    /// # Errors
    ///
    /// Returns `InvalidData` or `UnexpectedEof` if the file is stale or corrupt, or the error of
    /// the read. Rebuild the index then.
    pub fn open(file: &dyn ReadAt, stamp: SegmentStamp) -> io::Result<Self> {
        let mut header = Header::new_zeroed();
        file.fill_at(header.as_mut_bytes(), 0)?;
        let mut index = Self { header, seed: crc32c(header.as_bytes()), fences: Vec::new() };
        index.section::<Header>(file, 0, 1)?;
        let (entries, words) = (header.entries.get(), header.words.get());
        if header.magic != MAGIC || entries > MAX_ENTRIES || !(1..=MAX_ENTRIES).contains(&words) {
            return Err(invalid("the key index has an unknown format"));
        }
        if header.stamp != stamp.0 {
            return Err(invalid("the segment has changed since its key index was built"));
        }
        index.fences =
            index.section(file, FENCES_AT, (entries as usize).div_ceil(BLOCK_ENTRIES))?;
        // A file that a crash has left incomplete fails here, before any large allocation.
        let blocks_bytes = entries as usize * size_of::<Entry>() + index.fences.len() * CRC_BYTES;
        file.fill_at(&mut [0], (index.block_at(0) + blocks_bytes - 1) as u64)?;
        Ok(index)
    }

    /// Returns the offset below which every record is indexed. Scan the segment from there on.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        Offset::new(self.header.end.get())
    }

    /// Returns whether every batch of the segment is indexed.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        u64::from(self.header.indexed_bytes.get()) == self.header.stamp.size.get()
    }

    /// Returns the position after the last indexed batch.
    #[must_use]
    pub fn indexed_bytes(&self) -> u32 {
        self.header.indexed_bytes.get()
    }

    /// Returns the heap size.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.fences.as_bytes().len()
    }

    /// Returns the heap size of the [`filter`](Self::filter), without reading it.
    #[must_use]
    pub fn filter_bytes(&self) -> usize {
        self.header.words.get() as usize * size_of::<u64>()
    }

    /// Reads the filter.
    ///
    /// # Errors
    ///
    /// Fails like [`open`](Self::open).
    pub fn filter(&self, file: &dyn ReadAt) -> io::Result<KeyFilter> {
        let words = self.section(file, self.filter_at(), self.header.words.get() as usize)?;
        Ok(KeyFilter(words.into_iter().map(U64::get).collect()))
    }

    /// Returns the batches that have a key with this hash, newest first.
    ///
    /// The iterator reads one block at a time. It fails like [`open`](Self::open), and then ends.
    pub fn hits(&self, file: &dyn ReadAt, hash: KeyHash) -> impl Iterator<Item = io::Result<Hit>> {
        let base = self.base_offset();
        let mut block = self.fences.partition_point(|it| it.get() <= hash.value);
        let mut entries = Vec::<Entry>::new();
        iter::from_fn(move || {
            while entries.is_empty() {
                let index = std::mem::take(&mut block).checked_sub(1)?;
                entries = match self.block(file, index) {
                    Ok(entries) => entries,
                    Err(error) => return Some(Err(error)),
                };
                entries.retain(|it| it.hash == hash.value);
                if self.fences[index] == hash.value {
                    block = index;
                }
            }
            entries.pop().map(|it| Ok(it.hit(base)))
        })
    }

    pub(crate) fn base_offset(&self) -> Offset {
        Offset::new(self.header.stamp.base.get())
    }

    pub(crate) fn entry_count(&self) -> u32 {
        self.header.entries.get()
    }

    pub(crate) fn for_each_entry(
        &self,
        file: &dyn ReadAt,
        mut visit: impl FnMut(Entry),
    ) -> io::Result<()> {
        for index in 0..self.fences.len() {
            self.block(file, index)?.into_iter().for_each(&mut visit);
        }
        Ok(())
    }

    fn block(&self, file: &dyn ReadAt, index: usize) -> io::Result<Vec<Entry>> {
        let left = self.header.entries.get() as usize - index * BLOCK_ENTRIES;
        self.section(file, self.block_at(index), left.min(BLOCK_ENTRIES))
    }

    fn filter_at(&self) -> usize {
        FENCES_AT + self.fences.as_bytes().len() + CRC_BYTES
    }

    fn block_at(&self, index: usize) -> usize {
        let filter_bytes = self.filter_bytes() + CRC_BYTES;
        self.filter_at() + filter_bytes + index * BLOCK_BYTES
    }

    /// Reads `count` items and checks their CRC, which is read into a spare item.
    fn section<T: Clone + FromBytes + IntoBytes>(
        &self,
        file: &dyn ReadAt,
        at: usize,
        count: usize,
    ) -> io::Result<Vec<T>> {
        let (mut items, len) = (vec![T::new_zeroed(); count + 1], count * size_of::<T>());
        let bytes = &mut items.as_mut_bytes()[..len + CRC_BYTES];
        file.fill_at(bytes, at as u64)?;
        if bytes[len..] != checksum(self.seed, at, &bytes[..len]) {
            return Err(invalid(format!("the key index is corrupt at position {at}")));
        }
        items.pop();
        Ok(items)
    }
}

pub(crate) fn encode(
    stamp: Fields,
    (end, bytes): (Offset, u32),
    entries: &[Entry],
    filter: &KeyFilter,
) -> Vec<u8> {
    let count = |len| u32::try_from(len).unwrap_or(u32::MAX).into();
    let (end, words) = (end.get().into(), count(filter.0.len()));
    let header = Header {
        magic: MAGIC,
        stamp,
        end,
        indexed_bytes: bytes.into(),
        entries: count(entries.len()),
        words,
    };
    let fences: Vec<_> = entries.iter().step_by(BLOCK_ENTRIES).map(|it| it.hash).collect();
    let words: Vec<_> = filter.0.iter().copied().map(U64::new).collect();
    let sections = [header.as_bytes(), fences.as_bytes(), words.as_bytes()];
    let sections =
        sections.into_iter().chain(entries.chunks(BLOCK_ENTRIES).map(IntoBytes::as_bytes));
    let mut file = Vec::with_capacity(sections.clone().map(|it| it.len() + CRC_BYTES).sum());
    let seed = crc32c(header.as_bytes());
    for section in sections {
        let crc = checksum(seed, file.len(), section);
        file.extend_from_slice(section);
        file.extend_from_slice(&crc);
    }
    file
}

fn checksum(seed: u32, at: usize, section: &[u8]) -> [u8; CRC_BYTES] {
    crc32c_append(crc32c_append(seed, &(at as u64).to_be_bytes()), section).to_be_bytes()
}
