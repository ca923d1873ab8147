//! `alluvium compact`: compacts one partition offline.

mod copies;
mod show;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_cleaner::{
    CleanError, CleanHost, CleanOptions, CleanReport, Cleaner, CleanerConfig, CompactionLags,
    Offline, Progress,
};
use alluvium_log_manager::LogConfig;
use alluvium_log_manager::config::CleanupPolicy;
use alluvium_log_manager::hosting::CompactionGuard;
use alluvium_log_manager::node::Node;
use alluvium_log_manager::repair::Partition;
use alluvium_record_format::Timestamp;
use alluvium_recovery::CheckpointKind;
use alluvium_segment::replace::Replacement;
use alluvium_segment::{DirLock, FilePool, PartitionDir, Segment, SegmentError, Suffix};
use alluvium_sparse_index::IndexError;
use clap::Args;

use crate::changes::CheckpointChange;
use crate::cleaning_range::CleaningRange;
use crate::console::Console;
use crate::data_dir::{log_start_of, must_be_partition};
use crate::each::{each, each_of};
use crate::error::CliError;
use crate::session::Session;
use crate::settings::{TopicArgs, check_metadata_log, print_assumed, remedy, unstated_policy};
use crate::{live, progress, store_state, values};

/// Compact a partition offline, as the broker's log cleaner would
///
/// Keeps the latest record for each key and removes aborted records and expired tombstones. Skips
/// the active segment and records newer than min.compaction.lag.ms. Resumes from
/// cleaner-offset-checkpoint and updates it.
///
/// Needs a cleanup.policy with compact: from the disk, --config or --set. Refuses tiered topics and
/// a partition with a future replica in log.dirs. Only --dry-run works while the broker runs.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct CompactArgs {
    /// Partition directories
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// List the changes without making them
    #[arg(long)]
    dry_run: bool,

    /// Explain what bounds the cleanable range
    #[arg(long)]
    explain: bool,

    /// Current time, as Unix milliseconds or like 2025-10-10T08:53:20Z [default: system clock]
    #[arg(long, value_name = "TIME", allow_negative_numbers = true, value_parser = now)]
    now: Option<i64>,

    #[command(flatten)]
    topic: TopicArgs,

    /// Size of the offset map: 24 bytes per key, at most 64 GiB
    #[arg(long, value_name = "BYTES", default_value = "128M", value_parser = map_bytes)]
    map_bytes: u64,
}

/// More than two billion keys.
const MAX_MAP_BYTES: u64 = 64 << 30;

fn now(text: &str) -> Result<i64, String> {
    match values::time(text)? {
        ..0 => Err("the time must not be before 1970".to_owned()),
        time => Ok(time),
    }
}

fn map_bytes(text: &str) -> Result<u64, String> {
    match values::size(text)? {
        bytes @ 1..=MAX_MAP_BYTES => Ok(bytes),
        bytes => Err(format!("{bytes} is not in 1..={MAX_MAP_BYTES}")),
    }
}

const EXAMPLES: &str = "\
Examples:
  alluvium compact --dry-run --explain /var/lib/kafka/data/orders-0
  alluvium compact --config /etc/kafka/server.properties /var/lib/kafka/data/orders-0

Exit codes:
  0  success
  1  corruption found; that segment and later ones are unchanged
  2  usage or I/O error, log directory in use, or operation refused";

/// Runs the command.
pub(crate) fn run(args: &CompactArgs, console: &mut Console) -> Result<(), CliError> {
    each_of(&args.dirs, console, |dir, console| run_in(args, dir, console))?;
    args.topic.node.note_other_disks(&args.dirs, console)
}

fn run_in(args: &CompactArgs, dir: &Path, console: &mut Console) -> Result<(), CliError> {
    must_be_partition(dir)?;
    let session = Session::open_among(dir, &args.dirs, &args.topic, args.dry_run, console)?;
    let paths = std::slice::from_ref(&session.dir);
    each(paths, console, |partition, console| compact(args, &session, partition, console))
}

fn compact(
    args: &CompactArgs,
    Session { node, data, lock, .. }: &Session,
    partition: &Partition,
    console: &mut Console,
) -> Result<(), CliError> {
    let is_pending = |suffix| matches!(suffix, Suffix::Cleaned | Suffix::Swap);
    if let Some((_, path)) = partition.suffixed.iter().find(|(name, _)| is_pending(name.suffix)) {
        return Err(CliError::InterruptedSwap { path: path.clone() });
    }
    let config = config(args, node, partition, console)?;
    if !args.dry_run {
        copies::refuse_move(node, partition)?;
    }
    let ControlFlow::Continue(guard) = store_guard(partition, console)? else { return Ok(()) };
    let guard = guard.or(copies::hold(node, partition, console)?);
    let log_start = log_start_of(partition, console)?;
    let mut ends = partition.log_end(log_start)?;
    let mut range = CleaningRange::of(partition, log_start, &ends)?;
    let now = Timestamp::new(args.now.unwrap_or_else(|| jiff::Timestamp::now().as_millisecond()));
    let opened = open(&config, partition, lock.as_ref()).and_then(|segments| {
        let lags = CompactionLags::of(&segments, range.dirty.first_dirty, &config, now)?;
        Ok((segments, lags))
    });
    let (segments, lags) = match opened {
        Ok(opened) => opened,
        Err(error) => return damage_or_error(CleanError::segment(error), console),
    };
    if let Some(base) = lags.first_young {
        range.stop_at_young(base, config.min_compaction_lag_ms(), partition);
    }
    show::range(partition, &range, args.explain, console);
    if args.explain {
        show::due(&range, &lags, &config, console);
    }
    if range.dirty.first_dirty >= range.dirty.first_uncleanable {
        return Ok(());
    }
    ends.producers.remove_expired(now);
    let options = CleanOptions::new(range.dirty.first_dirty, range.dirty.first_uncleanable, now)
        .topic(&config)
        .high_watermark(range.high_watermark)
        .active_producers(ends.producers.producers().collect())
        .dry_run(args.dry_run);
    let work = |console: &mut Console| {
        let report = match clean(args, &segments, &options, guard) {
            Ok(report) => report,
            Err(error) => return damage_or_error(error, console),
        };
        show::report(&report, args.dry_run, console);
        let (kind, to) = (CheckpointKind::Cleaner, report.next_dirty_offset);
        let checkpoint = partition.key().map(|key| CheckpointChange {
            kind,
            from: data.offset(kind, &key),
            key,
            to,
        });
        if args.dry_run {
            show::changes(partition, &report, checkpoint, console);
            return Ok(());
        }
        data.apply(checkpoint.as_slice())
    };
    if args.dry_run {
        work(console)
    } else {
        data.without_shutdown_marker(console, |_, console| work(console))
    }
}

/// Returns the guard of a store's log. Breaks after reporting a loss, which compaction would hide.
fn store_guard(
    partition: &Partition,
    console: &mut Console,
) -> Result<ControlFlow<(), Option<Arc<dyn CompactionGuard>>>, CliError> {
    let found =
        store_state::ask(&partition.location, |it| Ok((it.compaction_guard()?, it.verify()?)))?;
    let (guard, lost) = found.unzip();
    let Some(lost) = lost.filter(|it| !it.is_empty()) else {
        return Ok(ControlFlow::Continue(guard));
    };
    let text = format_args!("offsets {lost:?} are corrupt or lost; run `alluvium salvage` first");
    console.damage(&partition.path, None, text).map(ControlFlow::Break)
}

/// Returns the config to compact with, or the reason why the partition must not be compacted.
fn config(
    args: &CompactArgs,
    node: &Node,
    partition: &Partition,
    console: &mut Console,
) -> Result<LogConfig, CliError> {
    let keys: &[&[&str]] =
        &[&["cleanup.policy"], &["delete.retention.ms"], &["min.compaction.lag.ms"]];
    check_metadata_log(node, &args.topic, if args.dry_run { &[] } else { keys }, console)?;
    let topic = args.topic.valid_config(node, partition)?;
    let path = partition.path.clone();
    if partition.is_metadata_log() || topic.is_tiered() {
        let what =
            if partition.is_metadata_log() { "the metadata log" } else { "a tiered partition" };
        return Err(CliError::Unsupported { path, reason: format!("{what} cannot be compacted") });
    }
    let mut config = topic.config().clone();
    match unstated_policy(&topic) {
        Some(reason) => {
            let overrides = format!("--set {}", remedy(&topic, "compact"));
            let refusal = CliError::UnknownConfig { path, reason, overrides };
            if !args.dry_run {
                return Err(refusal);
            }
            console.estimate(&refusal)?;
            config = config.to_builder().cleanup_policy(CleanupPolicy::COMPACT).build()?;
        }
        None if config.cleanup_policy().compacts() => {}
        None => return Err(CliError::NotCompacted { path }),
    }
    let keys = ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms"];
    print_assumed(partition, &topic, &config, keys, console)?;
    Ok(config)
}

fn clean(
    args: &CompactArgs,
    segments: &[Arc<Segment>],
    options: &CleanOptions,
    guard: Option<Arc<dyn CompactionGuard>>,
) -> Result<CleanReport, CleanError> {
    let bytes: u64 = segments.iter().map(|segment| u64::from(segment.size_bytes())).sum();
    let mut host = WithBar(progress::Progress::new(2 * bytes), guard);
    let map_bytes = usize::try_from(args.map_bytes).unwrap_or(usize::MAX);
    let memory = CleanerConfig::new().map_bytes(map_bytes);
    let report = Cleaner::new(memory).clean(segments, options, &mut host);
    host.0.finish();
    report
}

/// Opens the segments of a partition, read-only if there is no lock.
pub(crate) fn open(
    config: &LogConfig,
    partition: &Partition,
    lock: Option<&DirLock>,
) -> Result<Vec<Arc<Segment>>, SegmentError> {
    let pool = FilePool::for_this_process();
    let dir = match lock {
        Some(lock) => PartitionDir::open(partition.location.path(), lock, &pool)?,
        None => live::read_only(partition),
    };
    partition.logs().map(|(files, _)| Segment::open(&dir, files.base, config.segment())).collect()
}

/// An offline cleaner host with a progress bar, and the guard of a store or a cluster member.
struct WithBar(progress::Progress, Option<Arc<dyn CompactionGuard>>);

impl CleanHost for WithBar {
    fn progress(&mut self, progress: Progress) -> Result<(), CleanError> {
        self.0.add(progress.read);
        self.0.draw();
        Ok(())
    }

    fn replace(&mut self, replacement: Replacement) -> Result<(), CleanError> {
        Offline.replace(replacement)
    }

    fn guard(&self) -> Option<Arc<dyn CompactionGuard>> {
        self.1.clone()
    }
}

fn damage_or_error(error: CleanError, console: &mut Console) -> Result<(), CliError> {
    match error {
        CleanError::Corrupt { path, source, .. }
        | CleanError::Segment { source: SegmentError::Corrupt { path, source, .. }, .. } => {
            console.corruption(&path, source)
        }
        CleanError::Rebuild { path, position, source, .. } => {
            console.damage(&path, u64::from(position.get()), source)
        }
        CleanError::Segment {
            source: SegmentError::Index { source: IndexError::Corrupt { path, source, .. }, .. },
            ..
        } => console.corruption(&path, source),
        source => Err(CliError::Clean { source }),
    }
}
