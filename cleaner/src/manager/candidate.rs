//! Computes a log's cleanable range and dirty ratio.

use std::sync::Arc;

use alluvium_log_manager::{CleaningView, Log};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::TopicPartition;
use alluvium_segment::Segment;

use crate::error::CleanError;
use crate::group::overlapping;
use crate::lags::CompactionLags;
use crate::options::{ActiveProducers, CleanOptions};

/// A log under consideration for compaction.
///
/// Source: `LogToClean` in Kafka.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) partition: TopicPartition,
    pub(super) log: Log,
    pub(super) view: CleaningView,
    pub(super) range: DirtyRange,
}

/// The dirty range of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct DirtyRange {
    /// The first offset that has not been compacted.
    pub(super) first_dirty: Offset,
    /// Base offset of the first segment that must not be modified.
    pub(super) first_uncleanable: Offset,
    /// Whether the checkpoint is out of range and must be reset to the log start offset.
    pub(super) is_reset: bool,
    pub(super) clean_bytes: u64,
    pub(super) cleanable_bytes: u64,
    /// Milliseconds by which the oldest dirty record exceeds `max.compaction.lag.ms`.
    pub(super) overdue_ms: i64,
}

impl DirtyRange {
    /// Computes the cleanable range of `view` from the cleaner checkpoint.
    ///
    /// Source: `LogCleanerManager.cleanableOffsets` in Kafka; `docs/format/compaction.md#range`.
    pub(super) fn of(
        view: &CleaningView,
        checkpoint: Option<Offset>,
        now: Timestamp,
    ) -> Result<Self, CleanError> {
        let start = view.log_start_offset;
        let fits = |offset: &Offset| (start..=view.log_end_offset).contains(offset);
        let first_dirty = checkpoint.filter(fits).unwrap_or(start);
        let segments = &view.segments;
        let Some(active) = segments.last().map(|active| active.base_offset()) else {
            return Ok(Self { first_dirty, first_uncleanable: first_dirty, ..Self::default() });
        };
        let lags = CompactionLags::of(segments, first_dirty, &view.config, now)
            .map_err(CleanError::segment)?;
        let mut bound = view.last_stable_offset.min(view.high_watermark).min(active);
        if let Some(young) = lags.first_young {
            bound = bound.min(young);
        }
        let first_uncleanable = floor_to_segment(segments, bound.max(first_dirty));
        let bytes = |segments: &[Arc<Segment>]| {
            segments.iter().map(|segment| u64::from(segment.size_bytes())).sum()
        };
        let from = first_dirty.min(first_uncleanable);
        Ok(Self {
            first_dirty,
            first_uncleanable,
            is_reset: checkpoint.is_some_and(|offset| offset != first_dirty),
            clean_bytes: bytes(overlapping(segments, Offset::new(i64::MIN), first_dirty)),
            cleanable_bytes: bytes(overlapping(segments, from, first_uncleanable)),
            overdue_ms: i64::try_from(lags.overdue_ms).unwrap_or(i64::MAX),
        })
    }

    /// Returns the dirty ratio, from 0 to 1.
    #[expect(clippy::cast_precision_loss, reason = "a ratio need not be exact")]
    pub(super) fn ratio(&self) -> f64 {
        let total = self.clean_bytes.saturating_add(self.cleanable_bytes);
        if total == 0 { 0.0 } else { self.cleanable_bytes as f64 / total as f64 }
    }

    /// Returns `true` if the log exceeds the dirty ratio or the maximum compaction lag.
    pub(super) fn is_due(&self, min_cleanable_dirty_ratio: f64) -> bool {
        let must = self.overdue_ms > 0 && self.cleanable_bytes > 0;
        must || self.ratio() > min_cleanable_dirty_ratio
    }
}

impl Candidate {
    /// Builds the options for compacting this log.
    pub(super) fn options(&self, now: Timestamp) -> Result<CleanOptions, CleanError> {
        let config = &self.view.config;
        let producers = self.log.active_producers().map_err(|source| CleanError::Log { source })?;
        let options = CleanOptions::new(self.range.first_dirty, self.range.first_uncleanable, now)
            .topic(config)
            .high_watermark(self.view.high_watermark)
            .active_producers(ActiveProducers::from_iter(&producers));
        Ok(options)
    }
}

/// Rounds `bound` down to a segment's base offset.
fn floor_to_segment(segments: &[Arc<Segment>], bound: Offset) -> Offset {
    let after = segments.partition_point(|segment| segment.base_offset() <= bound);
    let floor = segments.get(after.saturating_sub(1));
    floor.map_or(bound, |segment| segment.base_offset())
}
