//! Prints the results of a backup.

use alluvium_log_manager::Node;
use alluvium_log_manager::repair::Partition;
use alluvium_tiered::archive::{Backup, BackupRun, BackupSummary, Cut, Loss};
use serde_json::{Value, json};

use super::BackupArgs;
use crate::console::Console;
use crate::data_dir::lost_tail;
use crate::error::CliError;
use crate::readable::{Bytes, Count};

/// Reports the losses of a partition, and what its backup lacks.
pub(super) fn warnings(
    node: &Node,
    partition: &Partition,
    summary: &BackupSummary,
    run: &mut BackupRun,
    console: &mut Console,
) -> Result<(), CliError> {
    let (path, config) = (&partition.path, Backup::config(node, partition));
    if config.is_tiered() && summary.offsets.start.get() > 0 {
        let text = "tiered partition: only the local segments are copied; `restore --tiered URL` \
                    adds the remote ones";
        console.note(path, None, text)?;
    }
    let has_lost_start = summary.losses.iter().any(|it| it.offsets.start < summary.offsets.start);
    if has_lost_start && (config.unknown().is_some() || node.lacks_retention_time()) {
        console.note(path, None, "the broker's retention is not assumed; see --config")?;
    }
    if !summary.unproven.is_empty() {
        let text = format_args!(
            "keys have vanished, possibly by tombstones that no run saw, so generations {} stay \
             until you pass --accept-loss; back up more often than delete.retention.ms",
            crate::readable::some_of(summary.unproven.iter().map(u32::to_string))
        );
        console.note(path, None, text)?;
    }
    if let Some(text) =
        lost_tail(partition, summary.offsets.end).filter(|_| summary.losses.is_empty())
    {
        console.note(path, None, text)?;
    }
    if summary.has_passed_cut {
        let text = "compaction or retention has overtaken the run, so its last transactions may be \
                    absent from the other partitions";
        run.split.push(name(path));
        console.note(path, None, text)?;
    }
    if let Some(reason) = &summary.unreadable {
        console.damage(path, None, format_args!("its backup cannot be restored now: {reason}"))?;
    }
    for loss in &summary.losses {
        let held = loss.generation.map(|_| ", and stays until you pass --accept-loss");
        console.damage(path, None, format_args!("{loss}{}", held.unwrap_or_default()))?;
    }
    Ok(())
}

/// Reports the transactions that the run may split.
pub(super) fn splits(
    cut: &Cut,
    run: &mut BackupRun,
    console: &mut Console,
) -> Result<(), CliError> {
    for it in cut.splits() {
        let text = format_args!(
            "the transaction of producer {} at offset {} is open here, but may be committed in \
             another partition",
            it.producer_id, it.first_offset
        );
        run.split.push(name(&it.partition));
        console.note(&it.partition, None, text)?;
    }
    run.split.dedup();
    Ok(())
}

fn name(partition: &std::path::Path) -> String {
    partition.file_name().unwrap_or_default().to_string_lossy().into()
}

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
            "unproven": summary.unproven,
        });
        return console.print(format_args!("{object}\n"));
    }
    let (upload, delete) =
        if args.dry_run { ("would upload", "would delete") } else { ("uploaded", "deleted") };
    let deleted = args.options().prunes().then(|| format!(", {delete} {}", Bytes(deleted_bytes)));
    console.print(format_args!(
        "{name}: generation {generation}, offsets {begin} to {end}, {upload} {} of {}{}\n",
        Bytes(uploaded_bytes),
        Bytes(bytes),
        deleted.unwrap_or_default()
    ));
}

/// Prints the totals. `files` is the uploaded size of the node's own files.
pub(super) fn totals(
    run: &BackupRun,
    done: &[(&Partition, BackupSummary)],
    files: u64,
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
    line.extend(args.options().prunes().then(|| format!("{verb} {}", Bytes(deleted))));
    line.extend((losses > 0).then(|| Count(losses, "loss").to_string()));
    line.extend((!run.failed.is_empty()).then(|| format!("{} failed", run.failed.len())));
    console.print(format_args!("{}\n", line.join(", ")));
    console.flush()
}
