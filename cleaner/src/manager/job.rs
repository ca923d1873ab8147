//! Compacts one open log and classifies failures.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use alluvium_log_manager::hosting::{CompactionGuard, Tracked};
use alluvium_log_manager::tasks::TaskKind;
use alluvium_log_manager::{Log, LogError};
use alluvium_platform::file::DiskSpace;
use alluvium_record_format::Timestamp;
use alluvium_recovery::TopicPartition;
use alluvium_segment::platform::Shortage;
use alluvium_segment::replace::Replacement;
use alluvium_segment::{Segment, SegmentError};

use super::candidate::Candidate;
use super::gate::Claim;
use super::stats::Run;
use super::turns::Turn;
use super::{Outcome, Shared, metrics};
use crate::clean::Cleaner;
use crate::error::CleanError;
use crate::host::{CleanHost, Progress};
use crate::open_log::OpenLog;
use crate::options::CleanOptions;
use crate::report::CleanReport;
use crate::room::Room;

/// The rights that a thread holds while it compacts a log.
pub(super) struct Job<'a> {
    pub(super) claim: Claim<'a>,
    /// 0 for `tick` calls, which need no turn.
    pub(super) thread: usize,
    pub(super) turn: Option<Turn<'a>>,
}

impl Shared {
    /// Compacts a claimed log and records the outcome.
    pub(super) fn clean(&self, candidate: &Candidate, job: &Job<'_>, now: Timestamp) -> Outcome {
        let Candidate { partition, log, range, .. } = candidate;
        let span = tracing::info_span!(
            "clean",
            %partition,
            first_dirty = range.first_dirty.get(),
            first_uncleanable = range.first_uncleanable.get(),
            dirty_ratio = range.ratio(),
        );
        let _entered = span.enter();
        let (started, started_ms) = (Instant::now(), self.clock.monotonic_ms());
        let mut config = self.config.read().per_thread();
        if job.turn.as_ref().is_some_and(|it| !it.has_full_map) {
            config.map_bytes /= self.dirs.len();
        }
        // Each run has its own cleaner, so that an idle thread holds no buffers.
        let mut cleaner = Cleaner::new(config);
        let result = catch_panic(|| self.run(candidate, job, &mut cleaner, now));
        self.leftovers.add(partition, log, cleaner.unfinished());
        match result {
            Ok(report) => {
                let run = Run::new(&report, cleaner.map_capacity(), started.elapsed(), range, now);
                metrics::cleaned(&report, started.elapsed());
                self.stats.record_run(job.thread, run);
                self.unmark(partition);
                log.tasks().succeeded(TaskKind::Compaction, log.name(), report.counts.bytes_read);
                tracing::info!(
                    next_dirty = report.next_dirty_offset.get(),
                    bytes_read = report.counts.bytes_read,
                    bytes_written = report.counts.bytes_written,
                    "cleaned"
                );
                Outcome::Cleaned(Box::new(report))
            }
            Err(error) => {
                let outcome = self.failed(partition, error);
                self.defer_retry(candidate, self.clock.monotonic_ms().saturating_sub(started_ms));
                outcome
            }
        }
    }

    fn run(
        &self,
        candidate: &Candidate,
        job: &Job<'_>,
        cleaner: &mut Cleaner,
        now: Timestamp,
    ) -> Result<CleanReport, CleanError> {
        let Candidate { partition, log, view, .. } = candidate;
        let _pass = log.cleaning().begin();
        self.leftovers.delete(partition, log).map_err(|error| disk_failed(log, error))?;
        let options = CleanOptions::of_log(log, view, &candidate.range, now)?;
        let mut host = OpenLogHost { shared: self, job, log, pending: Some(log.disk().track()) };
        let report =
            cleaner.clean(&view.segments, &options, &mut host).map_err(|error| match error {
                CleanError::OutOfMemory => CleanError::Shortage {
                    action: "allocate the offset map (`log.cleaner.dedupe.buffer.size`)",
                    source: io::ErrorKind::OutOfMemory.into(),
                },
                error => disk_failed(log, error),
            })?;
        self.set_checkpoint(partition, report.next_dirty_offset)?;
        Ok(report)
    }

    /// Classifies an error, and marks the log if the log or a shortage is the cause.
    ///
    /// Source: `LogCleaner.CleanerThread.cleanLog` in Kafka.
    pub(super) fn failed(&self, partition: &TopicPartition, error: CleanError) -> Outcome {
        let log = self.logs.log(partition);
        // A missing file of a live segment is a persistent failure, unlike a concurrent deletion.
        // Retrying it immediately would starve all other logs.
        let is_missing =
            matches!(&error, CleanError::Segment { source: SegmentError::Gone { .. } })
                && log.as_ref().is_ok_and(is_file_missing);
        let is_offline = matches!(error, CleanError::Log { source: LogError::Offline { .. } });
        if !is_offline && log.is_err() {
            tracing::info!(%partition, %error, "compaction cancelled: log is unavailable");
            return Outcome::Stopped;
        }
        if error.is_stop() && !is_missing && Shortage::of(&error).is_none() {
            tracing::info!(%partition, %error, "compaction cancelled");
            return Outcome::Stopped;
        }
        metrics::failed();
        self.stats.failed();
        let name = log.as_ref().map_or_else(|_| partition.to_string(), |log| log.name().into());
        self.logs.tasks().failed(TaskKind::Compaction, &name, &error);
        if is_offline {
            Outcome::DiskFailed(Arc::new(error))
        } else {
            Outcome::Failed(self.mark(partition, error))
        }
    }
}

/// The [`CleanHost`] for a log that is serving reads and appends.
struct OpenLogHost<'a> {
    shared: &'a Shared,
    job: &'a Job<'a>,
    log: &'a Log,
    /// Counts the current chunk of I/O as a pending operation of the disk.
    pending: Option<Tracked>,
}

impl CleanHost for OpenLogHost<'_> {
    fn progress(&mut self, progress: Progress) -> Result<(), CleanError> {
        metrics::moved(progress);
        OpenLog(self.log).progress(progress)?;
        if self.job.claim.must_stop() {
            return Err(CleanError::Stopped);
        }
        let wait = self.shared.throttle.after(progress.read.saturating_add(progress.written));
        self.pending = None;
        if let Some(turn) = &self.job.turn {
            turn.progress(wait);
        }
        if !wait.is_zero() && self.job.claim.wait(wait) {
            return Err(CleanError::Stopped);
        }
        self.pending = Some(self.log.disk().track());
        Ok(())
    }

    fn replace(&mut self, replacement: Replacement) -> Result<(), CleanError> {
        OpenLog(self.log).replace(replacement)
    }

    fn keep(&mut self, segments: &[Arc<Segment>]) -> Result<(), CleanError> {
        Room::require_small_files(&mut OpenLog(self.log), &self.log.dir().path())?;
        OpenLog(self.log).keep(segments)
    }

    fn disk_space(&mut self) -> Result<Option<DiskSpace>, CleanError> {
        OpenLog(self.log).disk_space()
    }

    fn guard(&self) -> Option<Arc<dyn CompactionGuard>> {
        OpenLog(self.log).guard()
    }

    fn reclaim_space(&mut self) {
        OpenLog(self.log).reclaim_space();
    }
}

/// Takes the log's directory offline if `error` is an I/O failure that must not be retried.
///
/// Uses the log handle because the partition may have moved to another directory since.
pub(super) fn disk_failed(log: &Log, error: CleanError) -> CleanError {
    match error {
        CleanError::Segment { source } if CleanError::is_disk(&source) => {
            CleanError::Log { source: log.hosting().handle_failure(source) }
        }
        error => error,
    }
}

/// Returns `true` if a live segment's `.log` file does not exist.
fn is_file_missing(log: &Log) -> bool {
    let segments = log.cleaning().view().map_or_else(|_closed| Vec::new(), |view| view.segments);
    // The segments below the start are about to be deleted.
    let start = log.log_start_offset();
    let expired = segments.partition_point(|it| it.base_offset() <= start).saturating_sub(1);
    segments.iter().skip(expired).any(|it| it.missing_file().is_some())
}

/// Converts a panic into an error, so that one log cannot stop compaction of the others.
pub(super) fn catch_panic<T>(
    work: impl FnOnce() -> Result<T, CleanError>,
) -> Result<T, CleanError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or(Err(CleanError::Panicked))
}
