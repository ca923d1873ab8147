//! `alluvium map`: draws where the offsets of each partition are.

mod draw;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

use alluvium_log_manager::inspect::{GroupLag, Replica};
use alluvium_log_manager::repair::Partition;
use alluvium_metadata::InternalLog;
use alluvium_record_format::{Offset, Uuid};
use alluvium_recovery::{CheckpointKind, read_epochs};
use alluvium_segment::Io;
use alluvium_tiered::archive::ArchivedLog;
use alluvium_tiered::{Bucket, PartitionId};
use clap::Args;

use crate::bucket;
use crate::console::Console;
use crate::data_dir::log_start_of;
use crate::disks::{DiskArgs, Disks, reporting};
use crate::each::each_of;
use crate::error::CliError;
use crate::live::recheck_any;

/// Draw the remote, local and backed-up offsets of each partition
///
/// Marks the log start offset (S), the start of each leader epoch (e), open transactions (T) and
/// the groups' commits (G). A * stands for several marks. Read-only.
#[derive(Args, Debug)]
pub(crate) struct MapArgs {
    /// Draw only this topic (repeatable) [default: all but the internal topics]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,

    /// Add the newest backup in this bucket
    #[arg(long, value_name = "URL")]
    backup: Option<String>,

    /// Read the remote range from this tiered storage bucket [default: infer it from the log start]
    #[arg(long, value_name = "URL")]
    tiered: Option<String>,

    /// Width of the bars
    #[arg(long, value_name = "COLUMNS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u16).range(10..=1000))]
    width: u16,

    /// Print JSON Lines, one object per partition
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    disks: DiskArgs,
}

/// The ranges and marks of one partition.
#[derive(Default)]
struct Map {
    path: PathBuf,
    /// False for a partition that only the backup has.
    is_local: bool,
    log_start: Offset,
    remote: Vec<Range<Offset>>,
    local: Vec<Range<Offset>>,
    /// `None` without `--backup`.
    backup: Option<Vec<Range<Offset>>>,
    epochs: Vec<(i32, Offset)>,
    /// The producer ID and first offset of each open transaction.
    transactions: Vec<(i64, Offset)>,
    commits: Vec<(String, Offset)>,
}

/// Returns a replica's partition among the sorted `ids`.
fn find<'a>(ids: &'a [PartitionId], replica: &Replica) -> Option<&'a PartitionId> {
    let (topic, index) = (&*replica.name.topic, replica.name.partition);
    let exact =
        ids.binary_search(&PartitionId::new(topic, replica.topic_id.unwrap_or_default(), index));
    let is_match = |it: &&PartitionId| it.topic == topic && it.partition == index;
    match exact {
        Ok(at) => Some(&ids[at]),
        Err(_) if replica.topic_id.is_none() => ids.iter().find(is_match),
        Err(_) => None,
    }
}

/// Returns the ranges of a partition that a bucket holds.
fn stored(
    bucket: &Bucket,
    id: Option<&PartitionId>,
    console: &mut Console,
) -> Result<Vec<Range<Offset>>, CliError> {
    let log = id.map(|id| ArchivedLog::open(bucket, id, None)).transpose();
    let Some(mut log) = bucket::report_damage(log, console)?.flatten() else {
        return Ok(Vec::new());
    };
    if bucket::report_problems(&mut log, console)? > 0 {
        return Ok(log.extents().iter().map(|it| it.offsets.clone()).collect());
    }
    let mut gaps: Vec<_> = log.losses().map(|it| it.offsets.clone()).collect();
    gaps.retain(|gap| log.extents().iter().all(|it| !it.offsets.contains(&gap.start)));
    Ok(without(log.offsets(), gaps))
}

/// Returns the parts of `range` outside `gaps`.
fn without(mut range: Range<Offset>, mut gaps: Vec<Range<Offset>>) -> Vec<Range<Offset>> {
    gaps.sort_by_key(|gap| gap.start);
    let mut parts = Vec::new();
    for gap in gaps {
        parts.push(range.start..gap.start.min(range.end));
        range.start = range.start.max(gap.end);
    }
    parts.into_iter().chain([range]).filter(|it| !it.is_empty()).collect()
}

/// Runs the command.
pub(crate) fn run(args: &MapArgs, console: &mut Console) -> Result<(), CliError> {
    let mut open = |url: &String| bucket::open_listed(url, console);
    let backup = args.backup.as_ref().map(&mut open).transpose()?;
    let tiered = args.tiered.as_ref().map(open).transpose()?;
    recheck_any(&args.disks.dirs, console, |console| {
        let disks = args.disks.open(console)?;
        let groups = reporting(console, |errors| disks.inventory.groups(errors))?;
        let replicas =
            disks.inventory.replicas().iter().filter(|it| it.is_current() && disks.selects(it));
        let is_wanted = |topic: &str| match &args.topic[..] {
            [] => InternalLog::of_topic(topic).is_none(),
            topics => topics.iter().any(|it| it == topic),
        };
        let replicas: Vec<_> = replicas.filter(|it| is_wanted(&it.name.topic)).collect();
        let saved = backup.as_ref().map_or(&[][..], |it| &it.1);
        let mut absent: BTreeSet<_> =
            saved.iter().filter(|it| is_wanted(&it.topic) && disks.selects_all()).collect();
        for id in replicas.iter().filter_map(|it| find(saved, it)) {
            absent.remove(id);
        }
        let names =
            replicas.iter().map(|it| &*it.name.topic).chain(absent.iter().map(|it| &*it.topic));
        if let Some(name) = args.topic.iter().find(|name| names.clone().all(|it| it != *name)) {
            return Err(CliError::NotOnDisk { kind: "topic", name: name.clone() });
        }
        let commits = commits_by_partition(&groups);
        let mut maps = Vec::new();
        let read = each_of(replicas, console, |replica, console| {
            let mut map = local_map(replica, &disks, console)?;
            let own =
                commits.get(&(&*replica.name.topic, replica.name.partition)).into_iter().flatten();
            let own =
                own.filter(|it| it.2.zip(replica.topic_id).is_none_or(|(old, new)| old == new));
            map.commits = own.map(|it| (it.0.to_owned(), it.1)).collect();
            map.backup = backup
                .as_ref()
                .map(|it| stored(&it.0, find(&it.1, replica), console))
                .transpose()?;
            if let Some((bucket, ids)) = &tiered {
                map.remote = stored(bucket, find(ids, replica), console)?;
            }
            maps.push(map);
            Ok(())
        });
        for (id, (bucket, _)) in absent.into_iter().zip(backup.iter().cycle()) {
            let (path, ranges) = (id.name().into(), stored(bucket, Some(id), console)?);
            let log_start = ranges.first().map(|it| it.start).unwrap_or_default();
            maps.push(Map { path, log_start, backup: Some(ranges), ..Map::default() });
        }
        if !args.json {
            console.print(format_args!("{}\n", draw::summary(&maps)));
        }
        for map in &maps {
            let text = if args.json { draw::json(map) } else { draw::text(map, args.width) };
            console.print(format_args!("{text}\n"));
            console.spill()?;
        }
        read
    })
}

/// A group, its offset and the topic ID that the commit names.
type Commit<'a> = (&'a str, Offset, Option<Uuid>);

fn commits_by_partition(groups: &[GroupLag]) -> BTreeMap<(&str, i32), Vec<Commit<'_>>> {
    let mut commits = BTreeMap::<_, Vec<_>>::new();
    for (group, it) in
        groups.iter().flat_map(|group| group.partitions.iter().map(move |it| (group, it)))
    {
        if let Some((topic, offset)) = it.topic.as_deref().zip(it.offset) {
            commits.entry((topic, it.partition)).or_default().push((
                &*group.id,
                offset,
                it.topic_id,
            ));
        }
    }
    commits
}

fn local_map(replica: &Replica, disks: &Disks, console: &mut Console) -> Result<Map, CliError> {
    let partition = Partition::read(&replica.path)?;
    partition.check_swaps()?;
    let (config, start) =
        (disks.node.config(&partition.location), log_start_of(&partition, console)?);
    let ends = partition.log_end(start)?;
    let stated = partition.checkpoint(CheckpointKind::LogStart).ok().flatten().unwrap_or_default();
    let log_start = if config.is_tiered() { stated.min(start) } else { start };
    let missing = partition.missing_offsets(Some(&config))?.into_iter().map(|it| it.offsets);
    let epochs = read_epochs(&Io::new(), &partition.path)
        .or_else(|error| console.file_error(error).map(|()| Vec::new()))?;
    Ok(Map {
        is_local: true,
        log_start,
        remote: without(log_start..start, Vec::new()),
        local: without(start..ends.end, missing.collect()),
        backup: None,
        epochs: epochs.iter().map(|it| (it.epoch.get(), it.start_offset)).collect(),
        transactions: ends.open.iter().map(|(id, first)| (id.get(), *first)).collect(),
        commits: Vec::new(),
        path: partition.path,
    })
}
