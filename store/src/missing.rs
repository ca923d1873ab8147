//! Finding and accepting lost records.

use std::ops::Range;
use std::path::PathBuf;

use alluvium_log_manager::{Log as RawLog, MissingOffsets, ReadError};
use alluvium_recovery::TopicPartition;
use alluvium_segment::{FileKind, SegmentFileName};

use crate::error::{Error, Result};
use crate::log::{Log, LogState};
use crate::tiering::Tiering;
use crate::units::{from_offset, to_offset};

impl Log {
    /// Returns the offset ranges that missing, emptied or truncated segment files have left.
    ///
    /// Reads the end of every segment, and checks that the bucket has the objects of each remote
    /// one. Gaps that compaction left are not included.
    ///
    /// # Errors
    ///
    /// Fails if the log is closed, or if it or its bucket cannot be read.
    pub fn missing_offsets(&self) -> Result<Vec<Range<u64>>> {
        // The local segments first, so that one that is uploaded meanwhile is still searched.
        let mut found = self.raw.missing_offsets()?;
        if let Some(tiering) = self.engine.core.tiering() {
            found.extend(tiering.missing_offsets(&self.raw)?);
        }
        Ok(merged(found.iter().map(range_of).collect()))
    }

    /// Durably accepts the loss of any records in `offsets`. Reads, backups and compaction then
    /// skip the gap.
    ///
    /// Deletes nothing. If a transaction's marker was lost, its earlier records take the outcome of
    /// a later transaction.
    ///
    /// # Errors
    ///
    /// Fails if the log is closed or the decision cannot be stored.
    ///
    /// # Examples
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// let log = alluvium_store::Store::open(&dir)?.log("events")?;
    /// for lost in log.missing_offsets()? {
    ///     eprintln!("giving up on offsets {lost:?}");
    ///     log.accept_missing(lost)?;
    /// }
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    pub fn accept_missing(&self, offsets: Range<u64>) -> Result<()> {
        self.raw.accept_missing(to_offset(offsets.start)..to_offset(offsets.end))?;
        self.engine.cleaner.clear_uncleanable(&TopicPartition::new(self.name(), 0));
        Ok(())
    }
}

impl Error {
    /// Returns the offsets that a read or backup could not get because records are lost. A read can
    /// resume at the end of the range.
    ///
    /// The range can also be an intact batch whose transaction marker may be among lost records.
    #[must_use]
    pub fn missing_offsets(&self) -> Option<Range<u64>> {
        match self.get_ref().downcast_ref() {
            Some(ReadError::Missing(missing)) => Some(range_of(missing)),
            _ => None,
        }
    }
}

/// Returns the lost offsets, and the corrupt ones that recovery found. Sends no request.
pub(crate) fn unreadable(log: &RawLog, tiering: Option<&Tiering>) -> Vec<Range<u64>> {
    let missing = log.missing_offsets().unwrap_or_else(|_| log.missing_at_open().to_vec());
    let missing = missing.into_iter().map(|it| it.offsets);
    let remote = tiering.into_iter().flat_map(|it| it.known_missing(log));
    let found = (missing.chain(remote).chain(log.load_report().unreadable()))
        .filter(|it| it.end >= log.log_start_offset() && !log.is_gap_accepted(it.clone()))
        .filter(|it| it.end > log.log_start_offset() || log.missing_start().is_some())
        .map(|it| from_offset(it.start)..from_offset(it.end));
    merged(found.collect())
}

/// Returns the path of the active segment if the file has been deleted.
pub(crate) fn lost_active_segment(log: &RawLog, state: Option<&LogState>) -> Option<PathBuf> {
    let path = || {
        let (base, _) = *log.segments().last()?;
        Some(log.dir().file_path(SegmentFileName::new(base, FileKind::Log)))
    };
    // Between two calls, the segment can be sealed and expire, or its log can be deleted.
    let lost =
        path().filter(|it| matches!(it.try_exists(), Ok(false)) && path().as_ref() == Some(it));
    // An interrupted truncation has deleted the segment, and will create the next one.
    lost.filter(|_| state.is_none_or(|it| !it.history.is_truncating()))
}

/// Sorts `ranges`, and drops those that an earlier one contains.
fn merged(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|it| it.start);
    ranges.dedup_by(|later, earlier| later.end <= earlier.end);
    ranges
}

fn range_of(missing: &MissingOffsets) -> Range<u64> {
    from_offset(missing.offsets.start)..from_offset(missing.offsets.end)
}
