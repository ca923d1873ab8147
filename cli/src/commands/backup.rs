//! `alluvium backup`: copies partitions to a bucket.

mod history;
mod report;
mod sources;

use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use alluvium_log_manager::LogDir;
use alluvium_log_manager::repair::Partition;
use alluvium_tiered::archive::{
    ArchiveError, Backup, BackupProgress, BackupRun, BackupSummary, Cut, Lease,
};
use alluvium_tiered::object_store::memory::InMemory;
use alluvium_tiered::{Bucket, TieredError};
use clap::Args;

use crate::console::Console;
use crate::each::each_of;
use crate::error::CliError;
use crate::progress::Progress;
use crate::settings::TopicArgs;
use crate::{bucket, live, values};

/// Copy a node or some of its topics to a bucket incrementally, also while the broker runs
///
/// Fixes the end of every partition, so that no transaction on the node is split. Then copies the
/// new batches, the metadata log and meta.properties. With --config, it covers all of log.dirs.
/// Run it again to resume. Never writes to PATH.
///
/// Each node needs its own URL, and a second concurrent run is refused. Credentials come from the
/// cloud provider's usual environment variables.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct BackupArgs {
    /// Partition, log directory, or a volume of log directories
    #[arg(value_name = "PATH")]
    path: PathBuf,

    /// A directory, or a file, s3, gs or az URL
    #[arg(value_name = "URL")]
    url: String,

    /// Copy only this topic (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,

    /// Delete all but the newest N runs, and the newest N generations of each partition
    #[arg(long, value_name = "N", value_parser = values::count)]
    keep: Option<NonZeroUsize>,

    /// Delete the runs that are older than this, such as 30d, except those that --keep keeps
    #[arg(long, value_name = "DURATION", value_parser = values::period)]
    keep_within: Option<Duration>,

    /// How long a paused or unreachable run keeps other runs away
    #[arg(long, value_name = "DURATION", default_value = "10min", value_parser = values::period)]
    lease: Duration,

    /// Accept the reported losses of the source, so that --keep may delete their last copies
    #[arg(long)]
    accept_loss: bool,

    /// Show what would be uploaded and deleted
    #[arg(long)]
    dry_run: bool,

    /// Print JSON Lines: one object per partition, and then the totals
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    config: TopicArgs,
}

impl BackupArgs {
    fn options(&self) -> Backup {
        let mut backup = Backup::default();
        (backup.dry_run, backup.keep, backup.keep_within) =
            (self.dry_run, self.keep, self.keep_within);
        (backup.skips_losses, backup.accepts_losses) = (true, self.accept_loss);
        backup
    }
}

const EXAMPLES: &str = "\
Examples:
  alluvium backup /var/lib/kafka/data file:///mnt/backup --config server.properties
  alluvium backup /var/lib/kafka/data s3://backups/broker-1 --topic orders --keep 30

Exit codes:
  0  success
  1  the source is corrupt or has lost records; the rest was copied
  2  usage or I/O error, or the URL is in use by another run or node";

/// Runs the command.
pub(crate) fn run(args: &BackupArgs, console: &mut Console) -> Result<(), CliError> {
    let mut sources = sources::find(args, console)?;
    let (bucket, backup) = (open(args)?, args.options());
    let lease = if args.dry_run {
        Lease::check_owner(&bucket, &sources.node, args.accept_loss).map(|()| None)?
    } else {
        Some(Lease::acquire(&bucket, &sources.node, args.lease, args.accept_loss)?)
    };
    let mut run = BackupRun::begin(&sources.node, sources.is_partial);
    run.failed = std::mem::take(&mut sources.failed);
    let node = &sources.node;
    if !args.accept_loss {
        history::check(&mut run, node, &sources.partitions, &args.topic, &bucket, console)?;
    }
    console.hold_errors();
    let mut done = Vec::new();
    let copied = copy(args, &sources, &bucket, &mut run, &mut done, console);
    lease.iter().try_for_each(Lease::confirm)?;
    let files =
        if run.is_partial { Ok(0) } else { run.add_node_files(&bucket, node, args.dry_run) };
    run.failed.extend(files.is_err().then(|| "the metadata log and meta.properties".to_owned()));
    let files = files.or_else(|error| console.failure(&error).map(|()| 0))?;
    let finished =
        run.commit(&bucket, args.dry_run).and_then(|()| prune(&backup, &bucket, &run, &mut done));
    for (partition, summary) in done.iter().filter(|_| backup.prunes()) {
        report::partition(partition, summary, args, console);
    }
    if let (Err(earlier), Err(_)) = (&copied, &finished) {
        console.failure(earlier)?;
    }
    finished?;
    report::totals(&run, &done, files, args, console)?;
    copied
}

/// Copies the partitions up to one cut, and adds them to `run` and `done`.
fn copy<'a>(
    args: &BackupArgs,
    sources::Sources { node, partitions, .. }: &'a sources::Sources,
    bucket: &Bucket,
    run: &mut BackupRun,
    done: &mut Vec<(&'a Partition, BackupSummary)>,
    console: &mut Console,
) -> Result<(), CliError> {
    let (backup, cut, mut has_lease) = (args.options(), Cut::take(node, partitions), true);
    report::splits(&cut, run, console)?;
    let progress =
        Progress::new(partitions.iter().flat_map(Partition::logs).map(|it| it.1.bytes).sum());
    let mut count = |step| match step {
        BackupProgress::Read(bytes) => progress.advance(bytes),
        BackupProgress::Unchanged(bytes) => progress.skip(bytes),
    };
    let copied = each_of(partitions, console, |partition, console| {
        let path = &partition.path;
        if !has_lease {
            run.failed.push(path.display().to_string());
            return Ok(());
        }
        let result = backup.partition_at(bucket, node, partition, &cut, &mut count);
        has_lease = !matches!(result, Err(ArchiveError::Tiered(TieredError::LeaseLost { .. })));
        progress.suspend(|| {
            if result.is_err() && live::is_deleted(path) {
                let is_moved =
                    |dir: &LogDir| path.file_name().is_some_and(|it| dir.path().join(it).exists());
                if !node.log_dirs().iter().any(is_moved) {
                    return console.note(
                        path,
                        None,
                        "skipped: the broker deleted it during the run",
                    );
                }
            }
            run.failed.extend(result.is_err().then(|| path.display().to_string()));
            let Some(summary) = bucket::report_damage(result, console)? else { return Ok(()) };
            report::warnings(node, partition, &summary, run, console)?;
            // With --keep, the line must wait for the deleted bytes.
            if !backup.prunes() {
                report::partition(partition, &summary, args, console);
            }
            run.add(partition.location.log_dir(), &summary);
            done.push((partition, summary));
            console.flush()
        })
    });
    progress.finish();
    copied
}

/// Applies `--keep`. It follows the manifest, so that an interruption leaves a complete run.
fn prune(
    backup: &Backup,
    bucket: &Bucket,
    run: &BackupRun,
    done: &mut [(&Partition, BackupSummary)],
) -> Result<(), ArchiveError> {
    if !backup.prunes() {
        return Ok(());
    }
    let losses = done.iter().flat_map(|(_, summary)| {
        summary.losses.iter().filter_map(|loss| summary.partition.clone().zip(loss.generation))
    });
    let pinned = backup.prune_runs(bucket, run, &losses.collect())?;
    for (_, summary) in done {
        summary.deleted_bytes = backup.prune(bucket, summary, &pinned)?;
    }
    Ok(())
}

/// Opens the bucket. A dry run treats a missing directory as empty.
fn open(args: &BackupArgs) -> Result<Bucket, CliError> {
    let options = Bucket::options().create(!args.dry_run);
    match bucket::open(&args.url, &options) {
        Err(CliError::Archive(ArchiveError::Tiered(TieredError::Io { source, .. })))
            if args.dry_run && source.kind() == ErrorKind::NotFound =>
        {
            Ok(options
                .with_store(&args.url, Arc::new(InMemory::new()))
                .map_err(ArchiveError::from)?)
        }
        opened => opened,
    }
}
