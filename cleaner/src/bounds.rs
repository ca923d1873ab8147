//! Checks the caller's segments, and narrows its range to the records that are safe to compact.

use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_segment::{Segment, SegmentError, Suffix};

use crate::{CleanError, CleanOptions};

/// Fails unless `segments` are the log's current ones, in order and without a gap in the list.
pub(crate) fn check(segments: &[Arc<Segment>], options: &CleanOptions) -> Result<(), CleanError> {
    let Some(dir) = segments.first().map(|it| it.dir()).filter(|_| !options.is_for_open_log) else {
        return Ok(());
    };
    let is_current = |it: &Arc<Segment>| {
        Arc::ptr_eq(it.dir(), dir) && it.suffix() == Suffix::None && !it.is_deleted()
    };
    if !segments.is_sorted_by(|a, b| a.base_offset() < b.base_offset()) {
        return Err(CleanError::refused(dir, "the segments are not in offset order"));
    }
    // An open log checks each replacement, and its retention changes the files concurrently.
    if options.dry_run || dir.has_owner() {
        return Ok(());
    }
    if options.compacts == Some(false) {
        let reason = format!("{NOT_COMPACTED}; if that is wrong, set `CleanOptions::compacted`");
        return Err(CleanError::refused(dir, reason));
    }
    if let Some(stale) = segments.iter().find(|it| !is_current(it)).map(|it| it.base_offset()) {
        return Err(CleanError::refused(
            dir,
            format!("segment {stale} was replaced, or is of another log"),
        ));
    }
    let listed = dir.base_offsets().map_err(CleanError::segment)?;
    // A tombstone can be all that hides a record of an omitted segment.
    match listed.iter().zip(segments).find(|(base, it)| **base < it.base_offset()) {
        Some((base, _)) => {
            Err(CleanError::refused(dir, format!("the segments omit segment {base}")))
        }
        None => Ok(()),
    }
}

/// Ends the dirty range at a segment boundary, below the high watermark, the first writer and the
/// minimum compaction lag.
pub(crate) fn narrow(
    segments: &[Arc<Segment>],
    options: &mut CleanOptions,
) -> Result<(), SegmentError> {
    let Some(last) = segments.last().filter(|_| !options.is_for_open_log) else { return Ok(()) };
    let active = segments.iter().find(|it| it.has_writer()).map(|it| it.base_offset());
    let dirty = crate::group::overlapping(segments, options.first_dirty, options.first_uncleanable);
    let young = crate::lags::first_young(
        dirty,
        options.min_lag_ms,
        options.now,
        Segment::confirmed_timestamp,
    )?;
    let bound = active
        .into_iter()
        .chain(young)
        .chain(options.high_watermark)
        .fold(options.first_uncleanable, Ord::min);
    let end = (bound > last.base_offset()).then(|| last.tail()).transpose()?;
    // The first pass reports a corrupt end.
    let end = end.map(|it| if it.damage.is_some() { bound } else { it.next_offset });
    options.first_dirty = options.first_dirty.max(Offset::new(0));
    if let Some(end) = end.filter(|end| *end <= bound) {
        // Without its last batch, the log would use those offsets again.
        (options.first_uncleanable, options.high_watermark) = (end, Some(end));
    } else {
        let bases = segments.iter().map(|it| it.base_offset());
        options.first_uncleanable = bases.take_while(|it| *it <= bound).last().unwrap_or(bound);
    }
    Ok(())
}

/// Makes the records and markers durable that supersede older records. An open log does so itself.
pub(crate) fn flush(segments: &[Arc<Segment>], options: &CleanOptions) -> Result<(), SegmentError> {
    let Some(dir) = segments.first().map(|it| it.dir()) else { return Ok(()) };
    if options.dry_run || options.is_for_open_log || dir.has_owner() {
        return Ok(());
    }
    let mut newer = crate::group::overlapping(segments, options.first_dirty, Offset::MAX).iter();
    newer.try_for_each(|segment| segment.flush_log()).and_then(|()| dir.sync_names())
}

pub(crate) const NOT_COMPACTED: &str = "its `cleanup.policy` lacks `compact`";
