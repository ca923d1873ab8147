//! Verifies segments in parallel and reports findings in order.

mod directory;
mod entries;
mod finding;
mod offset_index;
mod plan;
mod recheck;
mod segment;
mod time_index;
mod txn_index;

pub use self::finding::{Finding, FindingKind, Severity};

use std::iter::Peekable;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::vec::IntoIter;

use alluvium_record_format::Offset;

use self::directory::{Ends, Scanned};
use self::finding::Findings;
use self::plan::{Group, Plan, Rest};
use self::segment::{SegmentFacts, SegmentJob};
use crate::{RepairError, run_ordered};

/// A notification from [`verify`].
#[derive(Debug)]
#[non_exhaustive]
pub enum VerifyEvent {
    /// The bytes read so far, and the total to read.
    Progress(u64, u64),
    /// A corruption or a note.
    Finding(Finding),
    /// A file or directory could not be read.
    Failure(RepairError),
}

/// The totals of a verification.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct VerifySummary {
    /// Partition directories.
    pub partitions: u64,
    /// Segments.
    pub segments: u64,
    /// Batches, including corrupt ones.
    pub batches: u64,
    /// Records in batches with a valid checksum.
    pub records: u64,
    /// Total size of the `.log` files.
    pub bytes: u64,
    /// Findings that indicate corruption.
    pub damage: u64,
    /// Informational findings.
    pub notes: u64,
    /// Files and directories that could not be read.
    pub failures: u64,
    /// The duration of the run.
    pub elapsed: Duration,
}

/// Checks files, partitions or log directories on `jobs` threads, without modifying them.
///
/// Covers file names, checksums, records, offsets, every index entry, producer snapshots, leader
/// epochs, checkpoints and the metadata log. `listener` runs on the calling thread and receives
/// findings in path order. Each thread buffers one batch at a time.
///
/// If a directory [is live](super::is_live), a finding is reported only if it persists on a
/// recheck. Segments that the broker deletes during the run are skipped.
///
/// # Errors
///
/// Stops at the listener's first error. An unreadable path is a [`VerifyEvent::Failure`].
///
/// # Examples
///
/// ```
/// use alluvium_repair::{VerifyEvent, default_jobs, verify};
///
/// # let dir = tempfile::tempdir()?;
/// let segment = dir.path().join("00000000000000000000.log");
/// std::fs::write(&segment, b"torn")?;
/// let summary = verify(&[segment], default_jobs(), &mut |event| match event {
///     VerifyEvent::Finding(found) => Ok(println!("{}: {}", found.kind.code(), found.detail)),
///     VerifyEvent::Failure(error) => Err(error),
///     _ => Ok(()),
/// })?;
/// assert_eq!(summary.damage, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn verify<E>(
    paths: &[PathBuf],
    jobs: NonZeroUsize,
    listener: &mut dyn FnMut(VerifyEvent) -> Result<(), E>,
) -> Result<VerifySummary, E> {
    let mut plan = Plan::default();
    let unplanned: Vec<_> = paths.iter().filter_map(|path| plan.add(path).err()).collect();
    let Plan { segments, groups, bytes, failures } = plan;
    let (progress, started) = (AtomicU64::new(0), Instant::now());
    let mut check = Check {
        summary: VerifySummary::default(),
        groups: groups.into_iter().peekable(),
        ends: Ends::new(),
        scanned: Scanned::EMPTY,
        listener,
    };
    for error in unplanned.into_iter().chain(failures) {
        check.failure(error)?;
    }
    check.finish_groups(0)?;
    let work = |job: &SegmentJob| recheck::segment(job, &progress);
    run_ordered(jobs, &segments, work, |done| {
        if let Some((index, (facts, findings))) = done {
            check.segment(segments[index].base, facts, findings)?;
            check.finish_groups(index + 1)?;
        }
        (check.listener)(VerifyEvent::Progress(progress.load(Ordering::Relaxed), bytes))
    })?;
    check.summary.elapsed = started.elapsed();
    Ok(check.summary)
}

/// The state of a running verification.
struct Check<'a, E> {
    summary: VerifySummary,
    /// Groups that are not finished.
    groups: Peekable<IntoIter<Group>>,
    /// The log end offsets in the current log directory.
    ends: Ends,
    /// The result of the current group's segments so far.
    scanned: Scanned,
    listener: &'a mut dyn FnMut(VerifyEvent) -> Result<(), E>,
}

impl<E> Check<'_, E> {
    /// Records the result of the segment at `base`.
    fn segment(
        &mut self,
        base: Offset,
        facts: Result<Option<SegmentFacts>, RepairError>,
        findings: Findings,
    ) -> Result<(), E> {
        self.findings(findings)?;
        match facts {
            Ok(None) => Ok(()),
            Ok(Some(facts)) => {
                self.scanned.end = Some(facts.end);
                self.summary.segments += 1;
                self.summary.batches += facts.batches;
                self.summary.records += facts.records;
                self.summary.bytes += facts.bytes;
                Ok(())
            }
            Err(error) => {
                self.scanned.end = None;
                self.scanned.first_unreadable.get_or_insert(base);
                self.failure(error)
            }
        }
    }

    /// Finishes the groups whose segments are among the first `done`.
    fn finish_groups(&mut self, done: usize) -> Result<(), E> {
        while let Some(group) = self.groups.next_if(|group| group.segments.end <= done) {
            self.finish_group(group)?;
        }
        Ok(())
    }

    fn finish_group(&mut self, group: Group) -> Result<(), E> {
        let scanned = std::mem::replace(&mut self.scanned, Scanned::EMPTY);
        let mut findings = group.findings;
        let checked = match group.rest {
            Rest::Nothing => Ok(()),
            Rest::File(path) => directory::file(&path, &mut findings),
            Rest::Partition { partition, is_alone } => {
                self.summary.partitions += 1;
                if let Some((key, end)) = partition.key().zip(scanned.end) {
                    self.ends.insert(key, (partition.path.clone(), end));
                }
                let (checked, found) = recheck::partition(&partition, scanned);
                self.findings(std::mem::replace(&mut findings, found))?;
                checked.map(|()| {
                    if is_alone && let Some(end) = scanned.end {
                        directory::above(&partition, end, &mut findings);
                    }
                })
            }
            Rest::LogDir(path) => {
                let ends = std::mem::take(&mut self.ends);
                directory::log_dir(&path, &ends, &mut findings)
            }
        };
        self.findings(findings)?;
        checked.or_else(|error| self.failure(error))
    }

    fn findings(&mut self, findings: Findings) -> Result<(), E> {
        for finding in findings.into_vec() {
            match finding.kind.severity() {
                Severity::Damage => self.summary.damage += 1,
                Severity::Note => self.summary.notes += 1,
            }
            (self.listener)(VerifyEvent::Finding(finding))?;
        }
        Ok(())
    }

    fn failure(&mut self, error: RepairError) -> Result<(), E> {
        self.summary.failures += 1;
        (self.listener)(VerifyEvent::Failure(error))
    }
}
