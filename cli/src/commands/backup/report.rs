//! Prints the results of a backup.

use alluvium_log_manager::repair::Partition;
use alluvium_tiered::archive::{BackupReport, BackupSummary, Findings, Loss};
use serde_json::{Value, json};

use super::BackupArgs;
use crate::console::Console;
use crate::error::CliError;
use crate::readable::{Bytes, Count};

fn loss(loss: &Loss) -> Value {
    json!({
        "begin": loss.offsets.start.get(), "end": loss.offsets.end.get(), "reason": loss.reason,
        "generation": loss.generation,
    })
}

pub(super) fn partition(
    partition: &Partition,
    summary: &BackupSummary,
    args: &BackupArgs,
    console: &mut Console,
) {
    let BackupSummary { generation, bytes, uploaded_bytes, deleted_bytes, .. } = *summary;
    let (name, begin, end) = (partition.path.display(), summary.offsets.start, summary.offsets.end);
    if args.json {
        let object = json!({
            "partition": name.to_string(), "url": summary.url, "generation": generation,
            "topic_id": summary.topic_id.map(|id| id.to_string()),
            "begin": begin.get(), "end": end.get(), "bytes": bytes, "dry_run": args.dry_run,
            "uploaded_bytes": uploaded_bytes, "deleted_bytes": deleted_bytes,
            "losses": summary.losses.iter().map(loss).collect::<Value>(),
            "unproven": summary.unproven, "unproven_files": summary.unproven_files,
            "accepted": summary.accepted.iter().map(loss).collect::<Value>(),
        });
        return console.print(format_args!("{object}\n"));
    }
    let (upload, delete) =
        if args.dry_run { ("would upload", "would delete") } else { ("uploaded", "deleted") };
    let deleted =
        args.options().backup.prunes().then(|| format!(", {delete} {}", Bytes(deleted_bytes)));
    console.print(format_args!(
        "{name}: generation {generation}, offsets {begin} to {end}, {upload} {} of {}{}\n",
        Bytes(uploaded_bytes),
        Bytes(bytes),
        deleted.unwrap_or_default()
    ));
}

/// Prints the totals.
pub(super) fn totals(
    BackupReport { run, partitions: done, uploaded_file_bytes: files, .. }: &BackupReport<'_>,
    findings: &Findings,
    args: &BackupArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    let sum = |of: fn(&BackupSummary) -> u64| done.iter().map(|it| of(&it.1)).sum::<u64>();
    let (uploaded, deleted) = (files + sum(|it| it.uploaded_bytes), sum(|it| it.deleted_bytes));
    let (losses, has_metadata) = (sum(|it| it.losses.len() as u64), run.metadata_dir().is_some());
    if args.json {
        let total = json!({
            "run": run.id, "partitions": done.len(), "failed": run.failed, "losses": losses,
            "metadata_log": has_metadata, "bytes": run.size_bytes(), "uploaded_bytes": uploaded,
            "deleted_bytes": deleted, "dry_run": args.dry_run, "split": run.split,
            "findings": findings.all().iter().map(crate::findings::object).collect::<Value>(),
        });
        console.print(format_args!("{}\n", json!({ "total": total })));
        return console.flush();
    }
    let verb = if args.dry_run { "would upload" } else { "uploaded" };
    let metadata = if has_metadata { " and the metadata log" } else { "" };
    let mut line = vec![
        format!("run {}: {}{metadata}", run.id, Count(done.len() as u64, "partition")),
        format!("{verb} {} of {}", Bytes(uploaded), Bytes(run.size_bytes())),
    ];
    let verb = if args.dry_run { "would delete" } else { "deleted" };
    line.extend(args.options().backup.prunes().then(|| format!("{verb} {}", Bytes(deleted))));
    line.extend((losses > 0).then(|| Count(losses, "loss").to_string()));
    line.extend((!run.failed.is_empty()).then(|| format!("{} failed", run.failed.len())));
    console.print(format_args!("{}\n", line.join(", ")));
    console.flush()
}
