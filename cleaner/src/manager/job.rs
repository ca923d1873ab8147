//! Compacts one open log and classifies failures.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use alluvium_log_manager::{Log, LogError};
use alluvium_record_format::Timestamp;
use alluvium_recovery::TopicPartition;
use alluvium_segment::replace::Replacement;
use alluvium_segment::{FileKind, Segment, SegmentError};

use super::candidate::Candidate;
use super::gate::Claim;
use super::stats::Run;
use super::{Outcome, Shared, metrics};
use crate::clean::Cleaner;
use crate::error::CleanError;
use crate::host::{CleanHost, Progress};
use crate::options::CleanerConfig;
use crate::report::CleanReport;

/// Per-thread cleaner state.
#[derive(Debug, Default)]
pub(super) struct Worker {
    /// The thread number, or 0 for `tick` calls.
    pub(super) number: usize,
    cleaner: Option<(CleanerConfig, Cleaner)>,
}

impl Worker {
    pub(super) const fn new(number: usize) -> Self {
        Self { number, cleaner: None }
    }

    /// Returns the thread's cleaner, reallocating it if `config` has changed.
    fn cleaner(&mut self, config: CleanerConfig) -> &mut Cleaner {
        let kept = self.cleaner.take().filter(|(of, _)| *of == config);
        let kept = kept.unwrap_or_else(|| (config, Cleaner::new(config)));
        &mut self.cleaner.insert(kept).1
    }
}

impl Shared {
    /// Compacts a claimed log and records the outcome.
    pub(super) fn clean(
        &self,
        candidate: &Candidate,
        claim: &Claim<'_>,
        worker: &mut Worker,
        now: Timestamp,
    ) -> Outcome {
        let Candidate { partition, range, .. } = candidate;
        let span = tracing::info_span!(
            "clean",
            %partition,
            first_dirty = range.first_dirty.get(),
            first_uncleanable = range.first_uncleanable.get(),
            dirty_ratio = range.ratio(),
        );
        let _entered = span.enter();
        let started = Instant::now();
        let cleaned = catch_panic(|| self.run(candidate, claim, worker, now));
        if cleaned.is_err() {
            // A panic may have left the buffers inconsistent.
            worker.cleaner = None;
        }
        match cleaned {
            Ok(report) => {
                let run = Run::new(&report, worker.capacity(), started.elapsed(), range, now);
                metrics::cleaned(&report, started.elapsed());
                self.stats.record_run(worker.number, run);
                self.unmark(partition);
                tracing::info!(
                    next_dirty = report.next_dirty_offset.get(),
                    bytes_read = report.counts.bytes_read,
                    bytes_written = report.counts.bytes_written,
                    "cleaned"
                );
                Outcome::Cleaned(Box::new(report))
            }
            Err(error) => self.failed(partition, error),
        }
    }

    fn run(
        &self,
        candidate: &Candidate,
        claim: &Claim<'_>,
        worker: &mut Worker,
        now: Timestamp,
    ) -> Result<CleanReport, CleanError> {
        let options = candidate.options(now)?;
        let mut host = OpenLogHost { shared: self, claim, log: &candidate.log };
        let cleaner = worker.cleaner(self.config.read().per_thread());
        let report = cleaner.clean(&candidate.view.segments, &options, &mut host);
        let report = report.map_err(|error| disk_failed(&candidate.log, error))?;
        self.set_checkpoint(&candidate.partition, report.next_dirty_offset)?;
        Ok(report)
    }

    /// Classifies an error, and marks the log uncleanable if the log is the cause.
    ///
    /// Source: `LogCleaner.CleanerThread.cleanLog` in Kafka.
    pub(super) fn failed(&self, partition: &TopicPartition, error: CleanError) -> Outcome {
        let log = self.logs.log(partition);
        // A missing file of a live segment is a persistent failure, unlike a concurrent deletion.
        // Retrying it immediately would starve all other logs.
        let is_missing =
            matches!(&error, CleanError::Segment { source: SegmentError::Gone { .. } })
                && log.as_ref().is_ok_and(is_file_missing);
        match error {
            CleanError::Log { source: LogError::Offline { .. } } => {
                metrics::failed();
                self.stats.failed();
                Outcome::DiskFailed(Arc::new(error))
            }
            error if log.is_err() => {
                tracing::info!(%partition, %error, "compaction cancelled: log is unavailable");
                Outcome::Stopped
            }
            error if error.is_stop() && !is_missing => {
                tracing::info!(%partition, %error, "compaction cancelled");
                Outcome::Stopped
            }
            error => {
                metrics::failed();
                self.stats.failed();
                Outcome::Failed(self.mark(partition, error))
            }
        }
    }
}

impl Worker {
    fn capacity(&self) -> usize {
        self.cleaner.as_ref().map_or(0, |(_, cleaner)| cleaner.map_capacity())
    }
}

/// The [`CleanHost`] for a log that is serving reads and appends.
struct OpenLogHost<'a> {
    shared: &'a Shared,
    claim: &'a Claim<'a>,
    log: &'a Log,
}

impl CleanHost for OpenLogHost<'_> {
    fn progress(&mut self, progress: Progress) -> Result<(), CleanError> {
        metrics::moved(progress);
        let compacts = self.log.config().cleanup_policy().compacts();
        if !compacts || self.claim.must_stop() {
            return Err(CleanError::Stopped);
        }
        let wait = self.shared.throttle.after(progress.read.saturating_add(progress.written));
        if !wait.is_zero() && self.claim.wait(wait) {
            return Err(CleanError::Stopped);
        }
        Ok(())
    }

    fn replace(&mut self, replacement: Replacement) -> Result<(), CleanError> {
        self.log.replace_segments(replacement).map_err(|source| CleanError::Log { source })
    }
}

/// Takes the log's directory offline if `error` is an I/O failure.
///
/// Uses the log handle because the partition may have moved to another directory since.
pub(super) fn disk_failed(log: &Log, error: CleanError) -> CleanError {
    match error {
        CleanError::Segment { source } if CleanError::is_disk(&source) => {
            CleanError::Log { source: log.dir_failed(source) }
        }
        error => error,
    }
}

/// Returns `true` if a live segment's `.log` file does not exist.
fn is_file_missing(log: &Log) -> bool {
    let segments = || log.cleaning_view().map_or_else(|_closed| Vec::new(), |view| view.segments);
    let missing = |segment: &Arc<Segment>| !segment.path(FileKind::Log).exists();
    let missing: Vec<_> = segments().into_iter().filter(missing).collect();
    // List the segments again to exclude any that were deleted concurrently.
    segments().iter().any(|segment| missing.iter().any(|other| Arc::ptr_eq(segment, other)))
}

/// Converts a panic into an error, so that one log cannot stop compaction of the others.
pub(super) fn catch_panic<T>(
    work: impl FnOnce() -> Result<T, CleanError>,
) -> Result<T, CleanError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or(Err(CleanError::Panicked))
}
