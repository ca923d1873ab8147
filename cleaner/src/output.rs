//! Writes the `.cleaned` segments of one group.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use alluvium_record_format::{Batch, BatchHeader, Offset, Position};
use alluvium_segment::replace::{remove_cleaned, restrict_cleaned};
use alluvium_segment::{
    ActiveSegment, Birth, PartitionDir, Segment, SegmentConfig, SegmentError, Suffix,
};
use alluvium_sparse_index::AbortedTxn;

use crate::error::CleanError;
use crate::host::CleanHost;
use crate::room::{Room, RoomGuard};
use crate::scan::evict;
use crate::writeback::pace_writeback;

/// Receives the retained batches of a group.
pub(crate) trait Sink {
    /// Takes one complete batch.
    fn push(&mut self, batch: &[u8]) -> Result<(), PushError>;

    /// Takes what is retained of the batch `input`.
    fn push_for(&mut self, _input: &Batch<'_>, cleaned: &[u8]) -> Result<(), PushError> {
        self.push(cleaned)
    }

    /// Takes an entry of the transaction index. Its marker is pushed next.
    fn aborted(&mut self, txn: AbortedTxn) -> Result<(), SegmentError>;

    /// Follows each input entry, which had `read` bytes. Returns whether the scan continues.
    fn end_entry(
        &mut self,
        read: u64,
        host: &mut dyn CleanHost,
    ) -> Result<ControlFlow<()>, CleanError>;

    /// Sets whether subsequent batches should stay in the page cache.
    fn set_cached(&mut self, _yes: bool) -> Result<(), SegmentError> {
        Ok(())
    }

    /// Returns the number of bytes written since the previous call.
    fn take_written(&mut self) -> u64 {
        0
    }
}

/// A buffered writer for the cleaned segments of one group.
///
/// Produces one segment unless its relative offsets or file size would overflow. A rebuilt batch
/// can grow, so a segment may slightly exceed `segment.bytes`, as in Kafka.
///
/// Dropping an unfinished writer deletes its files, also during a panic. Leftover `.cleaned` files
/// would make recovery treat a later swap as incomplete.
#[derive(Debug)]
pub(crate) struct Output<'a> {
    dir: Arc<PartitionDir>,
    config: SegmentConfig,
    /// Base offset of the current segment.
    base: Offset,
    /// The last offset that was pushed.
    last: Option<Offset>,
    /// `None` in a dry run.
    active: Option<ActiveSegment>,
    /// Sealed segments, each with the byte ranges to evict from the page cache.
    done: Vec<(Arc<Segment>, Vec<Range<u64>>)>,
    /// Complete batches that have not been written yet.
    pending: Vec<u8>,
    /// Whether pushed batches should stay in the page cache.
    cached: bool,
    /// Byte ranges of the current segment to evict from the page cache.
    uncached: Vec<Range<u64>>,
    /// Size of the current segment, including pending bytes.
    size: u64,
    written: u64,
    /// The base offsets of all segments whose creation was attempted. `None` in a dry run.
    created: Option<&'a mut Vec<Offset>>,
    guard: Option<RoomGuard>,
    /// The segments of the group. Empty in a dry run.
    inputs: &'a [Arc<Segment>],
    /// Input and output bytes of the whole group.
    read_total: u64,
    pushed_total: u64,
}

/// An error from [`Sink::push`].
#[derive(Debug)]
pub(crate) enum PushError {
    /// The batch does not start after the previous one, or it ends before it starts.
    OutOfOrder(Offset),
    Write(SegmentError),
}

impl<'a> Output<'a> {
    /// Creates a writer that only counts bytes, until [`begin`](Self::begin) is called.
    pub(crate) fn dry(dir: &Arc<PartitionDir>, base: Offset, config: SegmentConfig) -> Self {
        Self {
            dir: Arc::clone(dir),
            config,
            base,
            last: None,
            active: None,
            done: Vec::new(),
            pending: Vec::new(),
            cached: true,
            uncached: Vec::new(),
            size: 0,
            written: 0,
            created: None,
            guard: None,
            inputs: &[],
            read_total: 0,
            pushed_total: 0,
        }
    }

    /// Creates the first `.cleaned` segment. Adds the base offset of each segment to `created`
    /// before its files exist.
    pub(crate) fn begin(
        &mut self,
        inputs: &'a [Arc<Segment>],
        created: &'a mut Vec<Offset>,
        room: Option<Room>,
    ) -> Result<(), SegmentError> {
        self.inputs = inputs;
        (self.created, self.guard) = (Some(created), room.map(RoomGuard::new));
        self.create(self.base)
    }

    /// Seals and fsyncs the segments, and gives them the modification time of `last`.
    pub(crate) fn finish(mut self, last: &Segment) -> Result<Vec<Arc<Segment>>, SegmentError> {
        let finished = self.seal().and_then(|()| {
            let age = last.modified()?;
            for (segment, uncached) in &self.done {
                segment.flush()?;
                evict(segment, uncached);
                segment.set_modified(age)?;
            }
            Ok(())
        });
        finished?;
        Ok(std::mem::take(&mut self.done).into_iter().map(|(segment, _)| segment).collect())
    }

    fn create(&mut self, base: Offset) -> Result<(), SegmentError> {
        if let Some(created) = &mut self.created {
            created.push(base);
        }
        remove_cleaned(&self.dir, base)?;
        let active = ActiveSegment::create_suffixed(
            &self.dir,
            base,
            Suffix::Cleaned,
            self.config,
            Birth::default(),
        )?;
        restrict_cleaned(self.active.insert(active).segment(), self.inputs)
    }

    /// Seals the current segment and starts a new one at `base`.
    fn roll(&mut self, base: Offset) -> Result<(), SegmentError> {
        // The current segment is empty if the first batch already overflows its relative offsets.
        // Keep it for the swap: recovery uses its name to find the old segment to delete.
        if self.active.is_some() {
            self.seal()?;
            self.create(base)?;
        }
        self.base = base;
        self.size = 0;
        Ok(())
    }

    fn seal(&mut self) -> Result<(), SegmentError> {
        self.write()?;
        if let Some(active) = self.active.take() {
            let segment = Arc::clone(active.segment());
            let uncached = std::mem::take(&mut self.uncached);
            match active.seal() {
                Ok(sealed) => self.done.push((sealed, uncached)),
                Err(error) => {
                    self.done.push((segment, uncached));
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), SegmentError> {
        if let Some(active) = &mut self.active {
            active.set_uncached(!self.cached);
            let start = u64::from(active.append_trusting_crc(&self.pending)?.get());
            let end = start + self.pending.len() as u64;
            if !self.cached {
                self.uncached.push(start..end);
            }
            pace_writeback(active.segment(), start..end)?;
        }
        self.written += self.pending.len() as u64;
        self.pending.clear();
        Ok(())
    }
}

impl Sink for Output<'_> {
    /// Fails if the buffered batches would use the headroom. The next push may write them.
    fn end_entry(
        &mut self,
        read: u64,
        host: &mut dyn CleanHost,
    ) -> Result<ControlFlow<()>, CleanError> {
        self.read_total += read;
        let io_bytes = self.read_total + self.pushed_total;
        if let Some(guard) = self.guard.as_mut().filter(|guard| guard.is_due(io_bytes))
            && let Some(now) = Room::measure(host)?
        {
            let unwritten = self.pending.len() as u64;
            let mut checked = guard.check(now, io_bytes, unwritten);
            if checked.is_err() {
                // Retention may have expired files since the group started.
                host.reclaim_space();
                checked = guard.check(Room::measure(host)?.unwrap_or(now), io_bytes, unwritten);
            }
            checked.map_err(|room| room.refuse(&self.dir.path(), self.pushed_total))?;
        }
        Ok(ControlFlow::Continue(()))
    }

    fn set_cached(&mut self, yes: bool) -> Result<(), SegmentError> {
        if self.cached != yes && !self.pending.is_empty() {
            self.write()?;
        }
        self.cached = yes;
        Ok(())
    }

    fn push(&mut self, batch: &[u8]) -> Result<(), PushError> {
        let (first, last) = ends(batch);
        // This check also ensures that the base offsets of new segments increase.
        if first < self.base || last < first || self.last.is_some_and(|before| first <= before) {
            return Err(PushError::OutOfOrder(first));
        }
        self.last = Some(last);
        let len = batch.len() as u64;
        let fits = [first, last].iter().all(|offset| offset.relative_to(self.base).is_some());
        if !fits || (self.size > 0 && self.size + len > MAX_SEGMENT_BYTES) {
            self.roll(first)?;
        }
        if !self.pending.is_empty() && self.pending.len() + batch.len() > CHUNK_BYTES {
            self.write()?;
        }
        self.pending.extend_from_slice(batch);
        self.size += len;
        self.pushed_total += len;
        Ok(())
    }

    fn aborted(&mut self, txn: AbortedTxn) -> Result<(), SegmentError> {
        self.active.as_ref().map_or(Ok(()), |active| active.segment().append_aborted(txn))
    }

    fn take_written(&mut self) -> u64 {
        std::mem::take(&mut self.written)
    }
}

impl Drop for Output<'_> {
    /// Deletes unfinished output. Files that cannot be deleted are removed by the `LogCleaner`,
    /// when the group is next compacted, or at startup.
    fn drop(&mut self) {
        let active = self.active.take().map(|active| Arc::clone(active.segment()));
        for segment in self.done.iter().map(|(segment, _)| segment).chain(&active) {
            drop(segment.delete_files());
        }
    }
}

impl From<SegmentError> for PushError {
    fn from(source: SegmentError) -> Self {
        Self::Write(source)
    }
}

/// Returns the base offset and last offset of a complete batch.
fn ends(batch: &[u8]) -> (Offset, Offset) {
    match BatchHeader::parse(batch, Position::new(0)) {
        Ok(header) => (header.base_offset(), header.last_offset()),
        Err(_) => (Offset::new(0), Offset::new(0)),
    }
}

/// Size of the write buffer. A larger batch is written in one call.
const CHUNK_BYTES: usize = 256 << 10;

/// Maximum size of a `.log` file.
const MAX_SEGMENT_BYTES: u64 = i32::MAX as u64;

#[cfg(test)]
mod tests {
    use alluvium_record_format::{BatchBuilder, BatchSettings, SimpleRecord};
    use alluvium_segment::FilePool;

    use super::*;

    /// Builds a batch of two records.
    fn batch(base: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(base)));
        for key in [b"a", b"b"] {
            builder.append(&SimpleRecord::new().key(key)).unwrap();
        }
        builder.finish().unwrap().to_vec()
    }

    #[test]
    fn a_new_segment_has_a_higher_base_or_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let dir = PartitionDir::read_only(home.path(), &FilePool::for_this_process());
        let config = SegmentConfig::new();
        let mut output = Output::dry(&dir, Offset::new(10), config);
        let assert_rejected = |output: &mut Output<'_>, base| match output.push(&batch(base)) {
            Err(PushError::OutOfOrder(offset)) => assert_eq!(offset, Offset::new(base)),
            other => panic!("{other:?}"),
        };
        assert_rejected(&mut output, 5);
        output.push(&batch(20)).unwrap();
        assert_rejected(&mut output, 5);
        assert_rejected(&mut output, 20);
        assert_rejected(&mut output, 21);
        // The relative offset overflows, so a new segment starts.
        output.push(&batch(1 << 40)).unwrap();
        assert_eq!(output.base, Offset::new(1 << 40));
        assert_rejected(&mut output, 22);
        assert_eq!(output.base, Offset::new(1 << 40));
    }
}
