//! Reads ahead for the markers that decide transactions.
//!
//! The transaction index is not enough: a running broker writes it after the marker, a crash can
//! lose its last entries, and it has no checksum.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;

use alluvium_record_format::{BatchHeader, Entry, Offset, ProducerId};
use alluvium_recovery::{BatchContent, ProducerBatch};

use super::error::ReadError;
use super::options::after;
use super::overlap;
use super::record::BatchMeta;
use super::source::Chunk;
use crate::read::MissingOffsets;

const FETCH_BYTES: u32 = 256 << 10;

type Outcomes = HashMap<ProducerId, VecDeque<(Offset, bool)>>;

/// All batches of a log, whatever their isolation. See [`RecordSource`](super::RecordSource).
pub(super) trait Batches {
    fn fetch(&mut self, offset: Offset, max: u32, chunk: &mut Chunk) -> Result<(), ReadError>;
    fn header_at(&mut self, offset: Offset) -> Result<Option<BatchHeader>, ReadError>;
    fn missing_at(&self, offset: Offset) -> Result<Option<MissingOffsets>, ReadError>;
    /// Returns the accepted losses.
    fn lost(&self) -> Result<Vec<Range<Offset>>, ReadError>;
}

/// The transaction outcomes between the reader and the furthest marker that it has needed.
#[derive(Debug, Default)]
pub(super) struct Markers {
    /// For each run of equal outcomes, the offset of its last marker and whether it aborts.
    outcomes: Outcomes,
    /// The producers that have written data since their last marker.
    open: HashSet<ProducerId>,
    /// The offsets that `outcomes` covers.
    scanned: Range<Offset>,
    /// The last batch scanned.
    anchor: Option<BatchHeader>,
    chunk: Chunk,
}

/// A clone scans again.
impl Clone for Markers {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Markers {
    /// Drops the outcomes below `offset`, or all of them if the scanned range has changed.
    pub(super) fn revalidate(
        &mut self,
        log: &mut impl Batches,
        offset: Offset,
    ) -> Result<(), ReadError> {
        let Some(old) = self.anchor.filter(|_| self.scanned.contains(&offset)) else {
            self.restart(offset);
            return Ok(());
        };
        if log.header_at(old.last_offset())?.is_none_or(|new| new.as_bytes() != old.as_bytes()) {
            self.restart(offset);
        }
        self.scanned.start = offset;
        self.outcomes.retain(|_, runs| {
            runs.drain(..runs.partition_point(|(marker, _)| *marker < offset));
            !runs.is_empty()
        });
        Ok(())
    }

    /// Returns whether the producer's first marker in `offsets` aborts, or `None` without one.
    /// An accepted loss before that marker counts as an abort, because the outcome is unknown.
    pub(super) fn is_aborted(
        &mut self,
        log: &mut impl Batches,
        producer: ProducerId,
        offsets: Range<Offset>,
    ) -> Result<Option<bool>, ReadError> {
        loop {
            if let Some(runs) = self.outcomes.get(&producer)
                && let Some(run) = runs.get(runs.partition_point(|run| run.0 < offsets.start))
            {
                return Ok(Some(run.1));
            }
            if !self.scan(log, offsets.clone())? {
                return Ok(None);
            }
        }
    }

    /// Returns the offset after the last batch scanned.
    pub(super) const fn scanned_end(&self) -> Offset {
        self.scanned.end
    }

    pub(super) fn has_scanned(&self, offset: Offset) -> bool {
        self.scanned.contains(&offset)
    }

    /// Frees the read buffer of a search that is kept for later.
    pub(super) fn without_buffer(self) -> Self {
        Self { chunk: Chunk::default(), ..self }
    }

    fn restart(&mut self, offset: Offset) {
        self.outcomes.clear();
        self.open.clear();
        (self.scanned, self.anchor) = (offset..offset, None);
    }

    /// Scans one more chunk below the end of `offsets`. Returns whether it had any batches.
    ///
    /// Fails at lost offsets inside `offsets`, because a later marker may end another transaction.
    fn scan(&mut self, log: &mut impl Batches, offsets: Range<Offset>) -> Result<bool, ReadError> {
        let (next, bound) = (self.scanned.end, offsets.end);
        log.fetch(next, FETCH_BYTES, &mut self.chunk)?;
        if let Some(lost) = self.chunk.loss.take().filter(|_| next < bound) {
            return Err(ReadError::Missing(lost));
        }
        if next > offsets.start
            && next < bound
            && self.chunk.entry(0).ok().is_none_or(|it| BatchMeta::of(&it).base_offset > next)
            && let Some(missing) = log.missing_at(next)?
        {
            return Err(ReadError::Missing(missing));
        }
        let (mut index, mut lost) = (0, None);
        while let Ok(entry) = self.chunk.verified(index)
            && (self.scanned.end..bound).contains(&entry.last_offset())
        {
            if let Entry::Batch(batch) = entry {
                let gap = self.scanned.end..batch.header().base_offset();
                if !(gap.is_empty() || self.open.is_empty()) && is_lost(log, &mut lost, &gap)? {
                    self.open.drain().for_each(|it| end(&mut self.outcomes, it, gap.start, true));
                }
                let read = ProducerBatch::read(&batch);
                let read = read.map_err(ReadError::corrupt(&self.chunk.path))?;
                match read.filter(|it| it.is_transactional).map(|it| (it.producer_id, it.content)) {
                    Some((producer, BatchContent::Marker(marker))) => {
                        self.open.remove(&producer);
                        end(&mut self.outcomes, producer, entry.last_offset(), marker.is_abort);
                    }
                    Some((producer, BatchContent::Data)) => _ = self.open.insert(producer),
                    _ => {}
                }
                self.anchor = Some(*batch.header());
            }
            self.scanned.end = after(entry.last_offset());
            index += entry.bytes().len();
        }
        Ok(index > 0)
    }
}

/// Ends the producer's transaction at `marker`.
fn end(outcomes: &mut Outcomes, producer: ProducerId, marker: Offset, is_abort: bool) {
    let runs = outcomes.entry(producer).or_default();
    let extends = runs.back().is_some_and(|run| run.1 == is_abort);
    runs.truncate(runs.len() - usize::from(extends));
    runs.push_back((marker, is_abort));
}

/// Returns whether `gap` has an accepted loss. `known` caches the list, which can cost a read.
fn is_lost(
    log: &impl Batches,
    known: &mut Option<Vec<Range<Offset>>>,
    gap: &Range<Offset>,
) -> Result<bool, ReadError> {
    let lost = known.take().map_or_else(|| log.lost(), Ok)?;
    Ok(known.insert(lost).iter().any(|it| overlap(it, gap)))
}
