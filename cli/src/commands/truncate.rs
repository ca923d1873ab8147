//! `alluvium truncate`: deletes all records at or after an offset.

use std::path::PathBuf;
use std::sync::Arc;

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::inspect::Inventory;
use alluvium_log_manager::node::{Node, NodeKind};
use alluvium_log_manager::repair::{LogFile, Partition, Scanner};
use alluvium_log_manager::tasks::Inline;
use alluvium_metadata::InternalLog;
use alluvium_record_format::Offset;
use alluvium_recovery::Copies;
use alluvium_recovery::LoadPlan;
use alluvium_segment::{FileKind, SegmentFileName};
use clap::Args;

use crate::changes::Changes;
use crate::console::Console;
use crate::data_dir::{Bounds, DataDir, log_start_of, must_be_partition, refuse_unrecovered};
use crate::each::each;
use crate::error::CliError;
use crate::session::Session;
use crate::settings::{TopicArgs, log_config};
use crate::store_state;

/// Truncate a partition, deleting all records at or after an offset
///
/// If the offset is inside a batch, deletes that whole batch. Updates indexes, leader epochs,
/// producer snapshots and checkpoints. Only --dry-run works while the broker runs. Other replicas
/// are unaffected and may replicate the records back.
///
/// In a store, refuses an offset inside a batch or a transaction, or in a segment that may be
/// compacted or uploaded.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct TruncateArgs {
    /// Partition directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,

    /// First offset to delete
    #[arg(long, value_name = "OFFSET", allow_negative_numbers = true)]
    to: i64,

    /// List the changes without making them
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    topic: TopicArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium truncate orders-0 --to 1234567 --dry-run
  alluvium truncate orders-0 --to 1234567";

/// Runs the command.
pub(crate) fn run(args: &TruncateArgs, console: &mut Console) -> Result<(), CliError> {
    let target = Offset::new(args.to);
    must_be_partition(&args.dir)?;
    if target.get() < 0 {
        return Err(CliError::NegativeOffset);
    }
    let session = Session::open(&args.dir, &args.topic, args.dry_run, console)?;
    let paths = std::slice::from_ref(&session.dir);
    each(paths, console, |partition, console| truncate(&session, partition, target, console))
}

fn truncate(
    Session { dir, node, data, lock }: &Session,
    partition: &Partition,
    target: Offset,
    console: &mut Console,
) -> Result<(), CliError> {
    let config = log_config(node, partition);
    let load = data.plan_load(partition, &config)?;
    refuse_unrecovered(partition, &load)?;
    let bases = || partition.logs().map(|it| it.0.base);
    let start = load.log_start_offset().max(bases().next().unwrap_or_default());
    let (offsets, active) = (start..load.log_end_offset(), bases().next_back().unwrap_or(start));
    store_state::ask(&partition.location, |it| {
        it.check_truncation(target, offsets, active, &config)
    })?;
    if config.remote_storage() {
        check_tiered(partition, target, console)?;
    }
    let Some(lock) = lock else {
        let end = preview(partition, data, &config, &load, target, console)?;
        return if target < load.log_end_offset() {
            note_commits(node, partition, end, console)
        } else {
            Ok(())
        };
    };
    let options = data.options(partition, &config)?;
    let options = options.background(Arc::new(Inline::default())).lock(lock.clone());
    let (before, is_truncated, end) = data.without_shutdown_marker(console, |data, _| {
        let log = options.open(partition.location.path())?;
        let before = log.log_end_offset();
        let is_truncated = log.truncate_to(target)?;
        // At startup, an empty log takes its end offset from the segment name, and a log that ends
        // below its start offset loses all segments.
        let is_below_start = || -> Result<bool, CliError> {
            let stays = Partition::read(dir)?.log_end(Offset::default())?.end;
            Ok(stays < log.log_start_offset())
        };
        let restart_at = match is_truncated {
            // Restarting clears the leader epochs, by which Kafka finds remote segments.
            true if log.size_bytes() == 0 && !config.remote_storage() => Some(log.log_end_offset()),
            true if is_below_start()? => Some(log.log_start_offset()),
            _ => None,
        };
        if let Some(start) = restart_at {
            log.truncate_fully_and_start_at(start, None)?;
        }
        log.close()?;
        let log_start = log.log_start_offset();
        // The batch that contained the target is deleted whole, so the log may end earlier.
        let end = Partition::read(dir)?.log_end(log_start)?.end;
        data.apply(&data.checkpoint_changes(partition, Bounds::new(&config, log_start, end)))?;
        Ok((before, is_truncated, end))
    })?;
    let name = partition.path.display();
    if is_truncated {
        console.print(format_args!("{name}: truncated from offset {before} to {end}\n"));
        note_commits(node, partition, end, console)?;
    } else {
        console.print(format_args!("{name}: ends at offset {end}, nothing to truncate\n"));
    }
    Ok(())
}

/// Names the groups that would skip the next records, because they have committed past `end`.
fn note_commits(
    node: &Node,
    partition: &Partition,
    end: Offset,
    console: &mut Console,
) -> Result<(), CliError> {
    let Some(key) = partition.key() else { return Ok(()) };
    let (topic, index, mut errors) = (key.topic(), key.partition(), Vec::new());
    let inventory = Inventory::read(node.log_dirs(), &mut errors);
    for group in inventory.groups(&mut errors) {
        let own = group
            .partitions
            .iter()
            .filter(|it| it.topic.as_deref() == Some(topic) && it.partition == index);
        for offset in own.filter_map(|it| it.offset).filter(|it| *it > end) {
            let text = format_args!(
                "group {} has committed offset {offset}, and would skip the next records; reset it \
                 with --reset-offsets --topic {topic}:{index} --to-offset {end} before it runs",
                crate::columns::printable(&group.id)
            );
            console.note(&partition.path, None, text)?;
        }
    }
    let offsets = InternalLog::ConsumerOffsets.topic();
    let count = node
        .metadata_log()
        .map(|log| log.image().topic(offsets).map_or(0, |it| it.partitions().count()));
    let has_all = count.map_or(node.kind() == NodeKind::Standalone, |it| {
        inventory.partitions(offsets).len() >= it
    });
    if has_all && errors.is_empty() {
        return Ok(());
    }
    let text = format_args!(
        "not all commits could be read here; reset any group that has committed past offset {end}"
    );
    console.note(&partition.path, None, text)
}

/// Refuses to truncate into the part of a tiered log that exists only in remote storage.
fn check_tiered(
    partition: &Partition,
    target: Offset,
    console: &mut Console,
) -> Result<(), CliError> {
    let local_start = log_start_of(partition, console)?;
    if target < local_start {
        let reason = format!(
            "the partition is tiered and offset {target} is below its local log start offset \
             {local_start}; remote segments cannot be truncated"
        );
        return Err(CliError::Unsupported { path: partition.path.clone(), reason });
    }
    console.note(&partition.path, None, "tiered: segments already uploaded are not truncated")
}

/// Prints the changes that a real run would make, and returns the new log end offset.
fn preview(
    partition: &Partition,
    data: &DataDir,
    config: &LogConfig,
    load: &LoadPlan,
    target: Offset,
    console: &mut Console,
) -> Result<Offset, CliError> {
    let (start, end) = (load.log_start_offset(), load.log_end_offset());
    let is_sole = partition.location.copies()? != Some(Copies::Replicated);
    let target =
        if is_sole { batch_start(partition, target)?.max(start).min(target) } else { target };
    let name = partition.path.display();
    let mut changes = Changes::of_load(partition, load);
    let mut bounds = Bounds::new(config, start, end);
    if target >= end {
        console.print(format_args!("{name}: ends at offset {end}, nothing to truncate\n"));
    } else {
        let first = partition.logs().next().map(|(files, _)| files.base);
        let mut truncation = Changes::default();
        let kept = list_truncation(partition, target, &mut truncation)?;
        let kept = kept.or(first.filter(|_| config.remote_storage()));
        // If the log start offset is inside the deleted batch, the log ends there.
        let left = kept.unwrap_or(target).max(start.min(target));
        console.print(format_args!("{name}: would truncate from offset {end} to {left}\n"));
        if target <= start {
            console.print(format_args!("  this deletes all records (log start {start})\n"));
        }
        let restarts = kept != Some(left);
        if restarts {
            let files = partition.logs().flat_map(|(files, _)| files.all());
            files.for_each(|file| changes.file("delete", &file.path));
            changes.new_segment(left);
            changes.epochs(true);
        } else {
            changes.extend(truncation.lines());
        }
        for (offset, file) in &partition.snapshots {
            if restarts || *offset > target {
                changes.file("delete", &file.path);
            }
        }
        if !restarts && partition.snapshots.iter().all(|(offset, _)| *offset != target) {
            changes.add(format_args!("write {}", SegmentFileName::new(target, FileKind::Snapshot)));
        }
        bounds = Bounds::new(config, start.min(target), left);
    }
    changes.epochs(load.epochs().clone().truncate_from_end(target.min(end)));
    changes.extend(data.checkpoint_changes(partition, bounds));
    changes.state_file(partition);
    changes.print(true, console);
    Ok(bounds.end)
}

/// Returns the first offset of the batch at or after `target`. An only copy is truncated there.
fn batch_start(partition: &Partition, target: Offset) -> Result<Offset, CliError> {
    let segment = partition.logs().take_while(|(files, _)| files.base <= target).last();
    let Some((_, log)) = segment else { return Ok(target) };
    let file = LogFile::open(&log.path)?;
    let mut walk = Scanner::new(&file, 0);
    while let Some(head) = walk.next_head()? {
        if head.last_offset >= target {
            return Ok(walk.entry(&head)?.and_then(|it| it.first_offset()).unwrap_or(target));
        }
    }
    Ok(target)
}

/// Lists the segment files to delete or shorten. Returns the end of the remaining batches, if any.
fn list_truncation(
    partition: &Partition,
    target: Offset,
    changes: &mut Changes,
) -> Result<Option<Offset>, CliError> {
    let mut kept = None::<Offset>;
    for (segment, log) in partition.logs() {
        if segment.base > target {
            segment.all().for_each(|file| changes.file("delete", &file.path));
            continue;
        }
        kept = kept.max(kept.map(|_| segment.base));
        let file = LogFile::open(&log.path)?;
        let mut walk = Scanner::new(&file, 0);
        while let Some(head) = walk.next_head()? {
            if head.last_offset >= target {
                let (path, cut) = (log.path.display(), head.position);
                changes.add(format_args!("truncate {path} from {} to {cut} bytes", log.bytes));
                segment.all().skip(1).for_each(|index| changes.file("truncate", &index.path));
                break;
            }
            kept = head.last_offset.checked_add(1);
        }
    }
    Ok(kept)
}
