//! Keyed 128-bit hashing of record keys.

use std::fmt;
use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher13, SipHasher24};

/// A hasher with a secret seed, which prevents producers from choosing keys that collide.
///
/// Keys of up to 64 bytes use a multilinear hash. Each 64-bit word and the key length are
/// multiplied by secret 128-bit factors, and the upper half of the sum is kept. Two independent
/// sets of factors give 128 bits. This hash is strongly universal: two distinct keys agree in `b`
/// bits with probability `2^-b`. It is faster than `SipHash` for short keys.
///
/// Longer keys use `SipHash-1-3` with the reference implementation's 128-bit output.
///
/// Source: "Strongly universal string hashing is fast" by Lemire and Kaser.
pub(crate) struct KeyHasher {
    long: SipHasher13,
    start: Factors,
    length: Factors,
    words: [Factors; KeyHasher::SHORT_BYTES / 8],
    tail: Factors,
}

/// The multipliers of one word, one for each half of the hash.
#[derive(Clone, Copy)]
struct Factors(u128, u128);

impl KeyHasher {
    pub(crate) fn new(k0: u64, k1: u64) -> Self {
        let mut counter = 0_u64;
        let mut number = || {
            counter += 1;
            SipHasher24::new_with_keys(k0, k1).hash(&counter.to_le_bytes()).as_u128()
        };
        let mut factors = || Factors(number(), number());
        Self {
            long: SipHasher13::new_with_keys(k0, k1),
            start: factors(),
            length: factors(),
            words: std::array::from_fn(|_| factors()),
            tail: factors(),
        }
    }

    /// Starts an incremental hash of a key longer than [`SHORT_BYTES`](Self::SHORT_BYTES).
    pub(crate) const fn begin(&self) -> LongHash {
        LongHash(self.long)
    }

    /// Maximum key length for the multilinear hash.
    pub(crate) const SHORT_BYTES: usize = 64;

    /// Returns the two halves of the hash of `key`.
    #[inline]
    pub(crate) fn hash(&self, key: &[u8]) -> (u64, u64) {
        if key.len() > Self::SHORT_BYTES {
            return self.long.hash(key).as_u64();
        }
        let mut sum = self.start;
        sum.add(&self.length, key.len() as u64);
        let (words, tail) = key.as_chunks::<8>();
        for (word, factors) in words.iter().zip(&self.words) {
            sum.add(factors, u64::from_le_bytes(*word));
        }
        if !tail.is_empty() {
            sum.add(&self.tail, last_word(key));
        }
        let upper = |half: u128| u64::try_from(half >> 64).unwrap_or(0);
        (upper(sum.0), upper(sum.1))
    }
}

impl Factors {
    #[inline]
    fn add(&mut self, factors: &Self, word: u64) {
        self.0 = self.0.wrapping_add(factors.0.wrapping_mul(word.into()));
        self.1 = self.1.wrapping_add(factors.1.wrapping_mul(word.into()));
    }
}

/// Packs the last eight bytes, or all of a shorter key, into a word. Keys of equal length that
/// differ in their trailing partial word give different results.
#[inline]
fn last_word(key: &[u8]) -> u64 {
    if let Some(last) = key.last_chunk() {
        return u64::from_le_bytes(*last);
    }
    if let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) {
        return u64::from(u32::from_le_bytes(*last)) << 32 | u64::from(u32::from_le_bytes(*first));
    }
    key.iter().fold(0, |word, byte| word << 8 | u64::from(*byte))
}

/// Incremental hash state for a long key.
#[derive(Clone, Copy)]
pub(crate) struct LongHash(SipHasher13);

impl LongHash {
    /// Hashes the next chunk of the key.
    pub(crate) fn update(&mut self, piece: &[u8]) {
        self.0.write(piece);
    }

    /// Returns the same value as [`KeyHasher::hash`] on the whole key.
    pub(crate) fn finish(self) -> (u64, u64) {
        self.0.finish128().as_u64()
    }
}

/// Omits the state, which contains the secret seed.
impl fmt::Debug for LongHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LongHash").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::{KeyHasher, SipHasher24};

    /// Vectors from the 128-bit SipHash-2-4 reference implementation, with key 00 01 .. 0f.
    #[test]
    fn the_rounds_are_those_of_the_reference_vectors() {
        let k0 = u64::from_le_bytes([0, 1, 2, 3, 4, 5, 6, 7]);
        let k1 = u64::from_le_bytes([8, 9, 10, 11, 12, 13, 14, 15]);
        let bytes = |input: &[u8]| SipHasher24::new_with_keys(k0, k1).hash(input).as_bytes();
        let empty = [
            0xa3, 0x81, 0x7f, 0x04, 0xba, 0x25, 0xa8, 0xe6, 0x6d, 0xf6, 0x72, 0x14, 0xc7, 0x55,
            0x02, 0x93,
        ];
        assert_eq!(bytes(&[]), empty);
        let one = [
            0xda, 0x87, 0xc1, 0xd8, 0x6b, 0x99, 0xaf, 0x44, 0x34, 0x76, 0x59, 0x11, 0x9b, 0x22,
            0xfc, 0x45,
        ];
        assert_eq!(bytes(&[0]), one);
    }

    #[test]
    fn keys_of_any_length_that_differ_in_one_bit_or_by_a_zero_differ_in_both_halves() {
        let hasher = KeyHasher::new(7, 9);
        let (mut first, mut second, mut count) = (HashSet::new(), HashSet::new(), 0);
        for len in 0..KeyHasher::SHORT_BYTES + 9 {
            for bit in 0..=8 * len {
                let mut key = vec![0; len];
                if bit < 8 * len {
                    key[bit / 8] = 1 << (bit % 8);
                }
                let hash = hasher.hash(&key);
                first.insert(hash.0);
                second.insert(hash.1);
                count += 1;
            }
        }
        assert_eq!((first.len(), second.len()), (count, count));
    }

    #[test]
    fn a_key_in_pieces_has_the_hash_of_the_whole() {
        let hasher = KeyHasher::new(7, 9);
        let key: Vec<u8> = (0..200).collect();
        let hash = |pieces: [&[u8]; 3]| {
            let mut hash = hasher.begin();
            for piece in pieces {
                hash.update(piece);
            }
            hash.finish()
        };
        for len in [65, 66, 71, 72, 73, 100, 200] {
            let cuts = (0..=len).flat_map(|to| (0..=to).step_by(3).map(move |from| (from, to)));
            for (from, to) in cuts {
                let pieces = [&key[..from], &key[from..to], &key[to..len]];
                assert_eq!(hash(pieces), hasher.hash(&key[..len]), "{from} {to} {len}");
            }
        }
    }

    #[test]
    fn another_secret_gives_other_hashes() {
        let [one, other] = [KeyHasher::new(1, 2), KeyHasher::new(1, 3)];
        for len in [0, 1, 12, 64, 65] {
            let key = vec![b'k'; len];
            assert_ne!(one.hash(&key).0, other.hash(&key).0);
            assert_ne!(one.hash(&key).1, other.hash(&key).1);
        }
    }
}
