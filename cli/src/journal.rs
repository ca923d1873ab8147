//! Replays a store's commit journal for commands that write, and reports it for those that read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::{DirKind, LogDir, PartitionPath};
use alluvium_recovery::journal::{self, JournalOutcome, JournalReport};
use alluvium_segment::Io;
use clap::ArgMatches;

use crate::console::Console;
use crate::error::CliError;

/// Replays the journal of a locked log directory.
pub(crate) fn replay(log_dir: &Path, console: &mut Console) -> Result<(), CliError> {
    let report = journal::replay(&Io::new(), log_dir)?;
    for finding in &report.findings {
        match finding.outcome {
            JournalOutcome::Conflict => console.damage(log_dir, None, finding)?,
            _ => console.note(log_dir, None, format_args!("{finding}; they are restored"))?,
        }
    }
    report_corrupt(&report, console)
}

/// Runs a command, and reports the acknowledged records that it has missed. A backup or a dry run
/// does not start without them, because its result would look complete.
pub(crate) fn with_pending(
    matches: &ArgMatches,
    console: &mut Console,
    run: impl FnOnce(&mut Console) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let Some((name, args)) = matches.subcommand() else { return run(console) };
    if name == "backup" || matches!(args.try_get_one("dry_run"), Ok(Some(true))) {
        return if report_pending(args, console)? { Ok(()) } else { run(console) };
    }
    let result = run(console);
    result.and(report_pending(args, console).map(drop))
}

/// Checks the paths among the arguments, and returns whether it reported anything.
fn report_pending(args: &ArgMatches, console: &mut Console) -> Result<bool, CliError> {
    let mut is_pending = false;
    // `doctor --root` locates /proc and /sys, not a log.
    let ids = args.ids().filter(|id| *id != "root");
    let paths = ids.filter_map(|id| args.try_get_many::<PathBuf>(id.as_str()).ok()?);
    let targets: BTreeSet<_> = paths.flatten().flat_map(|path| logs_of(path)).collect();
    for (log_dir, only) in targets {
        let report = journal::pending(&Io::new(), &log_dir, only.as_deref())?;
        for finding in &report.findings {
            console.damage(&log_dir, None, format_args!("{finding}; run `alluvium recover`"))?;
        }
        report_corrupt(&report, console)?;
        is_pending |= !report.is_empty();
    }
    Ok(is_pending)
}

/// Returns the log directories of a path, and the partition if it names one or a file in one.
fn logs_of(path: &Path) -> Vec<(PathBuf, Option<String>)> {
    let absolute = std::path::absolute(path).unwrap_or_default();
    let dir = absolute.parent().filter(|_| path.is_file()).unwrap_or(&absolute);
    let is_partition = matches!(DirKind::of(dir), Ok(DirKind::Partition));
    // A power failure can also lose a new log's directory.
    if is_partition || !dir.exists() {
        return Vec::from_iter(log_of(dir));
    }
    if path.is_file() {
        return Vec::new();
    }
    let mut logs = Vec::new();
    for log_dir in LogDir::find(dir).unwrap_or_else(|_| vec![LogDir::new(dir)]) {
        logs.push((log_dir.path().into(), None));
        // A symlink can be a shortcut to another log directory's partition.
        let partitions = log_dir.partitions().unwrap_or_default();
        let links = partitions.iter().filter(|it| it.path().is_symlink());
        let targets = links.filter_map(|it| log_of(it.path()));
        logs.extend(targets.filter(|(home, _)| home != log_dir.path()));
    }
    logs
}

/// Returns the log directory that lists a partition, and its name there.
fn log_of(dir: &Path) -> Option<(PathBuf, Option<String>)> {
    let partition = PartitionPath::resolve(dir).ok()?;
    let name = partition.path().file_name()?.to_string_lossy().into_owned();
    Some((partition.log_dir().into(), Some(name)))
}

fn report_corrupt(report: &JournalReport, console: &mut Console) -> Result<(), CliError> {
    let text = "an entry is corrupt; its records are lost unless their segment has them";
    report.corrupt_files.iter().try_for_each(|path| console.damage(path, None, text))
}
