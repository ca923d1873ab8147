//! `alluvium backup`: copies partitions to a bucket.

mod report;

use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use alluvium_tiered::archive::{
    AcceptLoss, ArchiveError, BackupEvent, BackupProgress, Findings, NodeBackup,
};
use alluvium_tiered::object_store::memory::InMemory;
use alluvium_tiered::{Bucket, TieredError};
use clap::Args;

use crate::console::Console;
use crate::data_dir::partition_paths;
use crate::error::CliError;
use crate::progress::Progress;
use crate::settings::TopicArgs;
use crate::{bucket, findings, values};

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

    /// Accept the losses that an earlier run has reported, so that --keep may delete their copies
    ///
    /// With names, accept all losses of these topics, partitions (TOPIC-N) or log directories,
    /// and no others.
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true)]
    #[arg(value_delimiter = ',')]
    accept_loss: Option<Vec<String>>,

    /// Accept that the records in tiered storage are not copied
    #[arg(long)]
    local_only: bool,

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
    fn options(&self) -> NodeBackup {
        let mut options = NodeBackup::default();
        (options.backup.keep, options.backup.keep_within) = (self.keep, self.keep_within);
        (options.backup.dry_run, options.lease) = (self.dry_run, self.lease);
        options.topics.clone_from(&self.topic);
        options.is_local_only = self.local_only;
        options.accept = match self.accept_loss.as_deref() {
            None => AcceptLoss::Nothing,
            Some([]) => AcceptLoss::Reported,
            Some(names) => AcceptLoss::Named(names.to_vec()),
        };
        options
    }
}

const EXAMPLES: &str = "\
Examples:
  alluvium backup /var/lib/kafka/data file:///mnt/backup --config server.properties
  alluvium backup /var/lib/kafka/data s3://backups/broker-1 --topic orders --keep 30

Exit codes:
  0  success
  1  records are corrupt, lost, in tiered storage or on another disk; the rest was copied
  2  usage or I/O error, or the URL is in use by another run or node";

/// Runs the command.
pub(crate) fn run(args: &BackupArgs, console: &mut Console) -> Result<(), CliError> {
    if bucket::as_url(&args.path).is_some() {
        let requirement = "must be a local directory; the bucket comes second";
        return Err(CliError::Misplaced { option: "PATH", requirement });
    }
    // Explains a wrong PATH as the other commands do.
    partition_paths(&args.path)?;
    let node = args.config.open_checked(&args.path, console)?;
    let (options, mut found) = (args.options(), Findings::default());
    let plan = options.plan(&node, &args.path, &args.url, &mut found);
    found.all().iter().try_for_each(|it| findings::print(it, console))?;
    let (plan, bucket) = (plan?, open(args)?);
    let progress = Progress::new(plan.size_bytes());
    // The console returns output errors when the command ends, so that they interrupt no run.
    let done = plan.run(&bucket, &mut found, &mut |event| match event {
        BackupEvent::Progress(BackupProgress::Read(bytes)) => progress.advance(bytes),
        BackupEvent::Progress(BackupProgress::Unchanged(bytes)) => progress.skip(bytes),
        BackupEvent::Finding(it) => drop(progress.suspend(|| findings::print(it, console))),
        BackupEvent::Partition(partition, summary) => {
            report::partition(partition, summary, args, console);
            drop(progress.suspend(|| console.flush()));
        }
        _ => {}
    });
    progress.finish();
    report::totals(&done?, &found, args, console)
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
