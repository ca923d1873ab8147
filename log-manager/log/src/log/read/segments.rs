//! The immutable segment list.

use std::ops::Range;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use alluvium_record_format::{Offset, Position};
use alluvium_segment::{Segment, SegmentError};
use alluvium_sparse_index::AbortedTxn;

use crate::gaps::BaseOffsets;
use crate::hosting::Serving;
use crate::sync::AtomicU32;

/// A non-empty list of segments, ordered by base offset. Writers publish a new list while readers
/// continue with the old one.
///
/// Lists share chunks, so a roll copies only the last chunk and one pointer per other chunk.
#[derive(Debug)]
pub(crate) struct SegmentList {
    /// At least one, and none is empty.
    chunks: Vec<Chunk>,
    len: usize,
    /// Unique in the process.
    id: u64,
    /// Bytes of the active segment below the log end offset. The segment grows before the log end
    /// offset advances, and readers must not see the difference.
    readable: AtomicU32,
}

/// Up to [`CHUNK`] consecutive segments.
#[derive(Debug)]
struct Chunk {
    segments: Arc<[Arc<Segment>]>,
    /// The index of the first segment in the list.
    start: usize,
    /// A bit for each sealed segment that a read has found without aborted transactions.
    ///
    /// Only a truncation makes a sealed segment active again, and it builds a new list.
    without_aborts: [AtomicU64; CHUNK / WORD],
}

/// Small enough to copy on each roll, large enough for 100,000 segments to need few chunks.
const CHUNK: usize = 256;

const WORD: usize = u64::BITS as usize;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

impl Serving<'_> {
    /// Returns a number that changes whenever a segment is added, deleted or replaced.
    #[must_use]
    pub fn segment_list_id(self) -> u64 {
        self.log.shared.segments().id
    }

    /// Returns the [id](Self::segment_list_id) and the segments, oldest first. Never blocks.
    #[must_use]
    pub fn segment_list(self) -> (u64, Vec<Arc<Segment>>) {
        let list = self.log.shared.segments();
        (list.id, list.to_vec())
    }
}

impl SegmentList {
    /// Creates a list from sorted segments. The last is the active segment and is fully readable.
    pub(crate) fn new(segments: &[Arc<Segment>]) -> Self {
        debug_assert!(segments.is_sorted_by_key(|segment| segment.base_offset()));
        Self::of(segments.chunks(CHUNK).map(Chunk::new).collect())
    }

    fn of(mut chunks: Vec<Chunk>) -> Self {
        let last = chunks.last().and_then(|chunk| chunk.segments.last());
        let size = last.expect("a log has at least one segment").size_bytes();
        let mut len = 0;
        for chunk in &mut chunks {
            debug_assert!((1..=CHUNK).contains(&chunk.segments.len()));
            chunk.start = len;
            len += chunk.segments.len();
        }
        Self {
            chunks,
            len,
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            readable: AtomicU32::new(size),
        }
    }

    /// Returns a list with `next` appended as the active segment.
    pub(crate) fn with(&self, next: &Arc<Segment>) -> Self {
        let mut chunks = Vec::with_capacity(self.chunks.len() + 1);
        chunks.extend_from_slice(&self.chunks);
        match chunks.last_mut().filter(|last| last.segments.len() < CHUNK) {
            Some(last) => last.segments = last.segments.iter().chain([next]).cloned().collect(),
            None => chunks.push(Chunk::new(slice::from_ref(next))),
        }
        Self::of(chunks)
    }

    /// Returns a list without the first `count` segments. At least one must remain.
    pub(crate) fn without_first(&self, count: usize) -> Self {
        let mut chunks = Vec::new();
        let mut before = count;
        for chunk in &self.chunks {
            match chunk.segments.get(before..) {
                Some([]) | None => {}
                Some(_) if before == 0 => chunks.push(chunk.clone()),
                Some(kept) => chunks.push(Chunk::new(kept)),
            }
            before = before.saturating_sub(chunk.segments.len());
        }
        Self::of(chunks)
    }

    /// Returns a list with `new` in place of the sealed segments at `indexes`.
    pub(crate) fn replacing(&self, indexes: Range<usize>, new: &[Arc<Segment>]) -> Self {
        debug_assert!(indexes.start < indexes.end && indexes.end < self.len);
        // Including the previous chunk merges the short ones that compaction leaves.
        let first = self.chunk_of(indexes.start).saturating_sub(1);
        let end = self.chunk_of(indexes.end - 1) + 1;
        let start = self.chunks[first].start;
        let affected = self.chunks[first..end].iter().flat_map(|chunk| chunk.segments.iter());
        let mut segments: Vec<_> = affected.cloned().collect();
        segments.splice(indexes.start - start..indexes.end - start, new.iter().cloned());
        debug_assert!(segments.is_sorted_by_key(|segment| segment.base_offset()));
        let mut chunks = self.chunks.clone();
        chunks.splice(first..end, segments.chunks(CHUNK).map(Chunk::new));
        Self::of(chunks)
    }

    /// Returns the same list without the knowledge of which segments have no aborted transaction.
    pub(crate) fn without_abort_marks(&self) -> Self {
        Self::of(self.chunks.iter().map(|it| Chunk::new(&it.segments)).collect())
    }

    /// Makes the whole active segment readable.
    pub(crate) fn publish_end(&self) {
        self.readable.store(self.active().size_bytes(), Ordering::Release);
    }

    /// Returns the end of the readable part of the active segment.
    ///
    /// Load this before the log end offset, so that the offset covers the position. During a
    /// truncation a reader may see the new offset with the old position, and reads the old data.
    pub(crate) fn end(&self) -> Position {
        Position::new(self.readable.load(Ordering::Acquire))
    }

    /// Returns the number of segments.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the active segment.
    pub(crate) fn active(&self) -> &Arc<Segment> {
        let last = &self.chunks[self.chunks.len() - 1].segments;
        &last[last.len() - 1]
    }

    /// Returns the oldest segment.
    pub(crate) fn first(&self) -> &Arc<Segment> {
        &self.chunks[0].segments[0]
    }

    /// Returns the segment with this base offset.
    pub(crate) fn at(&self, base: Offset) -> Option<&Arc<Segment>> {
        self.reaching(base).next().filter(|it| it.base_offset() == base)
    }

    /// Iterates over all segments.
    pub(crate) fn all(&self) -> Segments<'_> {
        Segments { here: [].iter(), later: self.chunks.iter() }
    }

    /// Copies the list into a vector.
    pub(crate) fn to_vec(&self) -> Vec<Arc<Segment>> {
        let mut all = Vec::with_capacity(self.len);
        self.chunks.iter().for_each(|chunk| all.extend_from_slice(&chunk.segments));
        all
    }

    /// Iterates from the segment that may contain `offset`. Empty if `offset` precedes all
    /// segments.
    pub(crate) fn reaching(&self, offset: Offset) -> Segments<'_> {
        let Some((chunk, slot)) = self.floor(offset) else {
            return Segments { here: [].iter(), later: [].iter() };
        };
        let here = self.chunks[chunk].segments[slot..].iter();
        Segments { here, later: self.chunks[chunk + 1..].iter() }
    }

    /// Returns the first base offset above `offset`.
    pub(crate) fn base_after(&self, offset: Offset) -> Option<Offset> {
        self.try_base(self.index_of(offset).map_or(0, |index| index + 1))
    }

    /// Iterates over the segments that may contain offsets in `from..to`.
    ///
    /// Source: `LogSegments.values` in Kafka.
    pub(crate) fn values(
        &self,
        from: Offset,
        to: Offset,
    ) -> impl Iterator<Item = &Arc<Segment>> + Clone {
        let first =
            if from < self.first().base_offset() { self.all() } else { self.reaching(from) };
        first.take_while(move |segment| from < to && segment.base_offset() < to)
    }

    /// Returns the aborted transactions that overlap `offsets`, from the indexes of the segment at
    /// `base` and the later ones.
    ///
    /// Only an entry can end the search, so it passes all later segments in a log without aborts.
    /// It skips them a word at a time.
    ///
    /// Source: `LocalLog.collectAbortedTransactions` in Kafka.
    pub(crate) fn collect_aborted(
        &self,
        base: Offset,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>, SegmentError> {
        let mut found = Vec::new();
        let first = self.index_of(base).unwrap_or(0);
        for chunk in &self.chunks[self.chunk_of(first)..] {
            let mut next = first.saturating_sub(chunk.start);
            while let Some(slot) = chunk.next_with_aborts(next) {
                let segment = &chunk.segments[slot];
                let collected = segment.collect_aborted(offsets.start, offsets.end)?;
                found.extend(collected.txns);
                if collected.is_complete {
                    return Ok(found);
                }
                let is_sealed = chunk.start + slot + 1 < self.len;
                if is_sealed && segment.is_known_without_aborts() {
                    chunk.mark_without_aborts(slot);
                }
                next = slot + 1;
            }
        }
        Ok(found)
    }

    /// Returns the total size of all segments.
    pub(crate) fn size_bytes(&self) -> u64 {
        bytes_of(self.all())
    }

    /// Returns the index of the segment that may contain `offset`.
    pub(crate) fn index_of(&self, offset: Offset) -> Option<usize> {
        self.floor(offset).map(|(chunk, slot)| self.chunks[chunk].start + slot)
    }

    /// Returns the chunk and the slot of the segment that may contain `offset`.
    fn floor(&self, offset: Offset) -> Option<(usize, usize)> {
        let is_below = |segment: &Arc<Segment>| segment.base_offset() <= offset;
        let chunk = self.chunks.partition_point(|it| is_below(&it.segments[0])).checked_sub(1)?;
        Some((chunk, self.chunks[chunk].segments.partition_point(is_below) - 1))
    }

    /// Returns the chunk that has the segment at `index`.
    fn chunk_of(&self, index: usize) -> usize {
        self.chunks.partition_point(|chunk| chunk.start <= index) - 1
    }
}

impl BaseOffsets for SegmentList {
    fn count(&self) -> usize {
        self.len
    }

    fn base(&self, index: usize) -> Offset {
        let chunk = &self.chunks[self.chunk_of(index)];
        chunk.segments[index - chunk.start].base_offset()
    }
}

impl Chunk {
    /// Creates a chunk whose `start` the list has yet to set.
    fn new(segments: &[Arc<Segment>]) -> Self {
        Self { segments: segments.into(), start: 0, without_aborts: Default::default() }
    }

    /// Returns the first slot at or after `slot` whose segment may have aborted transactions.
    fn next_with_aborts(&self, mut slot: usize) -> Option<usize> {
        while slot < self.segments.len() {
            let unmarked = !self.without_aborts[slot / WORD].load(Ordering::Relaxed);
            let ahead = unmarked >> (slot % WORD);
            if ahead != 0 {
                slot += ahead.trailing_zeros() as usize;
                break;
            }
            slot = (slot + 1).next_multiple_of(WORD);
        }
        (slot < self.segments.len()).then_some(slot)
    }

    fn mark_without_aborts(&self, slot: usize) {
        self.without_aborts[slot / WORD].fetch_or(1 << (slot % WORD), Ordering::Relaxed);
    }
}

/// The copy misses later marks, which a read then repeats.
impl Clone for Chunk {
    fn clone(&self) -> Self {
        let copy = |word: &AtomicU64| AtomicU64::new(word.load(Ordering::Relaxed));
        Self {
            segments: Arc::clone(&self.segments),
            start: self.start,
            without_aborts: self.without_aborts.each_ref().map(copy),
        }
    }
}

/// An iterator over a suffix of a segment list.
#[derive(Clone, Debug)]
pub(crate) struct Segments<'a> {
    here: slice::Iter<'a, Arc<Segment>>,
    later: slice::Iter<'a, Chunk>,
}

impl<'a> Iterator for Segments<'a> {
    type Item = &'a Arc<Segment>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.here.next() {
                None => self.here = self.later.next()?.segments.iter(),
                next => return next,
            }
        }
    }
}

/// Returns the total size of `segments`, excluding indexes.
pub(crate) fn bytes_of<'a>(segments: impl IntoIterator<Item = &'a Arc<Segment>>) -> u64 {
    segments.into_iter().map(|segment| u64::from(segment.size_bytes())).sum()
}

#[cfg(test)]
mod tests {
    use alluvium_segment::{ActiveSegment, Birth, DirLock, FilePool, PartitionDir, SegmentConfig};

    use super::*;

    struct Fixture {
        _root: tempfile::TempDir,
        dir: Arc<PartitionDir>,
    }

    impl Fixture {
        fn new() -> Self {
            let root = tempfile::tempdir().unwrap();
            let path = root.path().join("t-0");
            std::fs::create_dir(&path).unwrap();
            let lock = DirLock::acquire(root.path()).unwrap();
            let dir = PartitionDir::open(&path, &lock, &FilePool::new(8)).unwrap();
            Self { _root: root, dir }
        }

        fn segment(&self, base: i64) -> Arc<Segment> {
            let (config, birth) = (SegmentConfig::new(), Birth::default());
            let made = ActiveSegment::create(&self.dir, Offset::new(base), config, birth);
            Arc::clone(made.unwrap().segment())
        }
    }

    fn bases<'a>(segments: impl Iterator<Item = &'a Arc<Segment>>) -> Vec<i64> {
        segments.map(|segment| segment.base_offset().get()).collect()
    }

    /// Range bounds need not be segment base offsets.
    #[test]
    fn a_range_of_segments_follows_the_floor_of_its_start() {
        let fixture = Fixture::new();
        let list = SegmentList::new(&[10, 20, 30].map(|base| fixture.segment(base)));
        let values = |from, to| bases(list.values(Offset::new(from), Offset::new(to)));
        assert_eq!(values(15, 15), [0; 0]);
        assert_eq!(values(15, 16), [10]);
        assert_eq!(values(15, 30), [10, 20]);
        assert_eq!(values(0, 31), [10, 20, 30]);
        assert_eq!(values(0, 5), [0; 0]);
        assert_eq!(values(35, 40), [30]);
        assert_eq!(values(20, 20), [0; 0]);
    }

    /// Compares a list of three chunks with a flat vector.
    #[test]
    fn a_list_in_chunks_is_as_one_list() {
        let fixture = Fixture::new();
        let count = i64::try_from(2 * CHUNK + 3).unwrap();
        let mut list = SegmentList::new(&[fixture.segment(0)]);
        let mut before = Vec::new();
        for at in 1..count {
            let next = list.with(&fixture.segment(at * 10));
            before.push(std::mem::replace(&mut list, next));
        }
        for (list, len) in before.iter().zip(1..) {
            assert_eq!((list.len(), list.all().count()), (len, len), "older lists are unchanged");
        }
        let all: Vec<i64> = (0..count).map(|at| at * 10).collect();
        for gone in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, all.len() - 1] {
            let (list, kept) = (list.without_first(gone), &all[gone..]);
            assert_eq!(bases(list.all()), kept);
            assert_eq!(bases(list.to_vec().iter()), kept);
            assert_eq!((list.len(), list.first().base_offset().get()), (kept.len(), kept[0]));
            assert_eq!(list.active().base_offset().get(), all[all.len() - 1]);
            for offset in (0..count * 10 + 20).step_by(5) {
                let after = kept.partition_point(|base| *base <= offset);
                let expected = if after == 0 { &[][..] } else { &kept[after - 1..] };
                assert_eq!(bases(list.reaching(Offset::new(offset))), expected);
            }
        }
    }

    #[test]
    fn a_replacement_shares_the_distant_chunks_and_merges_short_ones() {
        let fixture = Fixture::new();
        let mut all: Vec<_> = (0..).take(4 * CHUNK).map(|at| fixture.segment(at * 10)).collect();
        let mut list = SegmentList::new(&all);
        let last = Arc::clone(&list.chunks[3].segments);
        for indexes in [1..CHUNK, 2..CHUNK + 1, 2..CHUNK + 2, 0..1] {
            let new = [fixture.segment(all[indexes.start].base_offset().get() + 1)];
            list = list.replacing(indexes.clone(), &new);
            all.splice(indexes, new);
            assert_eq!(bases(list.all()), bases(all.iter()));
            for (index, base) in all.iter().map(|it| it.base_offset()).enumerate() {
                assert_eq!((list.base(index), list.index_of(base)), (base, Some(index)));
                assert_eq!(list.base_after(base), all.get(index + 1).map(|it| it.base_offset()));
            }
            assert!(Arc::ptr_eq(&last, &list.chunks.last().unwrap().segments));
        }
        assert_eq!(list.chunks.len(), 2);
    }

    #[test]
    fn a_search_for_aborts_visits_a_sealed_segment_without_any_once() {
        let fixture = Fixture::new();
        let all: Vec<_> = (0..300).map(|base| fixture.segment(base)).collect();
        let abort = |at: usize| {
            let last = all[at].base_offset();
            let txn = AbortedTxn::new(7.into(), 0.into(), last, 0.into());
            all[at].append_aborted(txn).unwrap();
            txn
        };
        let search = |list: &SegmentList| list.collect_aborted(1.into(), 1.into()..2.into());
        let mut aborted = vec![abort(63), abort(64), abort(256)];
        let list = SegmentList::new(&all);
        assert_eq!(search(&list).unwrap(), aborted);
        aborted.push(abort(299));
        let list = list.with(&fixture.segment(300));
        let visited = list.chunks.iter().flat_map(|chunk| {
            let next = |slot: &usize| chunk.next_with_aborts(slot + 1);
            std::iter::successors(chunk.next_with_aborts(0), next).map(|it| chunk.start + it)
        });
        assert_eq!(visited.collect::<Vec<_>>(), [0, 63, 64, 256, 299, 300]);
        assert_eq!(search(&list).unwrap(), aborted);
    }
}
