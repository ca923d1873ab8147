//! Applies `max.compaction.lag.ms` to an idle log, and to records without a usable timestamp.
//!
//! Kafka rolls only on an append, and takes a segment's age only from its first timestamp.

use alluvium_node::LogConfig;
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::LoadedLog;
use alluvium_segment::{FileKind, Segment, SegmentError};

use super::LogError;
use crate::hosting::Cleaning;
use crate::sync::Mutex;

/// What a log knows of the times of its appends.
#[derive(Debug)]
pub(super) struct LagStart {
    /// An offset, and a time before which no later record was appended.
    ///
    /// The lag of those records counts from there. Otherwise an import with old timestamps would
    /// roll a segment in every pass of the cleaner.
    since: Mutex<(Offset, Timestamp)>,
    end_at_open: Offset,
}

impl LagStart {
    pub(super) fn at_open(loaded: &LoadedLog, config: &LogConfig, now: Timestamp) -> Self {
        let active = loaded.segments.last();
        let active = active.filter(|it| config.cleanup_policy().compacts() && it.size_bytes() > 0);
        let start = active.and_then(|it| Some((it.base_offset(), created(it)?)));
        let end_at_open = loaded.log_end_offset;
        let since = start.filter(|it| it.1 <= now).unwrap_or((end_at_open, now));
        Self { since: Mutex::new(since), end_at_open }
    }
}

impl Cleaning<'_> {
    /// Rolls if the active segment has exceeded `max.compaction.lag.ms`, and returns whether it
    /// did. The cleaner calls this, because it compacts only sealed segments.
    ///
    /// # Errors
    ///
    /// Fails like [`roll`](crate::Log::roll), or if the segment cannot be read.
    pub fn roll_for_compaction(self) -> Result<bool, LogError> {
        let now = self.log.now();
        let is_due = self.is_compaction_roll_due(now)?;
        if is_due {
            let base = self.log.roll()?;
            *self.log.shared.lag_start.since.lock() = (base, now);
        }
        Ok(is_due)
    }

    /// Returns whether [`roll_for_compaction`](Self::roll_for_compaction) would roll at `now`.
    ///
    /// # Errors
    ///
    /// Fails if the active segment's first batch cannot be read.
    pub fn is_compaction_roll_due(self, now: Timestamp) -> Result<bool, SegmentError> {
        Ok(self.compaction_roll_deadline()?.is_some_and(|it| it < now))
    }

    /// Returns the time after which [`roll_for_compaction`](Self::roll_for_compaction) rolls.
    ///
    /// # Errors
    ///
    /// Fails if the active segment's first batch cannot be read.
    pub fn compaction_roll_deadline(self) -> Result<Option<Timestamp>, SegmentError> {
        let (config, segments) = (self.log.config(), self.log.shared.owned_segments());
        let lag_ms = i64::try_from(config.max_compaction_lag_ms()).unwrap_or(i64::MAX);
        // Reading an empty segment would keep an idle log's file open.
        let is_empty = segments.active().base_offset().max(self.log.log_start_offset())
            >= self.log.log_end_offset();
        if is_empty || lag_ms == i64::MAX || !config.cleanup_policy().compacts() {
            return Ok(None);
        }
        let Some(first) = self.compaction_lag_start(segments.active())? else { return Ok(None) };
        let since = self.appended_since(segments.active().base_offset()).unwrap_or(first);
        Ok(Some(since.max(first).get().saturating_add(lag_ms).into()))
    }

    /// Returns the time from which a segment's compaction lag counts, or `None` if it is empty.
    ///
    /// That is its first batch's timestamp. In place of one that is missing, 0 or in the future, it
    /// is the segment's creation.
    ///
    /// # Errors
    ///
    /// Fails if the segment's first batch cannot be read.
    pub fn compaction_lag_start(
        self,
        segment: &Segment,
    ) -> Result<Option<Timestamp>, SegmentError> {
        let Some(batch) = segment.first_batch()? else { return Ok(None) };
        let now = self.log.now();
        let is_usable = |time: &Timestamp| time.get() > 0 && *time <= now;
        let earliest_known = || {
            let of_file = [created(segment), segment.modified().ok()];
            let of_file = of_file.into_iter().flatten().filter(is_usable).min();
            // Each open renews the birth of an older segment, so that alone is no bound.
            let is_new = segment.base_offset() >= self.log.shared.lag_start.end_at_open;
            let birth = segment.birth().filter(|_| is_new || of_file.is_some());
            birth.map(|it| it.now).filter(is_usable).into_iter().chain(of_file).min()
        };
        // Without a time in the past, the clock has gone back by an unknown amount.
        Ok(batch.max_timestamp.filter(is_usable).or_else(earliest_known).or(Some(0.into())))
    }

    /// Returns a past time before which no record from `offset` on was appended, if one is known.
    #[must_use]
    pub fn appended_since(self, offset: Offset) -> Option<Timestamp> {
        let (end, time) = *self.log.shared.lag_start.since.lock();
        (offset >= end && time <= self.log.now()).then_some(time)
    }
}

/// Returns the birth time of the log file, which not every file system has.
fn created(segment: &Segment) -> Option<Timestamp> {
    Some(segment.path(FileKind::Log).metadata().ok()?.created().ok()?.into())
}
