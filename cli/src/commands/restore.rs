//! `alluvium restore`: rebuilds partitions from a bucket.

use std::path::PathBuf;

use alluvium_log_manager::DirKind;
use alluvium_log_manager::repair::Partition;
use alluvium_record_format::{Offset, Timestamp, Uuid};
use alluvium_segment::files;
use alluvium_tiered::archive::{ArchivedLog, Restore, RestoreSummary};
use clap::Args;
use serde_json::json;

use crate::bucket::{self, BucketArgs, Incarnations};
use crate::console::Console;
use crate::data_dir::log_start_of;
use crate::each::each_of;
use crate::error::CliError;
use crate::progress::Progress;
use crate::readable::Bytes;
use crate::values;

/// Rebuild partitions from a backup or from tiered storage
///
/// Needs only the bucket. Each partition appears once it is complete and verified, and an existing
/// partition is never changed. Run it again to resume. The broker of DIR must be stopped.
///
/// Retention is turned off in the restored config. Kafka ignores that config, so check the topic's
/// retention.ms before you start a Kafka broker on old records.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct RestoreArgs {
    /// A directory, or a file, s3, gs or az URL
    #[arg(value_name = "URL")]
    url: String,

    /// Log directory in which to create the partitions
    #[arg(value_name = "DIR")]
    dir: PathBuf,

    /// Restore only this topic (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,

    /// First offset, such as the one after a gap
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    from_offset: Option<i64>,

    /// Last offset, inclusive; a batch that extends past it is left out
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,

    /// Stop before the first batch with a later timestamp: Unix milliseconds, a date, or an age
    #[arg(long, value_name = "TIME", value_parser = values::time, conflicts_with = "to_offset")]
    to_time: Option<i64>,

    /// Write this topic ID, to restore into a re-created topic or another cluster
    #[arg(long, value_name = "ID", value_parser = values::topic_id, allow_hyphen_values = true)]
    set_topic_id: Option<Uuid>,

    /// Set a topic config, such as retention.ms=30d (repeatable)
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = values::setting)]
    settings: Vec<(String, String)>,

    /// Show what would be restored, and check for gaps and missing objects
    #[arg(long)]
    dry_run: bool,

    /// Print JSON Lines: one object per partition
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    bucket: BucketArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium restore file:///mnt/backup /var/lib/kafka/data
  alluvium restore s3://backups/broker-1 restored --topic orders --to-time 2025-10-10T08:00:00Z

Exit codes:
  0  success
  1  an object is missing or corrupt, so its partition was not restored
  2  usage or I/O error, log directory in use, or the partition exists";

const RETENTION: &str = "the restored logs have no retention limit; Kafka applies the topic's own, \
    so check retention.ms before you start it";

/// Runs the command.
pub(crate) fn run(args: &RestoreArgs, console: &mut Console) -> Result<(), CliError> {
    let misplaced = |option, requirement| Err(CliError::Misplaced { option, requirement });
    if bucket::as_url(&args.dir).is_some() {
        return misplaced("DIR", "must be a local directory; the bucket comes first");
    }
    let (bucket, ids) =
        args.bucket.select(&args.url, &args.topic, Incarnations::Newest, console)?;
    let has_segments = matches!(DirKind::of(&args.dir), Ok(DirKind::Partition))
        && Partition::read(&args.dir)?.logs().next().is_some();
    if has_segments
        || ids.iter().any(|id| args.dir.ends_with(format!("{}-{}", id.topic, id.partition)))
    {
        return misplaced("DIR", "is a partition directory; pass its parent");
    }
    if args.set_topic_id.is_some() && ids.iter().any(|id| id.topic != ids[0].topic) {
        return misplaced("--set-topic-id", "requires a single topic; pass `--topic`");
    }
    if args.from_offset.or(args.to_offset).is_some() && ids.len() > 1 {
        let option = if args.to_offset.is_some() { "--to-offset" } else { "--from-offset" };
        return misplaced(option, "requires a single partition; pass `--topic` and `--partition`");
    }
    let mut restore =
        if args.dry_run { Restore::dry_run(&args.dir) } else { Restore::open(&args.dir)? };
    console.hold_errors();
    each_of(&ids, console, |id, console| {
        let log = args.bucket.log(&bucket, id, console);
        let restored = log.and_then(|log| partition(log, &mut restore, args, console));
        bucket::report_damage(restored, console).and_then(|_| console.flush())
    })?;
    if console.has_problems() {
        return Ok(());
    }
    if !args.dry_run && !args.settings.iter().any(|(key, _)| key.starts_with("retention.")) {
        console.note(&args.dir, None, RETENTION)?;
    }
    Ok(restore.finish()?)
}

fn partition(
    mut log: ArchivedLog,
    restore: &mut Restore,
    args: &RestoreArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    let (config, out) = (log.config(&args.settings)?, args.dir.join(log.name()));
    let (start, end) = (log.offsets().start, log.offsets().end);
    if log.was_tiered() && start.get() > 0 {
        let text = format_args!("its tiering bucket may hold records below offset {start}");
        console.note(&out, None, text)?;
    }
    limit(&mut log, args, console)?;
    if log.offsets().end < end && config.cleanup_policy().compacts() {
        let text = "values that were compacted before this backup are absent; see --generation";
        console.note(&out, None, text)?;
    }
    if bucket::report_problems(&mut log, console)? > 0 {
        let text = "not restored; --to-offset or --from-offset restores the records on one side";
        return console.note(&out, None, text);
    }
    let (topic_id, progress) =
        (args.set_topic_id.or(log.topic_id()), Progress::new(log.size_bytes()));
    let summary = restore.partition(&mut log, topic_id, &config, &mut |it| progress.advance(it));
    progress.finish();
    let RestoreSummary { downloaded_bytes, was_complete, .. } = summary?;
    if topic_id.is_none() && args.dir.join(files::META_PROPERTIES).exists() {
        console.note(&out, None, "no topic ID, which a KRaft broker needs; see --set-topic-id")?;
    }
    let (mut begin, mut end, mut bytes) =
        (log.offsets().start, log.offsets().end, log.size_bytes());
    if was_complete || !args.dry_run {
        let partition = Partition::read(&out)?;
        begin = log_start_of(&partition, console)?;
        let ends = partition.log_end(begin)?;
        (end, bytes) = (ends.end, partition.logs().map(|it| it.1.bytes).sum());
        for (producer, first) in ends.open {
            let text = format_args!(
                "an open transaction of producer {producer} blocks read_committed at offset {first}"
            );
            console.note(&out, None, text)?;
        }
    }
    let out = out.display();
    if args.json {
        let object = json!({
            "partition": out.to_string(), "url": log.url(), "dry_run": args.dry_run,
            "topic_id": topic_id.map(|id| id.to_string()), "begin": begin.get(), "end": end.get(),
            "bytes": bytes, "downloaded_bytes": downloaded_bytes, "already_restored": was_complete,
        });
        console.print(format_args!("{object}\n"));
    } else {
        let verb = if args.dry_run { "would restore" } else { "restored" };
        let verb = if was_complete { "an earlier run restored" } else { verb };
        console.print(format_args!("{out}: {verb} offsets {begin} to {end}, {}\n", Bytes(bytes)));
    }
    Ok(())
}

/// Applies the offset and time limits.
fn limit(log: &mut ArchivedLog, args: &RestoreArgs, console: &mut Console) -> Result<(), CliError> {
    let (path, whole) = (PathBuf::from(log.url()), log.offsets());
    if let Some(from) = args.from_offset {
        log.narrow(Offset::new(from)..Offset::MAX);
    }
    let end = match args.to_time {
        Some(time) => log.first_after(Timestamp::new(time))?,
        None => args.to_offset.map(|last| Offset::new(last.saturating_add(1))),
    };
    if let Some(end) = end {
        log.end_before(end)?;
    }
    let held = format!("the bucket holds offsets {} to {}", whole.start, whole.end);
    // A partition that was still empty at the requested time is a valid result.
    let was_empty = args.to_time.is_some() && log.offsets().end == Offset::new(0);
    if log.offsets().is_empty() && !whole.is_empty() && !was_empty {
        let reason = format!("no whole batch is within the limits: {held}; see --generation");
        return Err(CliError::Unsupported { path, reason });
    }
    if was_empty && !whole.is_empty() {
        console.note(&path, None, "the result is empty: every record is later than --to-time")?;
    }
    if end > Some(whole.end) {
        console.note(&path, None, format_args!("--to-offset is past the end: {held}"))?;
    }
    Ok(())
}
