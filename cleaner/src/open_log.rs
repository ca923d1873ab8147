//! Compaction of a log that is serving reads and appends.

use std::num::NonZeroU64;
use std::sync::Arc;

use alluvium_log_manager::Log;
use alluvium_log_manager::hosting::{CleaningView, CompactionGuard};
use alluvium_platform::file::{DiskSpace, disk_space};
use alluvium_platform::reclaim::unlink_all;
use alluvium_record_format::Timestamp;
use alluvium_segment::Segment;
use alluvium_segment::platform::Shortage;
use alluvium_segment::replace::Replacement;

use crate::room::Room;
use crate::{
    CleanError, CleanHost, CleanOptions, CleanReport, Cleaner, CleanerConfig, DirtyRange, Progress,
};

/// Compacts the sealed segments of an open log, up to its last stable offset. First rolls an
/// active segment that has exceeded `max.compaction.lag.ms`, and removes the expired producers.
///
/// Reads and appends continue, and a truncation waits. Retention that becomes due meanwhile runs
/// before the call returns. Each call reads the log from its start; a
/// [`LogCleaner`](crate::LogCleaner) keeps a checkpoint. If the keys need several runs, the report
/// is that of the last.
///
/// # Errors
///
/// Returns [`CleanError::Refused`] unless the log's `cleanup.policy` includes `compact`. Otherwise
/// fails like [`Cleaner::clean`].
pub fn clean_log(log: &Log) -> Result<CleanReport, CleanError> {
    let _pass = log.cleaning().begin();
    log.cleaning().warn_of_long_hold();
    // A run keeps the last batch of every known producer, even an empty one.
    log.remove_expired_producers().map_err(|source| CleanError::Log { source })?;
    roll_if_overdue(log)?;
    let (mut cleaner, mut checkpoint, now) = (Cleaner::new(CleanerConfig::new()), None, log.now());
    loop {
        let view = log.cleaning().view().map_err(|source| CleanError::Log { source })?;
        if !view.config.cleanup_policy().compacts() {
            return Err(CleanError::refused(log.dir(), crate::bounds::NOT_COMPACTED));
        }
        let options =
            CleanOptions::of_log(log, &view, &DirtyRange::of(log, &view, checkpoint, now)?, now)?;
        let report = cleaner.clean(&view.segments, &options, &mut OpenLog(log))?;
        if !report.is_map_full || checkpoint >= Some(report.next_dirty_offset) {
            return Ok(report);
        }
        checkpoint = Some(report.next_dirty_offset);
    }
}

/// Rolls for the maximum lag. Waits during a shortage, because compaction may free the space.
pub(crate) fn roll_if_overdue(log: &Log) -> Result<(), CleanError> {
    let is_early = log.cleaning().is_compaction_roll_due(log.now()).is_ok_and(|is_due| !is_due);
    if is_early || Room::require_small_files(&mut OpenLog(log), &log.dir().path()).is_err() {
        return Ok(());
    }
    match log.cleaning().roll_for_compaction() {
        Err(source) if Shortage::of(&source).is_none() => Err(CleanError::Log { source }),
        _ => Ok(()),
    }
}

impl CleanOptions {
    pub(crate) fn of_log(
        log: &Log,
        view: &CleaningView,
        range: &DirtyRange,
        now: Timestamp,
    ) -> Result<Self, CleanError> {
        let producers = log.active_producers().map_err(|source| CleanError::Log { source })?;
        let options = Self::new(range.first_dirty, range.first_uncleanable, now)
            .topic(&view.config)
            .high_watermark(view.high_watermark)
            .active_producers(producers.iter().collect());
        // A merge renews the age of the older records, and could keep them from ever expiring.
        let config = &view.config;
        let ages_by_arrival = log.copies().is_sole() && !config.retention_by_timestamp();
        let keep_ms = config.retention_ms().filter(|_| config.cleanup_policy().deletes());
        let period = |ms: u64| NonZeroU64::MIN.saturating_add(ms / 2);
        let merge_period_ms = keep_ms.filter(|_| ages_by_arrival).map(period);
        let expiry_time = log.cleaning().expiry_time(now);
        let indexed_from = log.cleaning().indexed_from();
        Ok(Self { expiry_time, indexed_from, is_for_open_log: true, merge_period_ms, ..options })
    }
}

/// The host that swaps segments through the log, and leaves disk space for its appends.
pub(crate) struct OpenLog<'a>(pub(crate) &'a Log);

impl CleanHost for OpenLog<'_> {
    fn progress(&mut self, _progress: Progress) -> Result<(), CleanError> {
        if self.0.config().cleanup_policy().compacts() { Ok(()) } else { Err(CleanError::Stopped) }
    }

    fn replace(&mut self, replacement: Replacement) -> Result<(), CleanError> {
        self.0.cleaning().replace_segments(replacement).map_err(|source| CleanError::Log { source })
    }

    fn keep(&mut self, segments: &[Arc<Segment>]) -> Result<(), CleanError> {
        self.0.cleaning().keep_segments(segments).map_err(|source| CleanError::Log { source })
    }

    fn disk_space(&mut self) -> Result<Option<DiskSpace>, CleanError> {
        match disk_space(&self.0.dir().path()) {
            Err(source) if Shortage::of(&source).is_some() => {
                Err(CleanError::Shortage { action: "query the free disk space", source })
            }
            // Some file systems do not support the query. A failing disk also fails the writes.
            space => Ok(space.ok()),
        }
    }

    fn guard(&self) -> Option<Arc<dyn CompactionGuard>> {
        self.0.cleaning().compaction_guard()
    }

    fn reclaim_space(&mut self) {
        // The next query shows how much space was freed.
        self.0.dir().io().volumes(&self.0.dir().path()).for_each(unlink_all);
    }
}
