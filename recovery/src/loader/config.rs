//! The inputs of a load.

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::SegmentConfig;

use crate::evidence::Evidence;
use crate::{Copies, ProducerStateConfig, ScanConfig};

/// The inputs of a load. These and the directory's content fully determine the result.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{Offset, Timestamp};
/// use alluvium_recovery::{LoadConfig, ScanConfig};
///
/// // Recover from offset 5,000 after a crash, with four threads.
/// let config = LoadConfig::new(Timestamp::new(1_700_000_000_000))
///     .recovery_point(Offset::new(5_000))
///     .scan(ScanConfig::new().threads(4));
/// assert!(!config.clean_shutdown);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LoadConfig {
    /// The segment settings, which also apply to rebuilt indexes.
    pub segment: SegmentConfig,
    /// The producer state settings.
    pub producers: ProducerStateConfig,
    /// The scan parallelism.
    pub scan: ScanConfig,
    /// Whether the log directory had a clean-shutdown marker. If so, only segments that fail a
    /// quick check are scanned.
    pub clean_shutdown: bool,
    /// The checkpointed recovery point. After an unclean shutdown, the segment that contains it and
    /// all later ones are scanned. Defaults to 0.
    pub recovery_point: Offset,
    /// The checkpointed log start offset. Defaults to 0.
    pub log_start_offset: Offset,
    /// The current time, used to expire producers.
    pub now: Timestamp,
    /// Whether older segments may be in remote storage (`remote.storage.enable`). If set, the log
    /// start offset is not raised to the first local segment. Defaults to `false`.
    pub tiered: bool,
    /// Whether to scan every segment and rewrite each wrong or missing index, including the
    /// transaction index. This causes no additional truncation. Defaults to `false`.
    pub rebuild_indexes: bool,
    /// Whether corruption in synced data stays in place, so that later records remain readable and
    /// no offset is reused. Torn writes are still truncated. Defaults to `false`, as in Kafka,
    /// where a replica truncates the log and fetches the rest again. Scans then use one thread.
    pub keep_corruption: bool,
    /// Whether a full disk postpones writing indexes and producer snapshots instead of failing the
    /// load. Defaults to `false`.
    pub defer_writes: bool,
    /// Whether a log with one segment and no producers is left without a producer snapshot until
    /// its next roll or close. Defaults to `false`, as in Kafka.
    pub defer_empty_snapshot: bool,
    /// The offset at which the log starts if it has no segment, as after an interrupted full
    /// truncation. Applies only if it exceeds the log start offset. Defaults to 0.
    pub start_if_empty: Offset,
    /// The offset from which the log has no deliberate gap, if that is known. An unsynced segment
    /// that ends there or later, but before the next segment, then ends the log. Requires
    /// `keep_corruption`. Defaults to `None`.
    pub gapless_from: Option<Offset>,
}

impl LoadConfig {
    /// Creates a config that assumes an unclean shutdown and scans the whole log.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self {
            segment: SegmentConfig::new(),
            producers: ProducerStateConfig::new(),
            scan: ScanConfig::new(),
            clean_shutdown: false,
            recovery_point: Offset::new(0),
            log_start_offset: Offset::new(0),
            now,
            tiered: false,
            rebuild_indexes: false,
            keep_corruption: false,
            defer_writes: false,
            defer_empty_snapshot: false,
            start_if_empty: Offset::new(0),
            gapless_from: None,
        }
    }

    /// Sets the segment settings.
    #[must_use]
    pub const fn segment(self, segment: SegmentConfig) -> Self {
        Self { segment, ..self }
    }

    /// Sets the producer state settings.
    #[must_use]
    pub const fn producers(self, producers: ProducerStateConfig) -> Self {
        Self { producers, ..self }
    }

    /// Sets how log files are scanned.
    #[must_use]
    pub const fn scan(self, scan: ScanConfig) -> Self {
        Self { scan, ..self }
    }

    /// Sets whether the last shutdown was clean.
    #[must_use]
    pub const fn clean_shutdown(self, clean: bool) -> Self {
        Self { clean_shutdown: clean, ..self }
    }

    /// Sets whether older segments may be in remote storage.
    #[must_use]
    pub const fn tiered(self, tiered: bool) -> Self {
        Self { tiered, ..self }
    }

    /// Sets whether the indexes of all segments are checked against the log and rebuilt.
    #[must_use]
    pub const fn rebuild_indexes(self, rebuild_indexes: bool) -> Self {
        Self { rebuild_indexes, ..self }
    }

    /// Sets whether the log has replicas. [`Copies::Sole`] sets `keep_corruption`.
    #[must_use]
    pub const fn copies(self, copies: Copies) -> Self {
        self.keep_corruption(copies.is_sole())
    }

    pub(super) const fn is_sole(&self) -> bool {
        self.keep_corruption
    }

    /// Sets whether corruption in synced data stays in place instead of truncating the log.
    #[must_use]
    pub const fn keep_corruption(self, keep_corruption: bool) -> Self {
        Self { keep_corruption, ..self }
    }

    /// Sets whether a full disk postpones writing indexes and producer snapshots.
    #[must_use]
    pub const fn defer_writes(self, defer_writes: bool) -> Self {
        Self { defer_writes, ..self }
    }

    /// Sets whether a log with one segment and no producers gets no producer snapshot.
    #[must_use]
    pub const fn defer_empty_snapshot(self, defer_empty_snapshot: bool) -> Self {
        Self { defer_empty_snapshot, ..self }
    }

    /// Sets the recovery point.
    #[must_use]
    pub const fn recovery_point(self, offset: Offset) -> Self {
        Self { recovery_point: offset, ..self }
    }

    /// Sets the offset at which a log without segments starts.
    #[must_use]
    pub const fn start_if_empty(self, offset: Offset) -> Self {
        Self { start_if_empty: offset, ..self }
    }

    /// Sets the offset from which the log has no deliberate gap.
    #[must_use]
    pub const fn gapless_from(self, offset: Option<Offset>) -> Self {
        Self { gapless_from: offset, ..self }
    }

    /// Sets `start_if_empty` and `gapless_from` from the log's side files.
    #[must_use]
    pub fn evidence(self, evidence: &Evidence) -> Self {
        self.start_if_empty(evidence.recorded_start().unwrap_or_default())
            .gapless_from(evidence.gapless_from())
    }

    /// Sets the log start offset.
    #[must_use]
    pub const fn log_start_offset(self, offset: Offset) -> Self {
        Self { log_start_offset: offset, ..self }
    }
}
