//! Keeps the cleaner's output from filling the device's queue.
//!
//! On ext4, an append waits while a journal commit writes its inode's block. That write in turn
//! waits for all the data that is queued before it.

use std::fs::File;
use std::ops::Range;

use alluvium_platform::file::{start_writeback, write_back};
use alluvium_segment::{FileKind, Segment, SegmentError};

/// Writeback starts at this interval, so that the disk works concurrently with the cleaner.
const STEP_BYTES: u64 = 2 << 20;

/// If `written` has completed a step, waits for the earlier steps and then starts its writeback.
pub(crate) fn pace_writeback(segment: &Segment, written: Range<u64>) -> Result<(), SegmentError> {
    let step_start = written.start - written.start % STEP_BYTES;
    if written.end < step_start + STEP_BYTES {
        return Ok(());
    }
    let pace = || {
        // A separate descriptor leaves a writeback error for a sync to report.
        let Ok(file) = File::open(segment.path(FileKind::Log)) else { return Ok(()) };
        let earlier = step_start.saturating_sub(STEP_BYTES)..step_start;
        if !earlier.is_empty() && write_back(&file, earlier.start, STEP_BYTES).is_err() {
            // Now, because a descriptor that the pool opens later would not get the error.
            return segment.flush_log();
        }
        // Only a hint: the final fsync reports write errors.
        drop(start_writeback(&file));
        Ok(())
    };
    segment.while_open(pace)?
}
