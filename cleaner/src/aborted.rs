//! Lookup of the aborted transactions in an offset range.

use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_segment::Segment;
use alluvium_sparse_index::{AbortedList, AbortedTxn};

use crate::error::CleanError;
use crate::options::CleanOptions;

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
