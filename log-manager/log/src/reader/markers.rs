//! Reads ahead for the markers that decide transactions.
//!
//! The transaction index is not enough: a running broker writes it after the marker, a crash can
//! lose its last entries, and it has no checksum.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use alluvium_record_format::{BatchHeader, Entry, Offset, ProducerId};
use alluvium_recovery::{BatchContent, ProducerBatch};

use super::error::ReadError;
use super::options::after;
use super::record::BatchMeta;
use super::source::Chunk;
use crate::read::MissingOffsets;

const FETCH_BYTES: u32 = 256 << 10;

/// All batches of a log, whatever their isolation. See [`RecordSource`](super::RecordSource).
pub(super) trait Batches {
    fn fetch(&mut self, offset: Offset, max: u32, chunk: &mut Chunk) -> Result<(), ReadError>;
    fn header_at(&mut self, offset: Offset) -> Result<Option<BatchHeader>, ReadError>;
    fn missing_at(&self, offset: Offset) -> Result<Option<MissingOffsets>, ReadError>;
}

/// The transaction outcomes between the reader and the furthest marker that it has needed.
#[derive(Debug, Default)]
pub(super) struct Markers {
    /// For each run of equal outcomes, the offset of its last marker and whether it aborts.
    outcomes: HashMap<ProducerId, VecDeque<(Offset, bool)>>,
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

    fn restart(&mut self, offset: Offset) {
        self.outcomes.clear();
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
        let mut index = 0;
        while let Ok(entry) = self.chunk.verified(index)
            && (self.scanned.end..bound).contains(&entry.last_offset())
        {
            if let Entry::Batch(batch) = entry {
                let read = ProducerBatch::read(&batch);
                if let Some(read) = read.map_err(ReadError::corrupt(&self.chunk.path))?
                    && let BatchContent::Marker(marker) = read.content
                {
                    let runs = self.outcomes.entry(read.producer_id).or_default();
                    let extends = runs.back().is_some_and(|run| run.1 == marker.is_abort);
                    runs.truncate(runs.len() - usize::from(extends));
                    runs.push_back((read.last_offset, marker.is_abort));
                }
                self.anchor = Some(*batch.header());
            }
            self.scanned.end = after(entry.last_offset());
            index += entry.bytes().len();
        }
        Ok(index > 0)
    }
}
