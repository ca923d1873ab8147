//! The in-memory index of a segment that may still grow.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};
use std::{io, iter};

use alluvium_record_format::{
    Batch, BatchHeader, ControlRecord, Decompressor, Offset, Position, Prefix, ProducerId,
    TxnOutcome,
};

use crate::file::{MAX_ENTRIES, encode};
use crate::hit::{Entry, UNDECIDED};
use crate::reader::{MAX_BATCH_BYTES, invalid, visit_records};
use crate::{Hit, KeyFilter, KeyHash, KeyIndex, ReadAt, SegmentStamp};

const CHUNK_BYTES: u32 = 256 << 10;
/// Ends a chain of nodes.
const NONE: u32 = u32::MAX;

/// Indexes a segment in memory, and answers lookups meanwhile.
///
/// It takes 20 bytes per entry and about 14 per key. Discard it if the segment is truncated.
#[derive(Debug)]
pub struct KeyIndexBuilder {
    base: Offset,
    end: Offset,
    indexed_bytes: u32,
    is_stopped: bool,
    /// The most nodes, so that a merged file stays within the limit on entries.
    max_nodes: u32,
    gaps: Option<Range<Offset>>,
    /// The position and header of the last indexed batch, which a truncation removes first.
    last: Option<(u32, BatchHeader)>,
    /// In the order of their batches. An aborted entry has size 0.
    nodes: Vec<Node>,
    /// The newest node of each hash.
    heads: HashMap<u32, u32>,
    /// The ranges of nodes that await each producer's marker.
    undecided: HashMap<ProducerId, Vec<(usize, usize)>>,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    entry: Entry,
    /// The previous node with the same hash.
    previous: u32,
}

impl KeyIndexBuilder {
    /// Creates the empty index of the segment that starts at `base`.
    #[must_use]
    pub fn new(base: Offset) -> Self {
        let (nodes, heads, undecided) = Default::default();
        Self {
            base,
            end: base,
            indexed_bytes: 0,
            is_stopped: false,
            max_nodes: MAX_ENTRIES,
            gaps: None,
            last: None,
            nodes,
            heads,
            undecided,
        }
    }

    /// Creates an empty index of the batches that follow those of `earlier`.
    ///
    /// Use it with [`merge`](Self::merge) to index a segment in bounded memory. A transaction that
    /// is open at the end of `earlier` stays [undecided](Hit::is_committed) there.
    #[must_use]
    pub fn after(earlier: &KeyIndex) -> Self {
        Self {
            end: earlier.end_offset(),
            indexed_bytes: earlier.indexed_bytes(),
            max_nodes: MAX_ENTRIES - earlier.entry_count(),
            ..Self::new(earlier.base_offset())
        }
    }

    /// Returns the approximate heap size of the entries.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        // A table has a control byte for each slot, and keeps one slot in eight free.
        let heads = self.heads.capacity() * (size_of::<(u32, u32)>() + 1) / 7 * 8;
        self.nodes.capacity() * size_of::<Node>() + heads
    }

    /// Returns whether [`extend`](Self::extend) has stopped permanently.
    #[must_use]
    pub const fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Returns the offset below which every record is indexed. Scan the segment from there on.
    #[must_use]
    pub const fn end_offset(&self) -> Offset {
        self.end
    }

    /// Returns a range that covers the offset gaps before the batches indexed since the last call.
    /// The index cannot tell whether compaction or a lost batch has left them.
    pub const fn take_gaps(&mut self) -> Option<Range<Offset>> {
        self.gaps.take()
    }

    /// Returns the position after the last indexed batch.
    #[must_use]
    pub const fn indexed_bytes(&self) -> u32 {
        self.indexed_bytes
    }

    /// Indexes the batches since the last call that end by `size_bytes` and below `limit`.
    ///
    /// Stops permanently at corruption, at magic 0 or 1, at a disabled codec and at 2^25 entries.
    /// The call still succeeds: see [`end_offset`](Self::end_offset).
    ///
    /// # Errors
    ///
    /// Fails if the segment cannot be read. The call can be repeated.
    /// Returns `InvalidData` if the last indexed batch was truncated or replaced.
    pub fn extend(
        &mut self,
        segment: &dyn ReadAt,
        size_bytes: u32,
        limit: Offset,
    ) -> io::Result<()> {
        self.check_current(segment)?;
        let (mut chunk, mut decompressor) = (Vec::new(), Decompressor::new());
        let mut needed = BatchHeader::LEN as u64;
        while !self.is_stopped && self.end < limit {
            let left = size_bytes.saturating_sub(self.indexed_bytes).min(MAX_BATCH_BYTES);
            let Some(len) = u32::try_from(needed).ok().filter(|it| *it <= left) else { break };
            // The previous chunk can have left the start of a batch.
            let (start, kept) = (self.indexed_bytes, chunk.len());
            chunk.resize(len.max(CHUNK_BYTES).min(left) as usize, 0);
            segment.fill_at(&mut chunk[kept..], u64::from(start) + kept as u64)?;
            let Some(next) = self.add_chunk(&chunk, limit, &mut decompressor) else { break };
            chunk.drain(..(self.indexed_bytes - start) as usize);
            needed = next;
        }
        Ok(())
    }

    /// Returns the batches that have a key with this hash, newest first.
    pub fn hits(&self, hash: KeyHash) -> impl Iterator<Item = Hit> {
        let node = |index: u32| self.nodes.get(index as usize);
        let head = self.heads.get(&hash.value).copied().and_then(node);
        let chain = iter::successors(head, move |it| node(it.previous));
        chain.filter(|it| self.is_live(it)).map(|it| it.entry.hit(self.base))
    }

    /// Returns the content of the index file. `stamp` must describe the bytes that were indexed.
    #[must_use]
    pub fn encode(&self, stamp: SegmentStamp) -> Vec<u8> {
        self.encode_with(stamp, Vec::with_capacity(self.nodes.len()))
    }

    /// Encodes like [`encode`](Self::encode), and includes the entries of the index that this
    /// builder was created [`after`](Self::after).
    ///
    /// # Errors
    ///
    /// Fails like [`KeyIndex::open`].
    pub fn merge(
        &self,
        stamp: SegmentStamp,
        earlier: &KeyIndex,
        file: &dyn ReadAt,
    ) -> io::Result<Vec<u8>> {
        let mut entries = Vec::with_capacity(earlier.entry_count() as usize + self.nodes.len());
        earlier.for_each_entry(file, |it| entries.push(it))?;
        entries.retain(|it| it.position.get() < self.indexed_bytes);
        Ok(self.encode_with(stamp, entries))
    }

    fn encode_with(&self, stamp: SegmentStamp, mut entries: Vec<Entry>) -> Vec<u8> {
        entries.extend(self.nodes.iter().filter(|it| self.is_live(it)).map(|it| it.entry));
        entries.sort_unstable_by_key(|it| {
            u64::from(it.hash.get()) << 32 | u64::from(it.position.get())
        });
        // The entries are relative to this base offset, so another segment's stamp must not match.
        let mut stamp = stamp.0;
        stamp.base = self.base.get().into();
        let hashes = || entries.chunk_by(|a, b| a.hash == b.hash).map(|it| it[0].hash.get());
        let filter = KeyFilter::new(hashes().count(), hashes());
        encode(stamp, (self.end, self.indexed_bytes), &entries, &filter)
    }

    fn check_current(&self, segment: &dyn ReadAt) -> io::Result<()> {
        let Some((at, header)) = &self.last else { return Ok(()) };
        let mut stored = [0; BatchHeader::LEN];
        match segment.fill_at(&mut stored, (*at).into()) {
            Ok(()) if stored[..] == header.as_bytes()[..] => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            _ => Err(invalid(format!(
                "the indexed batch at position {at} has changed; use a new builder"
            ))),
        }
    }

    /// Excludes aborted batches, and the part of a batch before its corruption.
    fn is_live(&self, node: &Node) -> bool {
        node.entry.size != 0 && node.entry.position.get() < self.indexed_bytes
    }

    /// Indexes the whole batches in `rest`. Returns the bytes that the next one needs, if any.
    fn add_chunk(
        &mut self,
        mut rest: &[u8],
        limit: Offset,
        decompressor: &mut Decompressor,
    ) -> Option<u64> {
        while rest.len() >= BatchHeader::LEN {
            let at = Position::new(self.indexed_bytes);
            let size = Prefix::parse(rest, at).map_or(0, Prefix::size_bytes);
            if size > rest.len() as u64 {
                return Some(size);
            }
            let batch = Batch::parse(rest, at).ok();
            if batch.as_ref().is_some_and(|it| it.header().last_offset() >= limit) {
                return None;
            }
            let added = batch.and_then(|it| self.add_batch(&it, decompressor));
            self.is_stopped = added.is_none();
            rest = &rest[added? as usize..];
        }
        Some(BatchHeader::LEN as u64)
    }

    /// Returns the size of the batch, unless it cannot be indexed.
    fn add_batch(&mut self, batch: &Batch<'_>, decompressor: &mut Decompressor) -> Option<u32> {
        let (header, first_node) = (batch.header(), self.nodes.len());
        let (attributes, mut next) = (header.attributes(), header.base_offset());
        if next < self.end || header.last_offset() < next {
            // No CRC covers a base offset, so the wrong one can be that of an earlier batch.
            *self = Self::new(self.base);
            return None;
        }
        let producer = header.producer_id().filter(|_| attributes.is_transactional());
        let (size, mut outcome) = (u32::try_from(batch.bytes().len()).ok()?, None);
        let flagged = if producer.is_some() { size | UNDECIDED } else { size };
        let refused = visit_records(decompressor, batch, |record| {
            let mut is_added = (next..=header.last_offset()).contains(&record.offset());
            next = Offset::new(record.offset().get().saturating_add(1));
            if attributes.is_control() {
                match ControlRecord::parse(record.key(), record.value()) {
                    Ok(ControlRecord::EndTxn(marker)) => outcome = Some(marker.outcome),
                    other => is_added &= other.is_ok(),
                }
            } else if let Some(key) = record.key() {
                is_added &= self.add_key(key, record.offset(), flagged).is_some();
            }
            if is_added { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        refused.ok().filter(Option::is_none)?;
        match producer {
            Some(producer) if attributes.is_control() => self.decide(producer, outcome),
            Some(producer) if first_node < self.nodes.len() => {
                self.undecided.entry(producer).or_default().push((first_node, self.nodes.len()));
            }
            _ => {}
        }
        if header.base_offset() > self.end {
            self.gaps.get_or_insert(self.end..self.end).end = header.base_offset();
        }
        self.end = header.last_offset().checked_add(1)?;
        self.last = Some((self.indexed_bytes, *header));
        self.indexed_bytes += size;
        Some(size)
    }

    fn add_key(&mut self, key: &[u8], offset: Offset, size: u32) -> Option<()> {
        let index = u32::try_from(self.nodes.len()).ok().filter(|it| *it < self.max_nodes)?;
        let offset = u32::try_from(offset.get().checked_sub(self.base.get())?).ok()?.into();
        let (hash, position) = (KeyHash::of(key).value, self.indexed_bytes.into());
        let head = self.heads.entry(hash).or_insert(NONE);
        match self.nodes.get_mut(*head as usize) {
            Some(Node { entry, .. }) if entry.position == position => entry.offset = offset,
            _ => {
                let entry = Entry { hash: hash.into(), position, size: size.into(), offset };
                self.nodes.push(Node { entry, previous: std::mem::replace(head, index) });
            }
        }
        Some(())
    }

    /// Applies a marker. One that compaction has emptied leaves the batches undecided.
    fn decide(&mut self, producer: ProducerId, outcome: Option<TxnOutcome>) {
        let kept_bits = match outcome {
            Some(TxnOutcome::Commit) => !UNDECIDED,
            Some(_) => 0,
            None => u32::MAX,
        };
        for (start, end) in self.undecided.remove(&producer).unwrap_or_default() {
            self.nodes[start..end].iter_mut().for_each(|it| it.entry.size &= kept_bits);
        }
    }
}
