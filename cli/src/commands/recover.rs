//! `alluvium recover`: runs or previews log recovery.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use alluvium_log_manager::Copies;
use alluvium_log_manager::LogConfig;
use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::repair::Partition;
use alluvium_record_format::Offset;
use alluvium_recovery::{LoadReport, Progress as LoadProgress, Reason, Warning, plan, read_epochs};
use alluvium_segment::{DirLock, Io};
use clap::Args;
use serde_json::json;

use crate::changes::Changes;
use crate::console::Console;
use crate::data_dir::{Bounds, DataDir, drops_records, partition_paths, plan_load};
use crate::each::{each, each_of};
use crate::error::CliError;
use crate::live;
use crate::progress::Progress;
use crate::readable::Bytes;
use crate::session::Session;
use crate::settings::{TopicArgs, log_config};

/// Run log recovery, as the broker does at startup
///
/// Scans unflushed segments and truncates the log at the first corrupt batch. Valid batches after
/// it move to quarantine files, which `alluvium salvage` reads. Rebuilds indexes, producer state
/// and leader epochs, and completes or rolls back interrupted compactions.
///
/// Flushed segments are not truncated unless you pass --all. Only --dry-run works
/// while the broker runs. Without --all, a store's log keeps its synced records and its end offset.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct RecoverArgs {
    /// Partition or log directories
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// List the changes without making them
    #[arg(long)]
    dry_run: bool,

    /// Scan flushed segments too, and truncate at the first corrupt batch in any of them
    #[arg(long)]
    all: bool,

    /// Say whether the logs have replicas; by default their files decide
    #[arg(long, value_name = "KIND", conflicts_with = "all")]
    copies: Option<CopiesArg>,

    /// Print JSON Lines
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    topic: TopicArgs,
}

/// The values of `--copies`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum CopiesArg {
    /// Truncate at corruption, as Kafka does
    Replicated,
    /// Keep the later records and the end offset, as a store does
    Sole,
}

const EXAMPLES: &str = "\
Examples:
  alluvium recover --dry-run /var/lib/kafka/data
  alluvium recover --all --set index.interval.bytes=512 /var/lib/kafka/data/orders-0

Exit codes:
  0  no repair needed, or repaired without loss
  1  corruption found, or records removed
  2  usage or I/O error, log directory in use, or operation refused";

/// Runs the command.
pub(crate) fn run(args: &RecoverArgs, console: &mut Console) -> Result<(), CliError> {
    each_of(&args.dirs, console, |dir, console| run_in(args, dir, console))?;
    args.topic.node.note_other_disks(&args.dirs, console)
}

fn run_in(args: &RecoverArgs, dir: &Path, console: &mut Console) -> Result<(), CliError> {
    let Session { dir, node, data, lock } = Session::open(dir, &args.topic, args.dry_run, console)?;
    let paths = partition_paths(&dir)?;
    let work = |data: &DataDir, console: &mut Console| {
        each(&paths, console, |partition, console| {
            let config = log_config(&node, partition);
            let copies = copies(args, data, partition, &config)?;
            let (report, changes) = match &lock {
                None => preview(args, data, partition, (&config, copies))?,
                Some(lock) => recover(args, data, partition, (&config, copies), lock)?,
            };
            show(args, partition, &report, &changes, console)
        })
    };
    if lock.is_some() { data.without_shutdown_marker(console, work) } else { work(&data, console) }
}

/// Returns how to recover a partition. Fails if that is unclear, and decides where the log ends.
fn copies(
    args: &RecoverArgs,
    data: &DataDir,
    partition: &Partition,
    config: &LogConfig,
) -> Result<Copies, CliError> {
    if args.all || args.copies.is_some() {
        let is_sole = args.copies == Some(CopiesArg::Sole);
        return Ok(if is_sole { Copies::Sole } else { Copies::Replicated });
    }
    if let Some(copies) = partition.location.copies()? {
        return Ok(copies);
    }
    let load = data.load_config(partition, config)?;
    let end = |copies| plan_load(partition, &load.copies(copies)).map(|it| it.log_end_offset());
    let (kept, truncated) = (end(Copies::Sole)?, end(Copies::Replicated)?);
    if kept <= truncated {
        return Ok(Copies::Replicated);
    }
    let reason = format!(
        "recovery would move the end offset from {kept} back to {truncated}, and this may be the \
         only copy; pass `--copies sole` to keep the later records, or `--copies replicated` to \
         truncate"
    );
    Err(CliError::Unsupported { path: partition.path.clone(), reason })
}

/// Returns what recovery would do to the segments, and to the checkpoint files.
fn preview(
    args: &RecoverArgs,
    data: &DataDir,
    partition: &Partition,
    (config, copies): (&LogConfig, Copies),
) -> Result<(LoadReport, Changes), CliError> {
    let mut load = data.load_config(partition, config)?.copies(copies);
    if args.all {
        load = load.clean_shutdown(false).recovery_point(Offset::default());
    }
    let dir = live::read_only(partition);
    let bar = Bar::new(partition);
    let found = plan(&dir, &load, &mut |progress| bar.show(progress));
    bar.finish();
    let plan = found?;
    let bounds = bounds(partition, config, plan.log_start_offset(), plan.log_end_offset());
    let mut changes = Changes::default();
    changes.epochs(plan.epochs().is_dirty());
    changes.extend(data.checkpoint_changes(partition, bounds));
    changes.state_file(partition);
    Ok((live::report(partition, &plan), changes))
}

/// Recovers one partition and updates its checkpoint entries.
fn recover(
    args: &RecoverArgs,
    data: &DataDir,
    partition: &Partition,
    (config, copies): (&LogConfig, Copies),
    lock: &DirLock,
) -> Result<(LoadReport, Changes), CliError> {
    let mut options = data.options(partition, config)?.lock(lock.clone()).assuming(copies);
    if args.all {
        let stored = data.open_state(partition)?;
        options =
            options.state(LogState { clean: false, recovery_point: Offset::default(), ..stored });
    }
    let epochs = || read_epochs(&Io::new(), &partition.path).ok();
    let epochs_before = epochs();
    let bar = Bar::new(partition);
    let opened = options.open_with_progress(partition.location.path(), &mut |step| bar.show(step));
    bar.finish();
    let (log, report) = opened?;
    let closed = log.close()?;
    let bounds = bounds(partition, config, closed.log_start_offset, log.log_end_offset());
    let checkpoints = data.checkpoint_changes(partition, bounds);
    data.apply_batched(&checkpoints)?;
    let mut changes = Changes::default();
    changes.epochs(epochs() != epochs_before);
    changes.extend(checkpoints);
    Ok((report, changes))
}

fn bounds(partition: &Partition, config: &LogConfig, start: Offset, end: Offset) -> Bounds {
    // Kafka keeps no checkpoint entries for the metadata log.
    Bounds { is_flushed: !partition.is_metadata_log(), ..Bounds::new(config, start, end) }
}

/// A progress bar for the segment scan.
struct Bar {
    progress: Progress,
}

impl Bar {
    fn new(partition: &Partition) -> Self {
        let bytes = partition.logs().map(|(_, log)| log.bytes).sum();
        Self { progress: Progress::new(bytes) }
    }

    fn show(&self, step: LoadProgress) -> ControlFlow<()> {
        if let LoadProgress::Scanned { .. } | LoadProgress::Scanning { .. } = step {
            self.progress.draw();
        }
        ControlFlow::Continue(())
    }

    fn finish(&self) {
        self.progress.finish();
    }
}

/// Prints the planned or completed recovery steps.
fn show(
    args: &RecoverArgs,
    partition: &Partition,
    report: &LoadReport,
    changes: &Changes,
    console: &mut Console,
) -> Result<(), CliError> {
    let is_damaged = report.recovered.iter().any(|segment| segment.damage.is_some())
        || report.unreadable().next().is_some()
        || report.warnings.iter().any(|warning| matches!(warning, Warning::DamageKept { .. }))
        || report
            .steps
            .iter()
            .any(|step| drops_records(&step.reason) || step.reason == Reason::InvalidSwap);
    let quarantined: Vec<_> = report.quarantined().map(|file| file.name.to_string()).collect();
    if is_damaged {
        console.mark_corrupt();
    }
    let name = partition.path.display();
    if args.json {
        let steps: Vec<_> = report
            .steps
            .iter()
            .map(|step| (step.change.to_string(), step.reason.to_string()))
            .map(|(change, reason)| json!({"change": change, "reason": reason}))
            .collect();
        let object = json!({
            "partition": name.to_string(), "dry_run": args.dry_run, "steps": steps,
            "warnings": report.warnings.iter().map(Warning::to_string).collect::<Vec<_>>(),
            "scanned_bytes": report.scanned_bytes(), "cut_bytes": report.cut_bytes(),
            "changes": changes.lines(), "quarantined": quarantined,
        });
        console.print(format_args!("{object}\n"));
        return console.spill();
    }
    let verb = if args.dry_run { "would " } else { "" };
    if report.steps.is_empty() && report.warnings.is_empty() && changes.lines().is_empty() {
        console.print(format_args!("{name}: no changes needed\n"));
        return console.spill();
    }
    console.print(format_args!(
        "{name}: {} scanned, {} truncated\n",
        Bytes(report.scanned_bytes()),
        Bytes(report.cut_bytes())
    ));
    for step in &report.steps {
        console.print(format_args!("  {verb}{}\n    reason: {}\n", step.change, step.reason));
    }
    changes.print(args.dry_run, console);
    for warning in &report.warnings {
        console.print(format_args!("  warning: {warning}\n"));
    }
    if !quarantined.is_empty() {
        let bytes = Bytes(report.quarantined().map(|file| file.bytes).sum());
        let verb = if args.dry_run { "would quarantine" } else { "quarantined" };
        console.print(format_args!(
            "  {verb} {bytes}; `alluvium salvage {name} OUT` restores the valid batches\n"
        ));
    }
    console.spill()
}
