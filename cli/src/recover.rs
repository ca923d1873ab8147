//! `alluvium recover`: what a start of the broker would mend, or does it.

use std::ops::ControlFlow;
use std::path::PathBuf;

use alluvium_log_manager::LogConfig;
use alluvium_record_format::Offset;
use alluvium_recovery::{LoadReport, Progress as LoadProgress, Reason, Warning, plan, read_epochs};
use alluvium_segment::{DirLock, FilePool, Io, PartitionDir};
use clap::Args;
use serde_json::json;

use crate::changes::Changes;
use crate::console::Console;
use crate::data_dir::{Bounds, DataDir, drops_records, partition_paths};
use crate::each::each;
use crate::error::CliError;
use crate::partition::Partition;
use crate::progress::Progress;
use crate::readable::Bytes;
use crate::session::Session;
use crate::settings::{TopicArgs, log_config};

/// Bring partitions into order as a start of the broker does, or say what it would do
///
/// Scans what was not known to be on disk when the broker stopped, cuts the log at the first
/// damage, rebuilds indexes, producer state and leader epochs, and finishes or removes what
/// interrupted operations left. Damage below the recovery point is named and kept, as in Kafka.
/// The broker must be stopped.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct RecoverArgs {
    /// Partition or log directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,

    /// Say what would be done, and change no byte
    #[arg(long)]
    dry_run: bool,

    /// Scan all segments, whatever the marker of a clean stop and the recovery point say
    #[arg(long)]
    all: bool,

    /// Print a JSON object a line
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    topic: TopicArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium recover --dry-run /var/lib/kafka/data
  alluvium recover --all --set index.interval.bytes=512 /var/lib/kafka/data/orders-0

Exit codes: 0 in order, or brought into it without a loss; 1 damage was found, or records go; 2 wrong usage, a
directory in use, or one that cannot be read or written.";

/// Runs the command.
pub(crate) fn run(args: &RecoverArgs, console: &mut Console) -> Result<(), CliError> {
    let Session { dir, node, data, lock } =
        Session::open(&args.dir, &args.topic, args.dry_run, console)?;
    let paths = partition_paths(&dir)?;
    let work = |data: &DataDir, console: &mut Console| {
        each(&paths, console, |partition, console| {
            let config = log_config(&node, partition);
            let (report, changes) = match &lock {
                None => preview(args, data, partition, &config)?,
                Some(lock) => recover(args, data, partition, &config, lock)?,
            };
            show(args, partition, &report, &changes, console)
        })
    };
    if lock.is_some() { data.unmarked(console, work) } else { work(&data, console) }
}

/// Returns what recovery would do to the segments, and to the checkpoint files.
fn preview(
    args: &RecoverArgs,
    data: &DataDir,
    partition: &Partition,
    config: &LogConfig,
) -> Result<(LoadReport, Changes), CliError> {
    let mut load = data.load_config(partition, config)?;
    if args.all {
        load = load.clean_shutdown(false).recovery_point(Offset::default());
    }
    let dir = PartitionDir::read_only(&partition.path, &FilePool::for_this_process());
    let bar = Bar::new(partition);
    let found = plan(&dir, &load, &mut |progress| bar.show(progress));
    bar.finish();
    let plan = found.map_err(|source| CliError::Load { source })?;
    let bounds = bounds(partition, config, plan.log_start_offset(), plan.log_end_offset());
    let mut changes = Changes::default();
    changes.epochs(plan.epochs().is_dirty());
    changes.extend(data.checkpoint_changes(partition, bounds));
    changes.state_file(partition);
    Ok((plan.report().clone(), changes))
}

/// Recovers one partition and updates its checkpoint entries.
fn recover(
    args: &RecoverArgs,
    data: &DataDir,
    partition: &Partition,
    config: &LogConfig,
    lock: &DirLock,
) -> Result<(LoadReport, Changes), CliError> {
    let mut options = data.options(partition, config.clone())?.lock(lock.clone());
    if args.all {
        options = options.clean(false).recovery_point(Offset::default());
    }
    let epochs = || read_epochs(&Io::new(), &partition.path).ok();
    let epochs_before = epochs();
    let bar = Bar::new(partition);
    let opened = options.open_with_progress(partition.location.path(), &mut |step| bar.show(step));
    bar.finish();
    let (log, report) = opened.map_err(|source| CliError::Log { source })?;
    let closed = log.close().map_err(|source| CliError::Log { source })?;
    let bounds = bounds(partition, config, closed.log_start_offset, log.log_end_offset());
    let checkpoints = data.checkpoint_changes(partition, bounds);
    data.apply(&checkpoints)?;
    let mut changes = Changes::default();
    changes.epochs(epochs() != epochs_before);
    changes.extend(checkpoints);
    Ok((report, changes))
}

fn bounds(partition: &Partition, config: &LogConfig, start: Offset, end: Offset) -> Bounds {
    // Kafka keeps no checkpoint entries for the metadata log.
    Bounds { is_flushed: !partition.is_metadata_log(), ..Bounds::new(config, start, end) }
}

/// A bar over the segments that are scanned.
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

/// Prints what was found and done, or would be.
fn show(
    args: &RecoverArgs,
    partition: &Partition,
    report: &LoadReport,
    changes: &Changes,
    console: &mut Console,
) -> Result<(), CliError> {
    let is_damaged = report.recovered.iter().any(|segment| segment.damage.is_some())
        || report.warnings.iter().any(|warning| matches!(warning, Warning::DamageKept { .. }))
        || report.steps.iter().any(|step| {
            drops_records(&step.reason) || matches!(step.reason, Reason::InvalidSwap { .. })
        });
    let quarantined: Vec<_> = report.quarantined().map(|file| file.name.to_string()).collect();
    if is_damaged {
        console.mark_damaged();
    }
    let name = partition.path.display();
    if args.json {
        let steps: Vec<_> = report
            .steps
            .iter()
            .map(|step| json!({"change": step.change.to_string(), "reason": step.reason.to_string()}))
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
        console.print(format_args!("{name}: in order\n"));
        return console.spill();
    }
    console.print(format_args!(
        "{name}: {} scanned, {} cut\n",
        Bytes(report.scanned_bytes()),
        Bytes(report.cut_bytes())
    ));
    for step in &report.steps {
        console.print(format_args!("  {verb}{}\n    because: {}\n", step.change, step.reason));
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
