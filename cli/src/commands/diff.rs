//! `alluvium diff`: the first offset at which two replicas diverge.

use std::path::{Path, PathBuf};

use alluvium_log_manager::inspect::{ReplicaDiff, diff};
use alluvium_log_manager::{DirKind, OwnedRecord};
use clap::Args;
use serde_json::{Value, json};

use crate::columns::{self, cell};
use crate::console::Console;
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
/// corrupt. Read-only.
#[derive(Args, Debug)]
pub(crate) struct DiffArgs {
    /// Partition directory of one replica
    a: PathBuf,

    /// Partition directory of the other replica
    b: PathBuf,

    /// Print a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    config: TopicArgs,
}

/// Runs the command.
pub(crate) fn run(args: &DiffArgs, console: &mut Console) -> Result<(), CliError> {
    recheck_any(&[&args.a, &args.b], console, |console| run_once(args, console))
}

fn run_once(args: &DiffArgs, console: &mut Console) -> Result<(), CliError> {
    let (dirs, mut is_compacted) = ([&*args.a, &*args.b], false);
    for dir in dirs {
        if DirKind::of(dir)? != DirKind::Partition {
            return Err(CliError::NotAPartition { path: dir.into() });
        }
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
        console.print(format_args!("{}\n", object(dirs, &found, result)));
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
        [dirs[side].display().to_string(), range.start.to_string(), range.end.to_string(), detail]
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
