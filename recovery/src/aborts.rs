//! Derives the entries of a transaction index from the markers in the log.
//!
//! The index has no checksum and can be lost, so it supplies only what the batches leave open.

use std::collections::HashMap;
use std::ops::Range;

use alluvium_record_format::{Batch, Entry, Offset, Position, ProducerId};
use alluvium_segment::{FileKind, Segment, SegmentError, SegmentFileName};
use alluvium_sparse_index::AbortedTxn;

use crate::{BatchContent, FileError, ProducerBatch, read_snapshot};

/// The entries of a transaction index, by producer and marker offset.
type Listed = HashMap<(ProducerId, Offset), AbortedTxn>;

/// Follows the transactions of a log through consecutive segments.
#[derive(Debug)]
pub struct AbortScan {
    /// The first offset of each open transaction.
    open: HashMap<ProducerId, Offset>,
    /// The offset of a batch that compaction has emptied, if its marker has not followed yet.
    emptied: HashMap<ProducerId, Offset>,
    /// For each known producer, the lowest offset at which its next transaction can start.
    floors: HashMap<ProducerId, Offset>,
    /// Whether an unknown producer has no open transaction.
    is_start_known: bool,
    /// The offsets up to the scan's position of which it has seen every batch.
    seen: Range<Offset>,
    lost: Vec<Range<Offset>>,
    undated: Option<Offset>,
}

impl AbortScan {
    /// Starts at offset `base` without any known producer. `lost` has the log's
    /// [accepted losses](crate::evidence::Ledger::lost).
    #[must_use]
    pub fn new(base: Offset, lost: &[Range<Offset>]) -> Self {
        let (open, emptied, floors) = Default::default();
        Self {
            open,
            emptied,
            floors,
            is_start_known: false,
            seen: base..base,
            lost: lost.into(),
            undated: None,
        }
    }

    /// Starts at `segment`, with the producers of its snapshot if that is intact.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the snapshot cannot be read.
    pub fn at(
        segment: &Segment,
        log_start: Offset,
        lost: &[Range<Offset>],
    ) -> Result<Self, FileError> {
        let (dir, base) = (segment.dir(), segment.base_offset());
        let mut scan = Self::new(base, lost);
        let path = dir.file_path(SegmentFileName::new(base, FileKind::Snapshot));
        let producers = match read_snapshot(dir.io(), &path) {
            Err(error) if error.is_not_found() || error.damage().is_some() => None,
            read => Some(read?),
        };
        scan.is_start_known = producers.is_some() || base <= log_start;
        for producer in producers.into_iter().flatten() {
            let (id, first) = (producer.producer_id, producer.current_txn_first_offset);
            scan.floors.insert(id, first.unwrap_or(base));
            scan.open.extend(first.map(|it| (id, it)));
        }
        Ok(scan)
    }

    /// Returns whether every transaction that the scan has seen start below `end` has ended.
    #[must_use]
    pub fn is_decided_below(&self, end: Offset) -> bool {
        self.open.values().chain(self.emptied.values()).all(|first| *first >= end)
    }

    /// Returns an abort marker of which neither the index nor the scan knows the first offset.
    #[must_use]
    pub const fn undated(&self) -> Option<Offset> {
        self.undated
    }

    /// Returns the aborted transactions that end in the next segment. Stops once all those are
    /// decided that start below `end`.
    ///
    /// A transaction that is open at an accepted loss counts as aborted, and ends there. After a
    /// corrupt batch, the rest comes from the index.
    ///
    /// # Errors
    ///
    /// Returns the failure to read the segment, or to read its index after a corrupt batch.
    pub fn segment(
        &mut self,
        segment: &Segment,
        end: Offset,
    ) -> Result<Vec<AbortedTxn>, SegmentError> {
        let indexed = match segment.aborted() {
            Err(error) if !error.is_corruption() => return Err(error),
            indexed => indexed,
        };
        let listed = indexed.iter().flatten().map(|it| ((it.producer_id, it.last_offset), *it));
        let (listed, mut aborts) = (listed.collect(), Vec::new());
        if !self.walk(segment, end, &listed, &mut aborts)? {
            let seen = self.seen.end;
            aborts.extend(indexed?.into_iter().filter(|it| it.last_offset >= seen));
            *self = Self { undated: self.undated, ..Self::new(Offset::MAX, &self.lost) };
        }
        Ok(aborts)
    }

    /// Returns false if corruption stops it.
    fn walk(
        &mut self,
        segment: &Segment,
        end: Offset,
        listed: &Listed,
        aborts: &mut Vec<AbortedTxn>,
    ) -> Result<bool, SegmentError> {
        let mut walker = segment.walk(Position::new(0))?.verifying();
        self.skip_to(segment.base_offset(), aborts);
        while self.seen.end < end || !self.is_decided_below(end) {
            let entry = match walker.next_entry() {
                Err(error) if error.is_corruption() => return Ok(false),
                entry => entry?,
            };
            let Some(entry) = entry else { return Ok(walker.tail().is_none()) };
            if let Entry::Batch(batch) = &entry
                && !self.visit(batch, listed, aborts)
            {
                return Ok(false);
            }
            self.seen.end = after(entry.last_offset());
        }
        Ok(true)
    }

    /// Returns false if the batch is corrupt, although its CRC is valid.
    fn visit(&mut self, batch: &Batch<'_>, listed: &Listed, aborts: &mut Vec<AbortedTxn>) -> bool {
        let header = batch.header();
        // No CRC covers the base offset.
        if header.last_offset() < self.seen.end {
            return false;
        }
        // Compaction has left an empty batch, and may have removed its marker.
        let next =
            if header.is_empty() { after(header.last_offset()) } else { header.base_offset() };
        self.skip_to(next, aborts);
        if !header.attributes().is_transactional() {
            return true;
        }
        let Ok(read) = ProducerBatch::read(batch) else { return false };
        match read {
            Some(it) if header.is_empty() && it.content == BatchContent::Data => {
                self.emptied.insert(it.producer_id, it.base_offset);
            }
            read => aborts.extend(read.and_then(|it| self.apply(&it, listed))),
        }
        true
    }

    /// Passes the absent offsets below `next`, and adds the transactions that end at a loss there.
    pub fn skip_to(&mut self, next: Offset, aborts: &mut Vec<AbortedTxn>) {
        let from = self.seen.end;
        if from == next {
            return;
        }
        self.seen = next..next;
        if self.lost.iter().any(|it| it.start < next && from < it.end) {
            let mut open: Vec<_> = self.open.drain().collect();
            open.sort_unstable_by_key(|(_, first)| *first);
            self.floors.extend(open.iter().map(|(producer, _)| (*producer, next)));
            let (stable, last) = (open.first().map_or(from, |it| it.1), before(next));
            aborts.extend(open.iter().map(|it| AbortedTxn::new(it.0, it.1, last, stable)));
        }
    }

    fn apply(&mut self, batch: &ProducerBatch, listed: &Listed) -> Option<AbortedTxn> {
        let (producer, last) = (batch.producer_id, batch.last_offset);
        if batch.content == BatchContent::Data {
            self.open.entry(producer).or_insert(batch.base_offset);
            return None;
        }
        let (began, floor) =
            (self.open.remove(&producer), self.floors.insert(producer, after(last)));
        let emptied = self.emptied.remove(&producer);
        if !matches!(batch.content, BatchContent::Marker(marker) if marker.is_abort) {
            return None;
        }
        let entry = listed.get(&(producer, last));
        // The transaction can have started among the batches that the scan has not seen.
        let unseen = floor.unwrap_or(Offset::new(0))..self.seen.start.min(began.unwrap_or(last));
        let first = entry
            .map(|it| it.first_offset)
            .filter(|it| unseen.contains(it))
            .or(began)
            .or(emptied)?;
        if floor.is_none() && !self.is_start_known && entry.is_none() {
            self.undated = Some(last);
        }
        let bounds = self.open.values().copied().chain(entry.map(|it| it.last_stable_offset));
        Some(AbortedTxn::new(producer, first, last, bounds.fold(after(last), Offset::min)))
    }
}

const fn after(offset: Offset) -> Offset {
    Offset::new(offset.get().saturating_add(1))
}

const fn before(offset: Offset) -> Offset {
    Offset::new(offset.get().saturating_sub(1))
}
