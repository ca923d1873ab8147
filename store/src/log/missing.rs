//! Finds lost records.

use std::ops::Range;
use std::path::PathBuf;

use alluvium_log_manager::Log as RawLog;

use super::OpenLog;
use crate::disk::tiering::Tiering;
use crate::values::error::{Result, range_of};
use crate::values::units::from_offset;

impl OpenLog {
    /// See [`Log::missing_offsets`](crate::Log::missing_offsets).
    pub(crate) fn missing_offsets(&self) -> Result<Vec<Range<u64>>> {
        // The local segments first, so that one that is uploaded meanwhile is still searched.
        let mut found = self.raw.missing_offsets()?;
        if let Some(tiering) = self.disk.tiering() {
            found.extend(tiering.missing_offsets(&self.raw)?);
        }
        Ok(merged(found.iter().map(range_of).collect()))
    }
}

/// Returns the lost offsets, and the corrupt ones that recovery found. Sends no request.
pub(crate) fn unreadable(log: &RawLog, tiering: Option<&Tiering>) -> Vec<Range<u64>> {
    let missing =
        log.missing_offsets().unwrap_or_else(|_| log.hosting().missing_at_open().to_vec());
    let missing = missing.into_iter().map(|it| it.offsets);
    let remote = tiering.into_iter().flat_map(|it| it.known_missing(log));
    let found = (missing.chain(remote).chain(log.hosting().corrupt_offsets()))
        .filter(|it| it.end >= log.log_start_offset() && !log.hosting().is_gap_accepted(it.clone()))
        .filter(|it| it.end > log.log_start_offset() || log.hosting().missing_start().is_some())
        .map(|it| from_offset(it.start)..from_offset(it.end));
    merged(found.collect())
}

/// Returns the path of the active segment if the file has been deleted.
pub(crate) fn lost_active_segment(log: &RawLog) -> Option<PathBuf> {
    log.serving().segment_list().1.pop()?.missing_file()
}

/// Sorts `ranges`, and drops those that an earlier one contains.
fn merged(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|it| it.start);
    ranges.dedup_by(|later, earlier| later.end <= earlier.end);
    ranges
}
