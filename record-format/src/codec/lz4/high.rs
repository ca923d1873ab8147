//! A high-compression LZ4 block encoder that uses hash chains and lazy matching.

use alloc::vec;
use alloc::vec::Vec;

/// Compresses blocks of at most 64 KiB.
pub(super) struct HighCompressor {
    /// The latest position of each hash. Unset entries are 0, which is safe because every candidate
    /// match is verified.
    heads: Vec<u16>,
    /// For each position, the previous position with the same hash.
    chain: Vec<u16>,
    /// The first position not yet inserted into the tables.
    next: usize,
    attempts: u32,
}

/// `len` bytes at position `at` that repeat the bytes at `from`.
#[derive(Clone, Copy)]
struct Match {
    at: usize,
    from: usize,
    len: usize,
}

impl HighCompressor {
    /// Creates a compressor. The search depth doubles with each level up to 12.
    pub(super) fn new(level: i32) -> Self {
        let doublings = u32::try_from(level).unwrap_or(1).clamp(2, 12).saturating_sub(1);
        let attempts = 1_u32.checked_shl(doublings).unwrap_or(1);
        Self { heads: vec![0; 1 << HASH_BITS], chain: vec![0; BLOCK_LEN], next: 0, attempts }
    }

    /// Appends the compressed `block` to `out`.
    pub(super) fn compress(&mut self, block: &[u8], out: &mut Vec<u8>) {
        self.heads.fill(0);
        self.next = 0;
        let mut anchor = 0;
        while let Some(found) = self.next_match(block, anchor) {
            let found = extend_back(block, found, anchor);
            let literals = block.get(anchor..found.at).unwrap_or_default();
            sequence(literals, Some(found), out);
            anchor = found.at.saturating_add(found.len);
        }
        sequence(block.get(anchor..).unwrap_or_default(), None, out);
    }

    /// Finds the next match at or after `from`.
    fn next_match(&mut self, block: &[u8], from: usize) -> Option<Match> {
        let last = block.len().checked_sub(MIN_LEFT_AT_MATCH)?;
        let mut best = (from..=last).find_map(|at| self.longest(block, at))?;
        while best.at < last {
            match self.longest(block, best.at.saturating_add(1)) {
                Some(longer) if longer.len > best.len => best = longer,
                _ => break,
            }
        }
        Some(best)
    }

    /// Finds the longest match at `at` within the search depth.
    fn longest(&mut self, block: &[u8], at: usize) -> Option<Match> {
        self.insert_before(block, at);
        let current = block.get(at..block.len().checked_sub(LAST_LITERALS)?)?;
        let mut best = Match { at, from: 0, len: MIN_MATCH.saturating_sub(1) };
        let mut from = usize::from(*self.heads.get(hash(current)?)?);
        for _ in 0..self.attempts {
            if from >= at {
                break;
            }
            let earlier = block.get(from..)?;
            // Quick rejection: a longer match must also agree at index `best.len`.
            if earlier.get(best.len) == current.get(best.len) {
                let len = common_len(earlier, current);
                if len > best.len {
                    best = Match { at, from, len };
                }
            }
            let before = usize::from(*self.chain.get(from)?);
            if before >= from || best.len == current.len() {
                break;
            }
            from = before;
        }
        (best.len >= MIN_MATCH).then_some(best)
    }

    /// Inserts all positions before `end` into the tables.
    fn insert_before(&mut self, block: &[u8], end: usize) {
        for at in self.next..end {
            let Some(hash) = block.get(at..).and_then(hash) else { break };
            let head = self.heads.get_mut(hash);
            let (Some(head), Some(link)) = (head, self.chain.get_mut(at)) else { break };
            *link = *head;
            *head = u16::try_from(at).unwrap_or(0);
        }
        self.next = self.next.max(end);
    }
}

/// Extends a match backwards, but not before `anchor`.
fn extend_back(block: &[u8], found: Match, anchor: usize) -> Match {
    let literals = block.get(anchor..found.at).unwrap_or_default();
    let earlier = block.get(..found.from).unwrap_or_default();
    let equal = literals.iter().rev().zip(earlier.iter().rev()).take_while(|(a, b)| a == b);
    let more = equal.count();
    Match {
        at: found.at.saturating_sub(more),
        from: found.from.saturating_sub(more),
        len: found.len.saturating_add(more),
    }
}

/// Returns the length of the common prefix.
fn common_len(earlier: &[u8], current: &[u8]) -> usize {
    let mut len = 0_usize;
    let (earlier_words, _) = earlier.as_chunks::<8>();
    let (current_words, _) = current.as_chunks::<8>();
    for (a, b) in earlier_words.iter().zip(current_words) {
        let differing = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
        if differing != 0 {
            let equal = usize::try_from(differing.trailing_zeros() / 8).unwrap_or(0);
            return len.saturating_add(equal);
        }
        len = len.saturating_add(8);
    }
    let (earlier, current) = (earlier.get(len..), current.get(len..));
    let rest = earlier.unwrap_or_default().iter().zip(current.unwrap_or_default());
    len.saturating_add(rest.take_while(|(a, b)| a == b).count())
}

/// Encodes one LZ4 sequence: literals followed by an optional match.
fn sequence(literals: &[u8], found: Option<Match>, out: &mut Vec<u8>) {
    let match_len = found.map_or(0, |found| found.len.saturating_sub(MIN_MATCH));
    let nibble = |len: usize| u8::try_from(len).map_or(15, |len| len.min(15));
    out.push(nibble(literals.len()) << 4 | nibble(match_len));
    extra_len(literals.len(), out);
    out.extend_from_slice(literals);
    if let Some(found) = found {
        let distance = u16::try_from(found.at.saturating_sub(found.from)).unwrap_or(0);
        out.extend_from_slice(&distance.to_le_bytes());
        extra_len(match_len, out);
    }
}

/// Encodes the part of a length that does not fit in the token's four bits.
fn extra_len(len: usize, out: &mut Vec<u8>) {
    let Some(mut rest) = len.checked_sub(15) else { return };
    while let Some(less) = rest.checked_sub(255) {
        out.push(255);
        rest = less;
    }
    out.push(u8::try_from(rest).unwrap_or(0));
}

/// Hashes the first four bytes.
fn hash(bytes: &[u8]) -> Option<usize> {
    let word = u32::from_le_bytes(*bytes.first_chunk()?);
    usize::try_from(word.wrapping_mul(0x9e37_79b1) >> (32 - HASH_BITS)).ok()
}

const BLOCK_LEN: usize = 64 << 10;
const HASH_BITS: u32 = 15;
const MIN_MATCH: usize = 4;

/// LZ4 requires a block to end with five literals, and no match to start in its last 12 bytes.
const LAST_LITERALS: usize = 5;
const MIN_LEFT_AT_MATCH: usize = 12;
