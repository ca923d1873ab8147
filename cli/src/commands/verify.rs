//! `alluvium verify`: checks for corruption.

mod remote;
mod report;

use std::fmt::Write;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use alluvium_log_manager::repair::{
    self, Finding, FindingKind, Severity, VerifyEvent, VerifySummary, default_jobs,
};
use clap::Args;

use self::report::{Kind, Report};
use crate::bucket::BucketArgs;
use crate::console::Console;
use crate::error::CliError;
use crate::inputs::Inputs;
use crate::progress::Progress;
use crate::readable::wrap;
use crate::settings::NodeArgs;

/// Check files, partitions, log directories or a bucket for corruption
///
/// Checks file names, batch checksums, records, offsets, every index entry, producer snapshots,
/// leader epochs, checkpoints and the metadata log. Prints a remedy for each finding. Read-only.
/// While a broker runs, each finding is rechecked before it is reported.
///
/// The checksum does not cover a batch's base offset or leader epoch. Corruption there is detected
/// only if it contradicts neighbouring batches, an index or leader-epoch-checkpoint.
#[derive(Args, Debug)]
#[command(after_long_help = help())]
pub(crate) struct VerifyArgs {
    /// Files, partitions, log directories or a bucket URL; - is a segment on standard input
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,

    /// Print JSON Lines: one object per finding, then a summary
    #[arg(long)]
    json: bool,

    /// Segments to check in parallel [default: number of CPUs]
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,

    /// Read only this topic of a bucket (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,

    #[command(flatten)]
    node: NodeArgs,

    #[command(flatten)]
    bucket: BucketArgs,
}

/// Runs the command.
pub(crate) fn run(args: &VerifyArgs, console: &mut Console) -> Result<(), CliError> {
    if let Some(url) = args.bucket.url(&args.paths, &args.topic)? {
        return remote::run(url, args, console);
    }
    let jobs = args.jobs.unwrap_or_else(default_jobs);
    let inputs = Inputs::new(&args.node.all_disks(&args.paths, console)?)?;
    let mut report = Report::new(args.json, console);
    let summary = check(&inputs.paths, jobs, |event| report.event(event))?;
    report.finish(&summary);
    Ok(())
}

/// Verifies files and directories on `jobs` threads and returns only the totals.
///
/// Use [`repair::verify`] to receive the findings.
#[must_use]
pub fn verify(paths: &[PathBuf], jobs: NonZeroUsize) -> VerifySummary {
    check(paths, jobs, |_| Ok(())).unwrap_or_default()
}

/// Runs the verification with a progress bar.
fn check(
    paths: &[PathBuf],
    jobs: NonZeroUsize,
    mut listener: impl FnMut(&VerifyEvent) -> Result<(), CliError>,
) -> Result<VerifySummary, CliError> {
    let mut progress = Progress::new(0);
    let summary = repair::verify(paths, jobs, &mut |event| {
        let VerifyEvent::Progress(done, total) = event else {
            return progress.suspend(|| listener(&event));
        };
        progress.set(done, total);
        Ok(())
    });
    progress.finish();
    summary
}

/// Returns the findings for a partition.
pub(crate) fn findings(partition: &Path) -> Result<Vec<Finding>, CliError> {
    let mut findings = Vec::new();
    check(&[partition.to_path_buf()], default_jobs(), |event| {
        if let VerifyEvent::Finding(finding) = event {
            findings.push(finding.clone());
        }
        Ok(())
    })?;
    Ok(findings)
}

/// Returns the examples and finding descriptions for `--help`.
fn help() -> String {
    let mut text = String::from(
        "Examples:\n  \
         alluvium verify /var/lib/kafka/data\n  \
         alluvium verify --json --jobs 8 /disk1/kafka /disk2/kafka | jq 'select(.kind)'\n  \
         alluvium verify orders-0/00000000000000000000.log\n\n\
         Findings (notes do not affect the exit code):\n",
    );
    for kind in FindingKind::ALL.iter().copied().map(Kind::from).chain(remote::KINDS) {
        let note = if kind.severity == Severity::Note { " (note)" } else { "" };
        // Writing to a `String` cannot fail.
        let _ = write!(text, "\n  {}{note}\n", kind.code);
        for paragraph in [kind.meaning, kind.advice] {
            for line in wrap(paragraph, 88) {
                let _ = writeln!(text, "      {line}");
            }
        }
    }
    text.push_str("\nExit codes: 0 valid, 1 corruption found, 2 usage or I/O error.");
    text
}
