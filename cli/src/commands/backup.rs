//! `alluvium backup`: copies partitions to a bucket.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_log_manager::repair::Partition;
use alluvium_segment::{PartitionDirState, files};
use alluvium_tiered::archive::{ArchiveError, Backup, BackupSummary};
use alluvium_tiered::object_store::memory::InMemory;
use alluvium_tiered::{Bucket, TieredError};
use clap::Args;
use serde_json::json;

use crate::console::Console;
use crate::data_dir::readable;
use crate::each::each_of;
use crate::error::CliError;
use crate::progress::Progress;
use crate::readable::Bytes;
use crate::settings::TopicArgs;
use crate::{bucket, live};

/// Copy partitions to a bucket incrementally, also while the broker runs
///
/// Uploads the complete batches that are not in the bucket yet, then records the state of each
/// partition as a new generation. Run it again to resume. Never writes to PATH. Credentials come
/// from the cloud provider's usual environment variables.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct BackupArgs {
    /// Partition or log directory
    #[arg(value_name = "PATH")]
    path: PathBuf,

    /// A directory, or a file, s3, gs or az URL
    #[arg(value_name = "URL")]
    url: String,

    /// Copy only this topic (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,

    /// Delete all but the newest N generations of each copied partition [default: keep all]
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,

    /// Show what would be uploaded and deleted
    #[arg(long)]
    dry_run: bool,

    /// Print JSON Lines: one object per partition
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    config: TopicArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium backup /var/lib/kafka/data file:///mnt/backup
  alluvium backup /var/lib/kafka/data s3://backups/broker-1 --topic orders --keep 30

Exit codes:
  0  success
  1  a partition is corrupt and was not backed up
  2  usage or I/O error";

/// Runs the command.
pub(crate) fn run(args: &BackupArgs, console: &mut Console) -> Result<(), CliError> {
    let partitions = select(args, console)?;
    let (node, bucket) = (args.config.open_checked(&args.path, console)?, open(args)?);
    let mut backup = Backup::default();
    (backup.dry_run, backup.keep) = (args.dry_run, args.keep);
    let progress =
        Progress::new(partitions.iter().flat_map(Partition::logs).map(|it| it.1.bytes).sum());
    console.hold_errors();
    let result = each_of(&partitions, console, |partition, console| {
        let (path, config) = (&partition.path, node.config(&partition.location));
        let result = backup.run(&bucket, path, Some(&config), &mut |bytes| progress.advance(bytes));
        progress.suspend(|| {
            if result.is_err() && live::is_deleted(path) {
                return console.note(path, None, "skipped: the broker deleted it during the run");
            }
            if config.is_tiered() {
                let text = "tiered partition: only the local segments are copied; a restore has \
                    both tiers only if the URL is the tiering bucket";
                console.note(path, None, text)?;
            }
            if let Some(summary) = bucket::report_damage(result, console)? {
                print(partition, &summary, args, console);
            }
            console.flush()
        })
    });
    progress.finish();
    result
}

fn select(args: &BackupArgs, console: &mut Console) -> Result<Vec<Partition>, CliError> {
    if bucket::as_url(&args.path).is_some() {
        let requirement = "must be a local directory; the bucket comes second";
        return Err(CliError::Misplaced { option: "PATH", requirement });
    }
    let mut partitions = readable(&args.path, console)?;
    if let Some(name) =
        args.topic.iter().find(|name| partitions.iter().all(|it| it.topic() != *name))
    {
        return Err(CliError::NotOnDisk { kind: "topic", name: name.clone() });
    }
    partitions
        .retain(|it| args.topic.is_empty() || args.topic.iter().any(|name| name == it.topic()));
    let is_skipped = |it: &mut Partition| {
        let is_future = it.location.name().is_some_and(|it| it.state != PartitionDirState::Current);
        it.path != args.path && (is_future || it.is_metadata_log())
    };
    for skipped in partitions.extract_if(.., is_skipped) {
        let what = if skipped.is_metadata_log() { "the metadata log" } else { "a future replica" };
        console.note(&skipped.path, None, format_args!("skipped: {what} is not backed up"))?;
    }
    // Two logs of one name would replace each other's generations.
    let mut seen = BTreeMap::new();
    for partition in &partitions {
        if let Some(other) = seen.insert(partition.key(), &partition.path) {
            let reason = format!(
                "{} has the same name; back up each log directory to its own URL",
                other.display()
            );
            return Err(CliError::Unsupported { path: partition.path.clone(), reason });
        }
    }
    // Kafka refuses to start if its log directory holds another directory.
    let target = std::path::absolute(args.url.trim_start_matches("file://")).unwrap_or_default();
    let target = target.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
    let is_local = args.url.starts_with("file://") || !args.url.contains("://");
    let is_inside = |it: &Partition| {
        let dir = it.location.log_dir();
        target.starts_with(dir) && dir.join(files::META_PROPERTIES).exists()
    };
    if is_local && partitions.iter().any(is_inside) {
        let requirement = "must be outside the broker's log directory";
        return Err(CliError::Misplaced { option: "URL", requirement });
    }
    Ok(partitions)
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

fn print(partition: &Partition, summary: &BackupSummary, args: &BackupArgs, console: &mut Console) {
    let BackupSummary { generation, bytes, uploaded_bytes, deleted_bytes, .. } = *summary;
    let (name, begin, end) = (partition.path.display(), summary.offsets.start, summary.offsets.end);
    if args.json {
        let object = json!({
            "partition": name.to_string(), "url": summary.url, "generation": generation,
            "topic_id": summary.topic_id.map(|id| id.to_string()),
            "begin": begin.get(), "end": end.get(), "bytes": bytes, "dry_run": args.dry_run,
            "uploaded_bytes": uploaded_bytes, "deleted_bytes": deleted_bytes,
        });
        return console.print(format_args!("{object}\n"));
    }
    let (upload, delete) =
        if args.dry_run { ("would upload", "would delete") } else { ("uploaded", "deleted") };
    let deleted = args.keep.map(|_| format!(", {delete} {}", Bytes(deleted_bytes)));
    console.print(format_args!(
        "{name}: generation {generation}, offsets {begin} to {end}, {upload} {} of {}{}\n",
        Bytes(uploaded_bytes),
        Bytes(bytes),
        deleted.unwrap_or_default()
    ));
}
