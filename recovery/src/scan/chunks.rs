//! Finds the batches in a chunk that starts at an arbitrary position.

use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_record_format::Offset;

use super::candidates::next_candidate;
use super::walk::to_usize;
use super::{FoundBatch, LogFile, Step, Walk};
use crate::FileError;

/// Finds batches with a valid CRC that start in `range`, in file order.
///
/// The stitcher decides which are real. The result may be incomplete: the search ends when `stop`
/// is set, or when false candidates have cost as many bytes as the chunk holds.
pub(super) fn find_batches(
    file: &LogFile,
    range: (u32, u32),
    segment_base: Offset,
    stop: &AtomicBool,
) -> Result<Vec<FoundBatch>, FileError> {
    let (start, end) = range;
    let mut found = Vec::new();
    let mut walk = Walk::content(file, start);
    let mut budget = to_usize(end.saturating_sub(start));
    let mut from = start;
    while let Some(candidate) = next_candidate(&mut walk, (from, end), segment_base)? {
        let before = found.len();
        walk.jump(candidate);
        let wasted = follow(&mut walk, end, stop, &mut found)?;
        budget = budget.saturating_sub(wasted);
        let reached = found.last().filter(|_| found.len() > before).map(|batch| batch.end().get());
        if reached >= Some(end) || budget == 0 || stop.load(Ordering::Relaxed) {
            break;
        }
        // Resume after the last batch found, or one byte after a false candidate.
        from = reached.unwrap_or(candidate.saturating_add(1));
    }
    Ok(found)
}

/// Walks to the end of the chunk or the first invalid batch. Returns the bytes read in vain.
fn follow(
    walk: &mut Walk<'_>,
    end: u32,
    stop: &AtomicBool,
    found: &mut Vec<FoundBatch>,
) -> Result<usize, FileError> {
    while walk.position() < end && !stop.load(Ordering::Relaxed) {
        match walk.step()? {
            Step::Batch(batch) => found.push(batch),
            Step::Bad(batch, _) => return Ok(to_usize(batch.size_bytes)),
            Step::Damage(_) | Step::End => break,
        }
    }
    Ok(0)
}
