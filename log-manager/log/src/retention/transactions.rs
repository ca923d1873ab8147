//! Finds the offsets at which a log can start without splitting a transaction.
//!
//! A *pause* is an offset at which no transaction is open. The producer snapshots say whether a
//! segment starts at one. Only if it does not is the segment before it read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use alluvium_record_format::{Offset, Position, ProducerId};
use alluvium_recovery::read_snapshot;
use alluvium_segment::{BatchWalker, FileKind, Segment, SegmentFileName, WalkStep};

use crate::sync::Mutex;

/// The longest chain of overlapping transactions that retention waits for. Each can keep a segment.
const MAX_OVERLAPS: usize = 8;

/// Where retention stops, so that a transaction stays whole.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stop {
    /// At the start of the segment that has this offset.
    Segment(Offset),
    /// Inside a segment, which becomes the first. The log start offset must move here.
    Pause(Offset),
}

impl Stop {
    pub(super) const fn offset(self) -> Offset {
        let (Self::Segment(offset) | Self::Pause(offset)) = self;
        offset
    }
}

/// The last pause of each segment that has been read, by base offset and size. A size limit is
/// evaluated every few appends while it waits for a transaction.
#[derive(Debug, Default)]
pub(crate) struct LastPauses(Mutex<BTreeMap<(Offset, u32), Reading>>);

/// What a segment shows about its transactions.
#[derive(Clone, Copy, Debug)]
struct Reading {
    last_pause: Option<Offset>,
    /// The first offset of the oldest transaction that a deletion below the segment would split.
    oldest_open: Option<Offset>,
}

impl LastPauses {
    /// Returns where to stop if the segments before the last of `segments` have expired, or `None`
    /// if deleting them splits no transaction.
    ///
    /// Keeping the start of one transaction can keep the end of another. If they overlap without a
    /// pause, every offset splits one, and waiting would stop retention for ever. Then only those
    /// stay whole that reach the last segment. The others have expired entirely.
    pub(super) fn stop(&self, segments: &[&Segment], log_start: Offset) -> Option<Stop> {
        let last = segments.last().filter(|it| it.base_offset() > log_start)?;
        let unexpired = oldest_open_at(last)?;
        self.0.lock().retain(|(base, _), _| *base >= segments[0].base_offset());
        let mut kept_from = unexpired;
        for _ in 0..MAX_OVERLAPS {
            // An earlier deletion has split this transaction already.
            let Some(index) = segments.iter().rposition(|it| it.base_offset() <= kept_from) else {
                break;
            };
            // A snapshot lists only earlier offsets, unless it is another segment's.
            let [first, next, ..] = segments[index..] else { break };
            let Reading { last_pause, oldest_open } = self.of(first, next, log_start);
            if let Some(pause) = last_pause {
                return Some(Stop::Pause(pause.min(kept_from)));
            }
            let Some(earlier) = oldest_open else {
                return Some(Stop::Segment(kept_from));
            };
            kept_from = earlier;
        }
        Some(Stop::Segment(unexpired))
    }

    fn of(&self, segment: &Segment, next: &Segment, log_start: Offset) -> Reading {
        let key = (segment.base_offset(), segment.size_bytes());
        let known = self.0.lock().get(&key).copied();
        known.unwrap_or_else(|| {
            let open = surviving_at(segment, next);
            let oldest_open = open.iter().map(|(_, first)| *first).min();
            let reading =
                Reading { last_pause: pauses(segment, open, log_start).last(), oldest_open };
            self.0.lock().insert(key, reading);
            reading
        })
    }
}

/// Returns the first pause after `base`, the base offset of one of `segments`, unless it follows
/// the segments of the transactions that are open there.
pub(crate) fn pause_after<'a>(
    segments: impl Iterator<Item = &'a Arc<Segment>>,
    base: Offset,
    log_start: Offset,
) -> Option<Offset> {
    let mut later = segments.skip_while(|it| it.base_offset() < base).peekable();
    while let Some(segment) = later.next() {
        // Compaction never changes the active segment.
        let open = later.peek().map_or_else(|| open_at(segment), |it| surviving_at(segment, it));
        if open.iter().all(|(_, first)| *first >= base) {
            break;
        }
        if let Some(pause) = pauses(segment, open, log_start).next() {
            return Some(pause);
        }
    }
    None
}

/// Returns the pauses after the start of `segment`, where the transactions in `open` are open. They
/// end at a batch that cannot be read, because retention is the way past it.
///
/// A pause is reported before the markers that lead to it. A consumer that has read every record
/// is at that offset, and has lost nothing.
fn pauses(
    segment: &Segment,
    open: Vec<(ProducerId, Offset)>,
    log_start: Offset,
) -> impl Iterator<Item = Offset> {
    // The marker of a transaction that began below the log start offset can be erased.
    let whole = open.into_iter().filter(|(_, first)| *first >= log_start);
    let mut open: BTreeSet<_> = whole.map(|(producer, _)| producer).collect();
    let mut walker = segment.walk(Position::new(0)).map(BatchWalker::headers_only);
    let mut after_records = segment.base_offset();
    std::iter::from_fn(move || {
        while let WalkStep::Entry(head) = walker.as_mut().ok()?.step().ok()? {
            if head.header.is_none_or(|it| !it.attributes().is_control()) {
                after_records = head.last_offset.checked_add(1)?;
            }
            if let Some(header) = head.header.filter(|it| it.attributes().is_transactional())
                && let Some(producer) = header.producer_id()
            {
                if header.attributes().is_control() {
                    open.remove(&producer);
                } else {
                    open.insert(producer);
                }
            }
            if open.is_empty() {
                return Some(after_records);
            }
        }
        None
    })
}

/// Returns the transactions that are open at the start of `segment`, and still have batches.
///
/// A snapshot also lists those that compaction has since removed. One that is no longer open at
/// `next` has lost its marker if the segment has none, and a marker outlasts its records.
fn surviving_at(segment: &Segment, next: &Segment) -> Vec<(ProducerId, Offset)> {
    let mut open = open_at(segment);
    if !open.is_empty()
        && let Some(continued) = read_open_at(next)
    {
        let ending = open.iter().filter(|it| !continued.contains(it)).map(|it| it.0).collect();
        let removed = without_marker(segment, ending).unwrap_or_default();
        open.retain(|it| !removed.contains(&it.0));
    }
    open
}

/// Returns those of `producers` that have no marker in `segment`, or `None` if a batch cannot be
/// read, because it could be any marker.
fn without_marker(
    segment: &Segment,
    mut producers: BTreeSet<ProducerId>,
) -> Option<BTreeSet<ProducerId>> {
    let mut walker = segment.walk(Position::new(0)).ok()?.headers_only();
    while !producers.is_empty() {
        match walker.step().ok()? {
            WalkStep::Entry(head) => {
                let marker = head.header.filter(|it| it.attributes().is_control());
                if let Some(producer) = marker.and_then(|it| it.producer_id()) {
                    producers.remove(&producer);
                }
            }
            WalkStep::Corrupt(_) => return None,
            WalkStep::End => break,
        }
    }
    Some(producers)
}

fn oldest_open_at(segment: &Segment) -> Option<Offset> {
    open_at(segment).into_iter().map(|(_, first)| first).min()
}

/// Returns the transactions that were open when `segment` was rolled, with their first offsets.
fn open_at(segment: &Segment) -> Vec<(ProducerId, Offset)> {
    // Retention must free a full disk even without the snapshot.
    read_open_at(segment).unwrap_or_default()
}

fn read_open_at(segment: &Segment) -> Option<Vec<(ProducerId, Offset)>> {
    let name = SegmentFileName::new(segment.base_offset(), FileKind::Snapshot);
    let producers = read_snapshot(segment.dir().io(), &segment.dir().file_path(name)).ok()?;
    let open =
        producers.iter().filter_map(|it| Some((it.producer_id, it.current_txn_first_offset?)));
    Some(open.collect())
}
