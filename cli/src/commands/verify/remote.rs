//! Verifies the partitions in a bucket, one downloaded segment at a time.

use std::num::NonZeroUsize;
use std::time::Instant;

use alluvium_log_manager::repair::{self, Severity, VerifyEvent, VerifySummary};
use alluvium_tiered::archive::{ArchiveError, ArchivedLog, BackupRun, Extent};
use alluvium_tiered::{ObjectKind, TieredError};

use super::VerifyArgs;
use super::report::{Kind, Report};
use crate::bucket::{Incarnations, open_log};
use crate::console::Console;
use crate::error::CliError;
use crate::progress::Progress;
use crate::spool::Spool;

const ADVICE: &str = "Recover the object from the bucket's version history. In a backup, you can \
    instead delete the object and run `alluvium backup` again while the source has the records.";

const fn damage(code: &'static str, meaning: &'static str) -> Kind {
    Kind { code, severity: Severity::Damage, meaning, advice: ADVICE }
}

const MISSING: Kind = damage("object-missing", "An object of the log is not in the bucket.");
const CORRUPT: Kind = damage("object-corrupt", "An object is malformed or fails its checksum.");
const GAP: Kind = damage("remote-gap", "No segment in the bucket holds a range of offsets.");

/// The findings that only a bucket can have.
pub(super) const KINDS: [Kind; 3] = [MISSING, CORRUPT, GAP];

pub(super) fn run(url: &str, args: &VerifyArgs, console: &mut Console) -> Result<(), CliError> {
    let started = Instant::now();
    let (view, ids) = args.bucket.select(url, &args.topic, Incarnations::All, console)?;
    let mut check =
        Check { report: Report::new(args.json, console), total: VerifySummary::default() };
    for id in &ids {
        let log = open_log(&view, id, check.report.console);
        let checked = log.and_then(|log| check.log(log));
        match checked.or_else(|error| check.damage(error)) {
            Err(error) if !error.is_closed_pipe() => {
                check.total.failures += 1;
                check.report.console.failure(&error)?;
            }
            result => result?,
        }
    }
    // A run's metadata log belongs to no partition.
    if args.topic.is_empty() && !args.bucket.options(&[])?.is_narrowed() {
        let newest = || BackupRun::newest(view.bucket(), BackupRun::has_identity);
        let run = view.run().cloned().map_or_else(newest, |it| Ok(Some(it)));
        let checked =
            run.and_then(|run| run.map_or(Ok(()), |it| it.verify_node_files(view.bucket())));
        checked.or_else(|error| check.damage(error.into()))?;
    }
    (check.total.partitions, check.total.elapsed) = (ids.len() as u64, started.elapsed());
    check.report.finish(&check.total);
    Ok(())
}

struct Check<'a> {
    report: Report<'a>,
    total: VerifySummary,
}

impl Check<'_> {
    fn log(&mut self, mut log: ArchivedLog) -> Result<(), CliError> {
        log.take_problems().into_iter().try_for_each(|it| self.damage(it.into()))?;
        log.losses()
            .try_for_each(|loss| self.report.console.note(log.name().as_ref(), None, loss))?;
        let progress = Progress::new(log.size_bytes());
        for extent in log.extents() {
            self.total.segments += 1;
            let checked = self.segment(&log, extent.clone(), &progress);
            checked.or_else(|error| progress.suspend(|| self.damage(error)))?;
        }
        progress.finish();
        Ok(())
    }

    fn segment(
        &mut self,
        log: &ArchivedLog,
        mut extent: Extent,
        progress: &Progress,
    ) -> Result<(), CliError> {
        extent.offsets = extent.segment.key.start_offset..extent.segment.next_offset();
        let spool =
            Spool::download(log, &extent, self.report.console, &mut |it| progress.advance(it))?;
        spool.add_indexes(log, &extent)?;
        let paths = std::slice::from_ref(&spool.file);
        let found = repair::verify(paths, NonZeroUsize::MIN, &mut |event| {
            let VerifyEvent::Finding(finding) = &event else { return self.report.event(&event) };
            let object =
                if finding.path == spool.file { ObjectKind::Log } else { ObjectKind::Indexes };
            let url = log.bucket_of(&extent.segment.key).object_url(&extent.segment.key, object);
            let mut kind = Kind::from(finding.kind);
            kind.advice =
                if kind.severity == Severity::Damage { ADVICE } else { "No action is needed." };
            let byte = finding.byte.filter(|_| object == ObjectKind::Log);
            progress.suspend(|| self.report.finding(kind, url.as_ref(), byte, &finding.detail))
        })?;
        self.total.batches += found.batches;
        self.total.records += found.records;
        self.total.bytes += found.bytes;
        self.total.damage += found.damage;
        self.total.notes += found.notes;
        self.total.failures += found.failures;
        Ok(())
    }

    /// Reports missing or corrupt data as a finding. Passes other errors on.
    fn damage(&mut self, error: CliError) -> Result<(), CliError> {
        let CliError::Archive(cause) = &error else { return Err(error) };
        let Some(url) = cause.damaged() else { return Err(error) };
        let (kind, detail) = match cause {
            ArchiveError::Gap { offsets, .. } => {
                (GAP, format!("no segment holds offsets {}..{}", offsets.start, offsets.end))
            }
            ArchiveError::Tiered(TieredError::Corrupt { reason, .. }) => (CORRUPT, reason.clone()),
            _ => (MISSING, "the object does not exist".to_owned()),
        };
        self.total.damage += 1;
        self.report.finding(kind, url.as_ref(), None, &detail)
    }
}
