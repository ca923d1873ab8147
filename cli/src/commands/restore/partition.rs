//! Restores one partition and reports the result.

use std::path::PathBuf;

use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::{Incoming, InstallError, Installer, Plan};
use alluvium_log_manager::{Clock, PartitionPath, SystemClock};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::{PartitionDirName, files};
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::{ArchiveError, ArchivedLog, Restore, RestoreSummary};
use serde_json::json;

use super::source::Source;
use super::{RestoreArgs, node, omissions};
use crate::console::Console;
use crate::data_dir::log_start_of;
use crate::error::CliError;
use crate::progress::Progress;
use crate::readable::Bytes;
use crate::{bucket, installed};

#[derive(Default)]
pub(super) struct Totals {
    /// The partitions that were restored.
    pub(super) plans: Vec<Plan>,
    pub(super) restored: Vec<PartitionId>,
    /// The selected partitions that have transactional producers.
    pub(super) transactional: Vec<PartitionId>,
    /// The partitions that `--node` has left alone.
    pub(super) survivors: Vec<PathBuf>,
    pub(super) bytes: u64,
    pub(super) skipped: u64,
    pub(super) failed: u64,
    /// The failures that creating a topic would solve.
    pub(super) not_created: u64,
}

pub(super) fn restore(
    source: &Source<'_>,
    id: &PartitionId,
    dirs: &[PathBuf],
    restore: &mut Restore,
    totals: &mut Totals,
    console: &mut Console,
) -> Result<(), CliError> {
    let (args, name) = (source.args, PartitionDirName::new(&id.topic, id.partition));
    let existing = restore.installer()?.find(&name)?;
    let mut log = source.log(id, console)?;
    totals.transactional.extend(log.has_transactions().then(|| id.clone()));
    let (config, end) = (log.config(&args.settings)?, log.offsets().end);
    let shown = existing.clone().unwrap_or_else(|| dirs[0].join(log.name()));
    let mut notes: Vec<_> =
        log.ignore_indexes().iter().map(|it| format!("{it}; its indexes are rebuilt")).collect();
    limit(&mut log, args, console)?;
    if log.offsets().end < end && config.cleanup_policy().compacts() {
        notes.push("values that were compacted before this backup are absent; see --run".into());
    }
    let mut incoming = log.incoming(&config);
    (incoming.new_topic_id, incoming.replace) = (args.set_topic_id, args.replace);
    if args.node {
        let listed = source.origin(id).run_of(id).filter(|_| existing.is_none());
        incoming.log_dir = listed.and_then(|it| dirs.get(it.1.log_dir)).cloned();
        // The node's own files have the config, unless it was stored with the partition.
        let is_stored = log.topic().config.is_some_and(|it| !it.is_empty());
        incoming.config.take_if(|_| !is_stored || dirs[0].join(files::BROKER_TOPICS).exists());
        let survivor = existing.as_deref().filter(|_| !restore.has_restored(&log).unwrap_or(false));
        if let Some(path) = survivor
            && node::keeps(path, &log, &incoming, restore.installer()?, console)?
        {
            totals.skipped += 1;
            totals.survivors.push(path.into());
            return Ok(());
        }
    }
    let skip = skip_reason(source, &log, &incoming, restore, totals, console)?;
    if let Some(reason) = skip {
        totals.skipped += 1;
        return console.note(&shown, None, format_args!("skipped: {reason}"));
    }
    if omissions::is_stale(source, id, console)? {
        totals.failed += 1;
        return Ok(());
    }
    if bucket::report_problems(&mut log, console)? > 0 {
        totals.failed += 1;
        let text = "not restored; --to-offset or --from-offset restores the records on one side";
        return console.note(&shown, None, text);
    }
    notes.iter().try_for_each(|note| console.note(&shown, None, note))?;
    install(log, &incoming, restore, args, totals, console)?;
    totals.restored.push(id.clone());
    Ok(())
}

fn skip_reason(
    source: &Source<'_>,
    log: &ArchivedLog,
    incoming: &Incoming,
    restore: &mut Restore,
    totals: &mut Totals,
    console: &mut Console,
) -> Result<Option<String>, CliError> {
    let args = source.args;
    let skip = match restore.installer()?.plan(incoming) {
        Err(InstallError::Exists(path)) if args.skip_existing && !restore.has_restored(log)? => {
            let (own, saved) = (Partition::read(&path)?.end_offset()?, log.offsets().end);
            if own >= saved {
                return Ok(Some("it has records".into()));
            }
            console.mark_corrupt();
            Some(format!(
                "it has records, but ends at offset {own}, and the backup at {saved}; see --replace"
            ))
        }
        Err(error @ InstallError::NotCreated(_)) if !args.node => {
            totals.not_created += 1;
            return Err(error.into());
        }
        // The metadata log is copied last, so it lacks a topic that was deleted during the run.
        Err(InstallError::NotCreated(_)) => Some("the topic was deleted".to_owned()),
        Err(error @ (InstallError::NotAssigned(..) | InstallError::Internal(_)))
            if args.topic.is_empty() || source.ids.len() > 1 =>
        {
            Some(error.to_string())
        }
        Ok(plan) if args.node && plan.has_new_id && incoming.topic_id.is_some() => {
            Some("the topic was deleted and created again after the backup".to_owned())
        }
        _ => None,
    };
    Ok(skip)
}

fn install(
    mut log: ArchivedLog,
    incoming: &Incoming,
    restore: &mut Restore,
    args: &RestoreArgs,
    totals: &mut Totals,
    console: &mut Console,
) -> Result<(), CliError> {
    let progress = Progress::new(log.size_bytes());
    let result = restore.install(&mut log, incoming, &mut |it| progress.advance(it));
    progress.finish();
    let (summary, plan) = result.map_err(|error| match error {
        ArchiveError::Install(error) => CliError::Install(error),
        error => error.into(),
    })?;
    if incoming.is_tiered && !plan.has_new_id {
        let start = incoming.start;
        console.note(
            &plan.path,
            None,
            format_args!(
                "its tiering bucket may hold records below offset {start}, which stay there"
            ),
        )?;
    }
    installed::note(&plan, console)?;
    for loss in log.losses() {
        console.damage(&plan.path, None, format_args!("{loss}; see `alluvium runs`"))?;
    }
    totals.bytes += report(&log, &plan, summary, args, console)?;
    totals.plans.push(plan);
    Ok(())
}

/// Prints the result, and returns the size of the partition.
fn report(
    log: &ArchivedLog,
    plan: &Plan,
    RestoreSummary { downloaded_bytes, was_complete, .. }: RestoreSummary,
    args: &RestoreArgs,
    console: &mut Console,
) -> Result<u64, CliError> {
    let (out, topic_id) = (&plan.path, plan.topic_id);
    if topic_id.is_none() && out.with_file_name(files::META_PROPERTIES).exists() {
        console.note(out, None, "no topic ID, which a KRaft broker needs; see --set-topic-id")?;
    }
    let (mut begin, mut end, mut bytes) =
        (log.offsets().start, log.offsets().end, log.size_bytes());
    if was_complete || !args.dry_run {
        let partition = Partition::read(out)?;
        // The checkpoints get the entries of this run when it ends.
        let stored = log_start_of(&partition, console)?;
        begin = if was_complete { stored } else { stored.max(begin) };
        let ends = partition.log_end(begin)?;
        (end, bytes) = (ends.end, partition.logs().map(|it| it.1.bytes).sum());
        for (producer, first) in ends.open {
            let text = format_args!(
                "an open transaction of producer {producer} blocks read_committed at offset {first}"
            );
            console.note(out, None, text)?;
        }
    }
    let out = out.display();
    if args.json {
        let object = json!({
            "partition": out.to_string(), "url": log.url(), "dry_run": args.dry_run,
            "topic_id": topic_id.map(|id| id.to_string()), "begin": begin.get(), "end": end.get(),
            "bytes": bytes, "downloaded_bytes": downloaded_bytes, "already_restored": was_complete,
            "generation": log.generation().map(|it| it.0), "topic_config": log.topic().config,
            "notes": plan.notes,
        });
        console.print(format_args!("{object}\n"));
    } else {
        let verb = if args.dry_run { "would restore" } else { "restored" };
        let verb = if was_complete { "an earlier run restored" } else { verb };
        console.print(format_args!("{out}: {verb} offsets {begin} to {end}, {}\n", Bytes(bytes)));
    }
    Ok(bytes)
}

/// Returns whether Kafka's retention could delete records of a restored partition at startup.
pub(super) fn may_expire(installer: &Installer, plan: &Plan) -> bool {
    let config = installer.node().config(&PartitionPath::listed(plan.path.clone()));
    let is_assumed = config.assumed().iter().any(|(key, _)| *key == "retention.ms");
    let (limits, now) = (config.config(), SystemClock.now().get());
    let first = || {
        let partition = Partition::read(&plan.path).ok()?;
        Some(partition.time_at(partition.logs().next()?.0.base).ok()?.map_or(now, Timestamp::get))
    };
    let has_expired = |ms| first().is_none_or(|time| time.saturating_add_unsigned(ms) < now);
    config.unknown().is_some()
        || (limits.cleanup_policy().deletes()
            && (is_assumed || limits.retention_ms().is_some_and(has_expired)))
}

/// Applies the offset and time limits.
pub(super) fn limit(
    log: &mut ArchivedLog,
    args: &RestoreArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    let (path, whole) = (PathBuf::from(log.url()), log.offsets());
    if let Some(from) = args.from_offset {
        log.narrow(Offset::new(from)..Offset::MAX);
    }
    let end = match args.to_time {
        Some(time) => log.first_after(Timestamp::new(time))?,
        None => args.to_offset.map(|last| Offset::new(last.saturating_add(1))),
    };
    if let Some((end, time)) = end.zip(args.to_time)
        && let Some(early) = log.first_not_after(end, Timestamp::new(time))?
    {
        let text = format_args!(
            "--to-time stops at offset {end}, but timestamps are out of order: offset {early} is \
             early enough again; see --to-offset"
        );
        console.note(&path, None, text)?;
    }
    if let Some(end) = end {
        log.end_before(end)?;
    }
    let held = format!("the bucket holds offsets {} to {}", whole.start, whole.end);
    // A partition that was still empty at the requested time is a valid result.
    let was_empty = args.to_time.is_some() && log.offsets().end == Offset::new(0);
    if log.offsets().is_empty() && !whole.is_empty() && !was_empty {
        let reason = format!("no whole batch is within the limits: {held}; see --run");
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
