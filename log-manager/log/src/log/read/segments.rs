//! The immutable segment list.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use alluvium_record_format::{Offset, Position};
use alluvium_segment::Segment;

use crate::log::Log;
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
type Chunk = Arc<[Arc<Segment>]>;

/// Small enough to copy on each roll, large enough for 100,000 segments to need few chunks.
const CHUNK: usize = 256;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

impl Log {
    /// Returns a number that changes whenever a segment is added, deleted or replaced.
    #[doc(hidden)]
    #[must_use]
    pub fn segment_list_id(&self) -> u64 {
        self.shared.segments().id
    }

    /// Returns the [id](Self::segment_list_id) and the segments, oldest first. Never blocks.
    #[doc(hidden)]
    #[must_use]
    pub fn segment_list(&self) -> (u64, Vec<Arc<Segment>>) {
        let list = self.shared.segments();
        (list.id, list.to_vec())
    }
}

impl SegmentList {
    /// Creates a list from sorted segments. The last is the active segment and is fully readable.
    pub(crate) fn new(segments: &[Arc<Segment>]) -> Self {
        debug_assert!(segments.is_sorted_by_key(|segment| segment.base_offset()));
        Self::of(segments.chunks(CHUNK).map(Chunk::from).collect())
    }

    fn of(chunks: Vec<Chunk>) -> Self {
        let last = chunks.last().and_then(|chunk| chunk.last());
        let size = last.expect("a log has at least one segment").size_bytes();
        let len = chunks.iter().map(|chunk| chunk.len()).sum();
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
        let begun = chunks.pop_if(|last| last.len() < CHUNK);
        chunks.push(begun.iter().flat_map(|last| last.iter()).chain([next]).cloned().collect());
        Self::of(chunks)
    }

    /// Returns a list without the first `count` segments. At least one must remain.
    pub(crate) fn without_first(&self, count: usize) -> Self {
        let mut chunks = Vec::new();
        let mut before = count;
        for chunk in &self.chunks {
            match chunk.get(before..) {
                Some([]) | None => {}
                Some(_) if before == 0 => chunks.push(Arc::clone(chunk)),
                Some(kept) => chunks.push(kept.into()),
            }
            before = before.saturating_sub(chunk.len());
        }
        Self::of(chunks)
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
        let last = &self.chunks[self.chunks.len() - 1];
        &last[last.len() - 1]
    }

    /// Returns the oldest segment.
    pub(crate) fn first(&self) -> &Arc<Segment> {
        &self.chunks[0][0]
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
        self.chunks.concat()
    }

    /// Iterates from the segment that may contain `offset`. Empty if `offset` precedes all
    /// segments.
    pub(crate) fn reaching(&self, offset: Offset) -> Segments<'_> {
        let is_below = |segment: &Arc<Segment>| segment.base_offset() <= offset;
        let Some(at) = self.chunks.partition_point(|chunk| is_below(&chunk[0])).checked_sub(1)
        else {
            return Segments { here: [].iter(), later: [].iter() };
        };
        let chunk = &self.chunks[at];
        let after = chunk.partition_point(is_below);
        Segments { here: chunk[after - 1..].iter(), later: self.chunks[at + 1..].iter() }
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

    /// Returns the total size of all segments.
    pub(crate) fn size_bytes(&self) -> u64 {
        bytes_of(self.all())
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
                None => self.here = self.later.next()?.iter(),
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
}
