//! Checks segment sizes, timestamps, transactions and compaction.

use std::time::UNIX_EPOCH;

use alluvium_cleaner::CompactionLags;
use alluvium_log_manager::LogConfig;
use alluvium_log_manager::node::{ConfigSource, Node, NodeKind};
use alluvium_log_manager::repair::{FileInfo, LogFile, Partition, Scanner, SegmentFiles};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::CheckpointKind;

use super::Finding;
use super::pitfall::Pitfall;
use super::settings::LARGE_BYTES;
use crate::cleaning_range::{CleaningRange, End};
use crate::commands::compact;
use crate::console::Console;
use crate::data_dir::{DataDir, log_start_of};
use crate::error::CliError;
use crate::progress::Progress;
use crate::readable::{Bytes, Span, Time};
use crate::settings::source_of;

/// The inputs shared by all partition checks.
#[derive(Debug)]
pub(super) struct Context<'a> {
    pub(super) data: &'a DataDir,
    pub(super) node: &'a Node,
    pub(super) is_cleaner_disabled: bool,
    /// The value of `--now`.
    pub(super) now: Option<Timestamp>,
}

impl Context<'_> {
    /// Returns the config of a compacted partition. If the metadata log does not list the topic, a
    /// cleaner checkpoint entry counts as evidence of compaction.
    fn compacted(&self, partition: &Partition) -> Option<LogConfig> {
        let key = partition.key().filter(|_| !partition.is_metadata_log())?;
        let config = self.node.config(&partition.location).config().clone();
        let is_listed =
            self.node.metadata_log().is_some_and(|log| log.image().topic(key.topic()).is_some());
        let was_cleaned = self.data.offset(CheckpointKind::Cleaner, &key).is_some();
        (config.cleanup_policy().compacts() || (was_cleaned && !is_listed)).then_some(config)
    }

    /// Returns whether the partition could be compacted without any file on this disk saying so.
    pub(super) fn is_policy_unknown(&self, partition: &Partition) -> bool {
        let topic = self.node.config(&partition.location);
        (topic.unknown().is_some() || self.node.kind() == NodeKind::ZooKeeper)
            && source_of(&topic, "cleanup.policy") != ConfigSource::Override
            && !partition.is_metadata_log()
            && self.compacted(partition).is_none()
    }
}

/// The timestamp summary of a segment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    largest: Option<Timestamp>,
    /// The most out-of-order batch and its lag in milliseconds.
    latest: Option<(Offset, u64)>,
}

/// Scans the batch timestamps of a segment.
pub(super) fn times(log: &FileInfo, progress: &Progress) -> Result<Times, CliError> {
    let file = LogFile::open(&log.path)?;
    let mut walk = Scanner::new(&file, 0);
    let (mut times, mut counted) = (Times::default(), 0);
    while let Some(head) = walk.next_head()? {
        if let Some(time) = head.max_timestamp.filter(|time| time.get() >= 0) {
            times.add(head.base_offset, time);
        }
        progress.add(walk.position() - counted);
        counted = walk.position();
    }
    Ok(times)
}

impl Times {
    fn add(&mut self, offset: Offset, time: Timestamp) {
        let behind = self.largest.map_or(0, |largest| lag_ms(largest, time));
        if behind > self.latest.map_or(0, |(_, most)| most) {
            self.latest = Some((offset, behind));
        }
        self.largest = self.largest.max(Some(time));
    }
}

/// Returns the milliseconds by which `time` precedes `largest`, or 0.
fn lag_ms(largest: Timestamp, time: Timestamp) -> u64 {
    u64::try_from(largest.get().saturating_sub(time.get())).unwrap_or(0)
}

/// Checks one partition; `times` has an element for each segment.
pub(super) fn check(
    partition: &Partition,
    times: &[Times],
    context: &Context<'_>,
    console: &mut Console,
) -> Result<Vec<Finding>, CliError> {
    let mut found = Vec::new();
    let mut add = |pitfall, text: String| {
        found.push(Finding::new(pitfall, &partition.path, text));
    };
    let logs: Vec<(&SegmentFiles, &FileInfo)> = partition.logs().collect();
    let compacted = context.compacted(partition);
    check_sizes(&logs, compacted.is_some(), &mut add);
    check_times(&logs, times, context, &mut add);
    let log_start = log_start_of(partition, console)?;
    let ends = partition.log_end(log_start)?;
    let now = || context.now.or_else(|| activity(partition));
    for (producer, first) in &ends.open {
        let since = partition.time_at(*first)?;
        let age = since.map_or(0, |since| lag_ms(now().unwrap_or(since), since));
        if age > HANGING_MS {
            let (since, age) = (Time(since.map_or(-1, Timestamp::get)), Span(age));
            add(
                Pitfall::HangingTransaction,
                format!("producer {producer}, from offset {first}: began {since}, open for {age}"),
            );
        }
    }
    if compacted.is_some() && context.is_cleaner_disabled {
        let text = "the topic is compacted, but the broker config disables the log cleaner";
        add(Pitfall::StuckCleaner, text.to_owned());
    } else if let Some(config) = compacted {
        let range = CleaningRange::if_known(partition, log_start, &ends, console)?;
        if let (Some(range), Some(active)) = (range, now()) {
            check_cleaner(partition, range, &config, active, &mut add);
        }
    }
    Ok(found)
}

fn check_sizes(
    logs: &[(&SegmentFiles, &FileInfo)],
    is_compacted: bool,
    add: &mut impl FnMut(Pitfall, String),
) {
    let sealed = logs.split_last().map_or(&[][..], |(_, sealed)| sealed);
    let count = sealed.len() as u64;
    let bytes: u64 = sealed.iter().map(|(_, log)| log.bytes).sum();
    // Compaction produces small segments and merges them later.
    if !is_compacted && count >= TINY_COUNT && bytes / count < TINY_BYTES {
        let mean = Bytes(bytes / count);
        add(Pitfall::TinySegments, format!("{count} sealed segments of {mean} on average"));
    }
    let large = logs.iter().filter(|(_, log)| log.bytes >= LARGE_BYTES / 10 * 9).count();
    if is_compacted && large > 0 {
        let largest = logs.iter().map(|(_, log)| log.bytes).max().unwrap_or(0);
        let largest = Bytes(largest);
        add(
            Pitfall::LargeCompactedSegments,
            format!("a compacted partition with segments of up to {largest}"),
        );
    }
}

fn check_times(
    logs: &[(&SegmentFiles, &FileInfo)],
    times: &[Times],
    context: &Context<'_>,
    add: &mut impl FnMut(Pitfall, String),
) {
    let mut largest: Option<(Timestamp, Offset)> = None;
    let mut latest: Option<(u64, Offset, Offset)> = None;
    let mut note = |by, offset, base| {
        if by > latest.map_or(DISORDER_MS, |(most, _, _)| most) {
            latest = Some((by, offset, base));
        }
    };
    for ((files, _), times) in logs.iter().zip(times) {
        if let Some((offset, by)) = times.latest {
            note(by, offset, files.base);
        }
        let Some(time) = times.largest else { continue };
        if let Some((before, base)) = largest {
            note(lag_ms(before, time), files.base, base);
        }
        if largest.is_none_or(|(before, _)| before < time) {
            largest = Some((time, files.base));
        }
    }
    if let Some((by, offset, base)) = latest {
        let by = Span(by);
        add(
            Pitfall::OutOfOrderTimestamps,
            format!("offset {offset} is {by} older than a record before it, in segment {base}"),
        );
    }
    let now = context.now.unwrap_or_else(|| SystemClock.now());
    if let Some((time, base)) = largest
        && lag_ms(time, now) > 0
    {
        let (ahead, time) = (Span(lag_ms(time, now)), Time(time.get()));
        add(
            Pitfall::FutureTimestamps,
            format!("segment {base} has timestamp {time}, {ahead} ahead of the clock"),
        );
    }
}

fn check_cleaner(
    partition: &Partition,
    mut range: CleaningRange,
    config: &LogConfig,
    active: Timestamp,
    add: &mut impl FnMut(Pitfall, String),
) {
    if let Some(offset) = range.checkpoint.filter(|_| range.dirty.is_reset) {
        let start = range.dirty.first_dirty;
        // With `compact,delete`, retention can overtake the cleaner.
        if offset > start || !config.cleanup_policy().deletes() {
            let (verb, edge) =
                if offset > start { ("ends", *range.log.end()) } else { ("starts", start) };
            let text = format!("cleaner-offset-checkpoint says {offset}, the log {verb} at {edge}");
            add(Pitfall::StuckCleaner, text);
            return;
        }
    }
    let lags = lags(partition, &range, config, active);
    if let Some(base) = lags.first_young {
        range.stop_at_young(base, config.min_compaction_lag_ms(), partition);
    }
    let wanted = config.min_cleanable_dirty_ratio();
    let Some(ratio) = range.dirty_ratio() else { return };
    let above = (ratio > wanted)
        .then(|| dirty_since(partition, &range, wanted))
        .flatten()
        .map(|since| lag_ms(active, since).saturating_sub(config.min_compaction_lag_ms()))
        .filter(|age| *age > STUCK_MS)
        .map(|age| format!("ratio {ratio:.2} above {wanted}, waiting for {}", Span(age)));
    let late = || {
        let arrived = cleanable(partition, &range).next().and_then(|(_, log)| modified(log));
        let late_ms = lags.overdue_ms.min(lag_ms(active, arrived?));
        let (age, lag) = (Span(late_ms), Span(config.max_compaction_lag_ms()));
        (late_ms > STUCK_MS)
            .then(|| format!("{age} late for max.compaction.lag.ms, which is {lag}"))
    };
    if let Some(why) = above.or_else(late) {
        let (from, to, bytes) = (
            range.dirty.first_dirty,
            range.dirty.first_uncleanable,
            Bytes(range.dirty.cleanable_bytes),
        );
        let bound = match range.end {
            End::ActiveSegment => "the active segment",
            End::HighWatermark => "the high watermark",
            End::OpenTransaction(_) => "an open transaction",
            End::Young(_) => "min.compaction.lag.ms",
        };
        let text = format!("dirty from {from} to {to} (bounded by {bound}): {bytes}, {why}");
        add(Pitfall::StuckCleaner, text);
    }
}

/// Returns the compaction lags at the broker's last activity, or none if a segment is unreadable.
fn lags(
    partition: &Partition,
    range: &CleaningRange,
    config: &LogConfig,
    active: Timestamp,
) -> CompactionLags {
    let is_unbounded = i64::try_from(config.max_compaction_lag_ms()) == Ok(i64::MAX);
    if config.min_compaction_lag_ms() == 0 && is_unbounded {
        return CompactionLags::default();
    }
    let lags = compact::open(config, partition, None).and_then(|segments| {
        CompactionLags::of(&segments, range.dirty.first_dirty, config, active)
    });
    lags.unwrap_or_default()
}

/// Returns the modification time of the sealed segment that raised the dirty ratio above `wanted`.
fn dirty_since(partition: &Partition, range: &CleaningRange, wanted: f64) -> Option<Timestamp> {
    let mut until = range.clone();
    until.dirty.cleanable_bytes = 0;
    let (_, log) = cleanable(partition, range).find(|(_, log)| {
        until.dirty.cleanable_bytes += log.bytes;
        until.dirty_ratio().is_some_and(|ratio| ratio > wanted)
    })?;
    modified(log)
}

/// Returns the cleanable segments.
fn cleanable<'a>(
    partition: &'a Partition,
    range: &CleaningRange,
) -> impl Iterator<Item = (&'a SegmentFiles, &'a FileInfo)> {
    let floor = partition
        .logs()
        .map(|(files, _)| files.base)
        .rfind(|base| *base <= range.dirty.first_dirty);
    let bases = floor.unwrap_or(range.dirty.first_dirty)..range.dirty.first_uncleanable;
    partition.logs().filter(move |(files, _)| bases.contains(&files.base))
}

/// Returns the time of the broker's last write. Downtime does not count as a delay.
fn activity(partition: &Partition) -> Option<Timestamp> {
    let log_dir = partition.location.log_dir();
    CheckpointKind::ALL
        .iter()
        .map(|kind| log_dir.join(kind.file_name()))
        .chain(partition.logs().map(|(_, log)| log.path.clone()))
        .filter_map(|path| modified_at(&path))
        .max()
}

fn modified(log: &FileInfo) -> Option<Timestamp> {
    modified_at(&log.path)
}

fn modified_at(path: &std::path::Path) -> Option<Timestamp> {
    let modified = std::fs::metadata(path).ok()?.modified().ok()?;
    (modified >= UNIX_EPOCH).then(|| modified.into())
}

/// The number of small segments below which their cost is negligible.
const TINY_COUNT: u64 = 20;
const TINY_BYTES: u64 = 1 << 20;

/// The tolerated clock skew between producers.
const DISORDER_MS: u64 = 600_000;

/// The default `transaction.max.timeout.ms`, plus 15 minutes for the coordinator.
const HANGING_MS: u64 = 1_800_000;

/// The tolerated compaction delay. The cleaner polls every 15 seconds, but a run can take hours.
const STUCK_MS: u64 = 86_400_000;
