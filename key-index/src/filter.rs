//! The hash of a key, and the Bloom filters over such hashes.

use std::io;

use siphasher::sip::SipHasher13;

use crate::{KeyIndex, ReadAt};

const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
const BITS_PER_HASH: u32 = 7;
const SUMMARY_BITS_PER_HASH: u32 = 4;

/// The 32-bit hash of a key. It is the same for every segment, and different keys can share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyHash {
    pub(crate) value: u32,
    /// The bits that it sets in a filter word.
    mask: u64,
}

impl KeyHash {
    /// Hashes a key.
    #[must_use]
    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "the format uses the low half")]
    pub fn of(key: &[u8]) -> Self {
        Self::new(SipHasher13::new().hash(key) as u32)
    }

    #[inline]
    fn new(value: u32) -> Self {
        Self { value, mask: mask(value, BITS_PER_HASH) }
    }

    #[inline]
    fn word(self, word_count: usize) -> usize {
        ((u64::from(self.value) * word_count as u64) >> 32) as usize
    }
}

/// A Bloom filter over the hashes of one index. A lookup touches one word.
#[derive(Clone, Debug)]
pub struct KeyFilter(pub(crate) Box<[u64]>);

impl KeyFilter {
    pub(crate) fn new(len: usize, hashes: impl Iterator<Item = u32>) -> Self {
        let count = (len * 3 / 8).max(1);
        let mut words = vec![0; count];
        for hash in hashes.map(KeyHash::new) {
            words[hash.word(count)] |= hash.mask;
        }
        Self(words.into())
    }

    /// Returns `false` if the index has no entry for `hash`.
    #[must_use]
    #[inline]
    pub fn may_contain(&self, hash: KeyHash) -> bool {
        self.0[hash.word(self.0.len())] & hash.mask == hash.mask
    }
}

/// A Bloom filter over many indexes, in 7 bits per key. It rules out about 95% of the absent keys
/// with one word, where their own filters need one each.
#[derive(Clone, Debug)]
pub struct KeySummary(Box<[u64]>);

impl KeySummary {
    /// Creates an empty summary with room for the indexes that have these filters.
    pub fn sized_for<'a>(filters: impl IntoIterator<Item = &'a KeyFilter>) -> Self {
        let words: usize = filters.into_iter().map(|it| it.0.len()).sum();
        Self(vec![0; (words * 7 / 24).max(1)].into())
    }

    /// Returns the heap size.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    /// Adds the hashes of an index, whose file it reads whole.
    ///
    /// # Errors
    ///
    /// Fails like [`KeyIndex::open`].
    pub fn with(mut self, index: &KeyIndex, file: &dyn ReadAt) -> io::Result<Self> {
        let count = self.0.len();
        index.for_each_entry(file, |entry| {
            let it = entry.hash.get();
            self.0[KeyHash::new(it).word(count)] |= mask(it, SUMMARY_BITS_PER_HASH);
        })?;
        Ok(self)
    }

    /// Returns `false` if none of the added indexes has an entry for `hash`.
    #[must_use]
    #[inline]
    pub fn may_contain(&self, hash: KeyHash) -> bool {
        let mask = mask(hash.value, SUMMARY_BITS_PER_HASH);
        self.0[hash.word(self.0.len())] & mask == mask
    }
}

#[inline]
fn mask(hash: u32, bits: u32) -> u64 {
    let spread = u64::from(hash).wrapping_mul(MULTIPLIER);
    let mixed = (spread ^ (spread >> 32)).wrapping_mul(MULTIPLIER);
    (0..bits).fold(0, |mask, group| mask | 1_u64 << ((mixed >> (58 - 6 * group)) & 63))
}
