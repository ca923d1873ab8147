//! `alluvium diff`: the first offset at which two replicas diverge.

mod node;

use std::path::{Path, PathBuf};

use alluvium_log_manager::OwnedRecord;
use alluvium_log_manager::inspect::{ReplicaDiff, diff};
use alluvium_log_manager::node::{DirKind, PartitionPath};
use alluvium_tiered::archive::{ArchivedLog, ScratchDir, Selection};
use clap::Args;
use serde_json::{Value, json};

use crate::bucket::{BucketArgs, Incarnations, as_bucket, open_log, report_damage};
use crate::columns::{self, cell};
use crate::console::Console;
use crate::data_dir::must_be_partition;
use crate::disks::report;
use crate::error::CliError;
use crate::live::recheck_any;
use crate::preview::Preview;
use crate::settings::TopicArgs;

/// Find the first offset and leader epoch at which two replicas diverge
///
/// Compares the records in the offset range that both replicas cover, regardless of segment
/// boundaries, batching and compression. In a compacted topic, a record that only one replica has
/// is not a divergence. Exits with 1 if the replicas diverge, have no offsets in common or are
/// corrupt. Read-only. A partition in a bucket is downloaded to TMPDIR. It is the one named like
/// the other replica, unless --topic and --partition choose it.
///
/// Given a backup and a log directory, it checks the whole node, also while the broker runs. It
/// exits with 1 if the node lacks a partition, record, topic config or group commit of the backup.
/// It compares keys, values and timestamps, and does not read the node's remote segments.
#[derive(Args, Debug)]
pub(crate) struct DiffArgs {
    /// Partition directory of one replica, or a bucket URL
    a: PathBuf,

    /// Partition directory of the other replica, a bucket URL, or a log directory after a backup
    b: PathBuf,

    /// Further backups, and then the log directory
    more: Vec<PathBuf>,

    /// Print a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    config: TopicArgs,

    /// Read this topic of a bucket (repeatable for a log directory)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,

    #[command(flatten)]
    bucket: BucketArgs,
}

/// Runs the command.
pub(crate) fn run(args: &DiffArgs, console: &mut Console) -> Result<(), CliError> {
    let mut paths: Vec<_> = [&args.a, &args.b].into_iter().chain(&args.more).collect();
    let is_replica =
        |it: &Path| as_bucket(it).is_some() || matches!(DirKind::of(it), Ok(DirKind::Partition));
    let last = paths.pop().filter(|it| it.is_dir() && !is_replica(it));
    let urls: Option<Vec<_>> = paths.iter().map(|it| as_backups(it)).collect();
    if let Some((urls, dir)) = urls.zip(last) {
        return node::run(&urls, dir, args, console);
    }
    if !args.more.is_empty() {
        let requirement = "must be a log directory, and all paths before it backups";
        return Err(CliError::Misplaced { option: "the last path", requirement });
    }
    let mut names = [args.a.clone(), args.b.clone()];
    if names.iter().all(|it| as_bucket(it).is_none()) {
        args.bucket.url(&[], &args.topic)?;
    }
    let (mut temps, mut dirs) = (Vec::new(), names.clone());
    for (side, (given, other)) in [(&args.a, &args.b), (&args.b, &args.a)].into_iter().enumerate() {
        let Some(url) = as_bucket(given) else { continue };
        let (log, temp) = (choose(url, other, args, console)?, ScratchDir::new()?);
        names[side] = log.url().into();
        let Some(dir) = report_damage(temp.restore(log), console)? else {
            return Ok(());
        };
        dirs[side] = dir;
        temps.push(temp);
    }
    let [dirs, names] = [&dirs, &names].map(|it| it.each_ref().map(PathBuf::as_path));
    recheck_any(&dirs, console, |console| run_once(dirs, names, args, console))
}

/// Returns `path` if it is a bucket, or can be the common prefix of several.
fn as_backups(path: &Path) -> Option<&str> {
    as_bucket(path)
        .or_else(|| path.to_str().filter(|_| matches!(DirKind::of(path), Ok(DirKind::Other))))
}

/// Opens the one partition of a bucket that the flags or the name of `other` select.
fn choose(
    url: &str,
    other: &Path,
    args: &DiffArgs,
    console: &mut Console,
) -> Result<ArchivedLog, CliError> {
    let name = PartitionPath::resolve(other).ok().and_then(|it| it.name().cloned());
    let name = name.filter(|_| as_bucket(other).is_none() && Selection::split_url(url).is_none());
    let mut topics = args.topic.clone();
    topics.extend(name.as_ref().filter(|_| topics.is_empty()).map(|it| it.topic.to_string()));
    let flags = &args.bucket;
    let (view, mut ids) = flags.select(url, &topics, Incarnations::Newest, console)?;
    ids.retain(|id| {
        flags.has_partition() || name.as_ref().is_none_or(|it| it.partition == id.partition)
    });
    if let [id] = &ids[..] {
        return open_log(&view, id, console);
    }
    let reason = format!("{} partitions match; choose one with --topic and --partition", ids.len());
    Err(CliError::Unsupported { path: view.bucket().to_string().into(), reason })
}

fn run_once(
    dirs: [&Path; 2],
    names: [&Path; 2],
    args: &DiffArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    let mut is_compacted = false;
    for dir in dirs {
        must_be_partition(dir)?;
        let node = args.config.open_checked(dir, console)?;
        let config = node.config(&node.partition(dir)?);
        is_compacted |= config.config().cleanup_policy().compacts() || config.looks_compacted();
    }
    let found = match diff(dirs, is_compacted) {
        Ok(found) => found,
        Err(error) => return report(error, console),
    };
    let (start, end) = (found.common.start, found.common.end);
    let (result, text) = match &found.divergence {
        Some(it) => ("diverged", format!("diverge at offset {} ({})", it.offset, it.reason)),
        None if found.ranges[0] == found.ranges[1] && found.uncompacted == [0, 0] => {
            ("identical", "have the same records".to_owned())
        }
        None if start == end => ("disjoint", "have no offsets in common".to_owned()),
        None => ("consistent", format!("agree on offsets {start} to {}", end.get() - 1)),
    };
    if matches!(result, "diverged" | "disjoint") {
        console.mark_corrupt();
    }
    if args.json {
        console.print(format_args!("{}\n", object(names, &found, result)));
        return Ok(());
    }
    console.print(format_args!("the replicas {text}\n"));
    let rows = [0, 1].map(|side| {
        let detail = match (record(&found, side), found.uncompacted[side]) {
            (Some(it), _) => {
                let [key, value] = [&it.key, &it.value].map(|it| Preview::new(it.as_deref(), 40));
                format!("epoch {}: {key} = {value}", cell(it.batch.leader_epoch))
            }
            _ if found.divergence.is_some() => {
                "no record; for a compacted topic pass --set cleanup.policy=compact".to_owned()
            }
            (None, 0) => String::new(),
            (None, count) => format!("records compacted only in the other replica: {count}"),
        };
        let range = &found.ranges[side];
        [names[side].display().to_string(), range.start.to_string(), range.end.to_string(), detail]
    });
    columns::print(["replica", ">log start", ">log end", ""], rows.into(), console)
}

fn record(found: &ReplicaDiff, side: usize) -> Option<&OwnedRecord> {
    found.divergence.as_ref()?.records[side].as_ref()
}

fn object(dirs: [&Path; 2], found: &ReplicaDiff, result: &str) -> Value {
    let [a, b] = [0, 1].map(|side| {
        json!({
            "path": dirs[side].to_string_lossy(),
            "log_start": found.ranges[side].start.get(),
            "log_end": found.ranges[side].end.get(),
            "uncompacted": found.uncompacted[side],
            "epoch": record(found, side).and_then(|it| Some(it.batch.leader_epoch?.get())),
        })
    });
    let (offset, reason) = found.divergence.as_ref().map(|it| (it.offset.get(), it.reason)).unzip();
    json!({ "result": result, "offset": offset, "reason": reason, "a": a, "b": b })
}
