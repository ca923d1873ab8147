//! `alluvium stat`: prints partition statistics.

mod measure;
mod remote;
mod show;

use std::num::NonZeroUsize;
use std::path::PathBuf;

use alluvium_log_manager::repair::{Partition, default_jobs, run_ordered};
use clap::Args;

use self::measure::{PartitionStat, SegmentJob};
use crate::bucket::BucketArgs;
use crate::cleaning_range::CleaningRange;
use crate::console::Console;
use crate::data_dir::{log_start_of, lost_tail, readable_in};
use crate::each::each_listed;
use crate::error::CliError;
use crate::omissions::RemoteRecords;
use crate::progress::Progress;
use crate::settings::NodeArgs;

/// Show statistics for a partition, log directory or bucket
///
/// Reports segments, bytes, batches, records, tombstones, offsets, timestamps, compression ratios,
/// producers, open transactions, index density and the dirty ratio.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct StatArgs {
    /// Partition or log directories, or a bucket URL
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// Print JSON Lines: one object per partition, then the total
    #[arg(long)]
    json: bool,

    /// Read only batch headers, omitting compression ratios and tombstones; of a bucket, no batches
    #[arg(long)]
    quick: bool,

    /// Segments to read in parallel [default: number of CPUs]
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,

    /// Read only this topic of a bucket (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,

    #[command(flatten)]
    node: NodeArgs,

    #[command(flatten)]
    bucket: BucketArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium stat orders-0
  alluvium stat --quick --json /var/lib/kafka/data | jq -r '[.bytes, .partition] | @tsv' | sort -n

Exit codes:
  0  success
  1  corruption found; run `alluvium verify` for details
  2  usage or I/O error";

/// Runs the command.
pub(crate) fn run(args: &StatArgs, console: &mut Console) -> Result<(), CliError> {
    if let Some(url) = args.bucket.url(&args.dirs, &args.topic)? {
        return remote::run(url, args, console);
    }
    let partitions = readable_in(&args.node.all_disks(&args.dirs, console)?, console)?;
    let mut jobs = Vec::new();
    for (partition, files) in partitions.iter().enumerate() {
        jobs.extend(files.logs().map(|(files, log)| SegmentJob {
            partition,
            files: files.clone(),
            log: log.path.clone(),
            is_quick: args.quick,
        }));
    }
    let progress = Progress::new(jobs.iter().map(|job| job.files.bytes()).sum());
    let mut stats: Vec<_> = partitions.iter().map(PartitionStat::new).collect();
    let mut is_stale = vec![false; partitions.len()];
    let work = |job: &SegmentJob| measure::segment(job, &progress);
    run_ordered(args.jobs.unwrap_or_else(default_jobs), &jobs, work, |done| {
        progress.draw();
        match done {
            Some((index, Ok(segment))) => stats[jobs[index].partition].merge(&segment),
            Some((index, Err(error)))
                if partitions[jobs[index].partition].is_live && error.is_not_found() =>
            {
                is_stale[jobs[index].partition] = true;
            }
            Some((_, Err(error))) => return progress.suspend(|| console.failure(&error)),
            None => {}
        }
        Ok(())
    })?;
    progress.finish();
    let mut total = PartitionStat::default();
    for ((partition, stat), mut is_stale) in partitions.iter().zip(&mut stats).zip(is_stale) {
        is_stale |= partition.is_live && stat.damage > 0;
        each_listed(std::slice::from_ref(partition), console, |partition, console| {
            partition.check_swaps()?;
            if is_stale {
                (*stat, is_stale) = (remeasure(partition, args.quick, &progress)?, false);
            }
            add_offsets(partition, stat, &args.node, console)
        })?;
        if stat.damage > 0 {
            console.mark_corrupt();
        }
        let name = partition.path.display().to_string();
        show::partition(&name, stat, args, console);
        console.spill()?;
        total.merge(stat);
    }
    if args.json || partitions.len() > 1 {
        show::total(partitions.len(), &total, args, console);
    }
    Ok(())
}

/// Measures a partition that the broker changed during the first pass. Skips deleted segments.
fn remeasure(
    partition: &Partition,
    is_quick: bool,
    progress: &Progress,
) -> Result<PartitionStat, CliError> {
    let mut stat = PartitionStat::new(partition);
    for (files, log) in partition.logs() {
        let job =
            SegmentJob { partition: 0, files: files.clone(), log: log.path.clone(), is_quick };
        match measure::segment(&job, progress) {
            Err(error) if error.is_not_found() => {}
            measured => stat.merge(&measured?),
        }
    }
    Ok(stat)
}

/// Adds the offsets, open transactions and cleanable range.
fn add_offsets(
    partition: &Partition,
    stat: &mut PartitionStat,
    node: &NodeArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    stat.log_start = log_start_of(partition, console)?;
    if let Some(remote) = RemoteRecords::of(partition, stat.log_start, node)? {
        let text = format_args!("{remote}, and are not counted; pass the bucket's URL to `stat`");
        console.note(&partition.path, None, text)?;
    }
    let ends = partition.log_end(stat.log_start)?;
    stat.log_end = ends.end;
    if let Some(text) = lost_tail(partition, ends.end) {
        console.damage(&partition.path, None, text)?;
    }
    stat.open_txns.clone_from(&ends.open);
    let range = CleaningRange::if_known(partition, stat.log_start, &ends, console)?;
    stat.cleaning = range.filter(|range| range.checkpoint.is_some());
    Ok(())
}
