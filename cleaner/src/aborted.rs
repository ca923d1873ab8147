//! Lookup of the aborted transactions in an offset range.

use std::collections::HashMap;
use std::sync::Arc;

use alluvium_record_format::{Offset, ProducerId};
use alluvium_recovery::AbortScan;
use alluvium_recovery::evidence::Ledger;
use alluvium_segment::Segment;
use alluvium_sparse_index::{AbortedList, AbortedTxn};

use crate::error::CleanError;
use crate::group::overlapping;
use crate::host::{CleanHost, Progress};
use crate::options::CleanOptions;
use crate::recorded::file_error;

/// Replaces the transaction indexes by the markers for this run, if an index could erase a record.
/// The first pass notices a missing entry, and the caller then sets `is_incomplete`.
pub(crate) fn confirm(
    segments: &[Arc<Segment>],
    options: &mut CleanOptions,
    is_incomplete: bool,
    host: &mut dyn CleanHost,
) -> Result<(), CleanError> {
    let Some(first) = segments.first().filter(|_| is_incomplete || options.aborted.is_none())
    else {
        return Ok(());
    };
    let (start, end, dir) = (first.base_offset(), options.first_uncleanable, first.dir());
    options.aborted = None;
    let (listed, is_incomplete) = match collect_aborted(segments, options, start, end) {
        Err(error) if error.is_corruption() => (Vec::new(), true),
        listed => (listed?, is_incomplete),
    };
    let ledger = Ledger::read(dir.io(), &dir.path()).map_err(file_error)?;
    let has_loss = ledger.lost().iter().any(|it| it.end > options.first_dirty);
    let is_old = |it: &&AbortedTxn| it.first_offset < options.indexed_from;
    let oldest = listed.iter().filter(is_old).map(|it| it.first_offset).min();
    let Some(from) = (is_incomplete || has_loss).then_some(start).or(oldest) else { return Ok(()) };
    let listed: HashMap<_, _> = listed.iter().map(|it| (extent(it), it)).collect();
    let later = overlapping(segments, from, Offset::MAX);
    let mut scan = AbortScan::new(later.first().map_or(from, |it| it.base_offset()), ledger.lost());
    let mut derived = Vec::new();
    for segment in later.iter().filter(|it| it.size_bytes() > 0) {
        if segment.base_offset() >= end && scan.is_decided_below(end) {
            break;
        }
        derived.extend(scan.segment(segment, end).map_err(CleanError::segment)?);
        host.progress(Progress::read(segment.size_bytes().into()))?;
    }
    // Compaction changes the last stable offsets that a scan finds, and Kafka keeps the old ones.
    let as_listed = |txn: AbortedTxn| listed.get(&extent(&txn)).map_or(txn, |it| **it);
    options.aborted = Some(derived.into_iter().map(as_listed).collect());
    Ok(())
}

const fn extent(txn: &AbortedTxn) -> (ProducerId, Offset, Offset) {
    (txn.producer_id, txn.first_offset, txn.last_offset)
}

/// Collects the aborted transactions that overlap `cleanable`. `segments` is the whole log.
///
/// A search of the indexes can pass all later segments, so a run searches them once and not for
/// each segment.
pub(crate) fn aborts_of_run(
    segments: &[Arc<Segment>],
    cleanable: &[Arc<Segment>],
    options: &CleanOptions,
) -> Result<AbortedList, CleanError> {
    let ([first, ..], [.., last]) = (cleanable, cleanable) else {
        return Ok(AbortedList::default());
    };
    let next = segments.get(segments.partition_point(|it| it.base_offset() <= last.base_offset()));
    let end = next.map_or(Offset::MAX, |next| next.base_offset());
    let mut txns = collect_aborted(segments, options, first.base_offset(), end)?;
    // The caller's list can be in any order, which would make each search scan it.
    txns.sort_by_key(|txn| txn.last_offset);
    Ok(txns.into_iter().collect())
}

/// Returns the aborted transactions that overlap `from..to`.
///
/// Uses the list in `options` if there is one. Otherwise reads the transaction indexes, starting at
/// the segment that contains `from`. The search can continue past `to`, because an abort marker may
/// be in a later segment than its data.
///
/// Source: `LocalLog.collectAbortedTransactions` in Kafka.
pub(crate) fn collect_aborted(
    segments: &[Arc<Segment>],
    options: &CleanOptions,
    from: Offset,
    to: Offset,
) -> Result<Vec<AbortedTxn>, CleanError> {
    let touches = |txn: &&AbortedTxn| txn.last_offset >= from && txn.first_offset < to;
    if let Some(aborted) = &options.aborted {
        return Ok(aborted.iter().filter(touches).copied().collect());
    }
    let start = segments.partition_point(|segment| segment.base_offset() <= from);
    let mut found = Vec::new();
    // A roll can delete an empty active segment at any time.
    for segment in segments[start.saturating_sub(1)..].iter().filter(|it| it.size_bytes() > 0) {
        let part = segment.collect_aborted(from, to).map_err(CleanError::segment)?;
        found.extend(part.txns);
        if part.is_complete {
            break;
        }
    }
    Ok(found)
}
