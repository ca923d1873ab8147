//! The output of `compact`.

use alluvium_cleaner::{CleanReport, CleanedSegment, CompactionLags};
use alluvium_log_manager::LogConfig;
use alluvium_log_manager::repair::{Partition, SegmentFiles};

use crate::changes::{Changes, CheckpointChange};
use crate::cleaning_range::{CleaningRange, End};
use crate::console::Console;
use crate::readable::{Bytes, Count, Span};

/// Prints the cleanable range.
pub(super) fn range(
    partition: &Partition,
    range: &CleaningRange,
    explain: bool,
    console: &mut Console,
) {
    let path = partition.path.display();
    let (from, to) = (range.dirty.first_dirty, range.dirty.first_uncleanable);
    if from >= to {
        console.print(format_args!("{path}: nothing to clean, clean up to {from}\n"));
    } else {
        console.print(format_args!("{path}: dirty from {from} up to {to}\n"));
    }
    if !explain {
        return;
    }
    match range.checkpoint {
        Some(_) if !range.dirty.is_reset => {
            console.print(format_args!("  from {from}: the offset in cleaner-offset-checkpoint\n"));
        }
        None => {
            console.print(format_args!(
                "  from {from}: the log start offset (no cleaner checkpoint)\n"
            ));
        }
        Some(found) => console.print(format_args!(
            "  from {from}: the log start offset (checkpoint {found} is out of range)\n"
        )),
    }
    let bound = range.bound;
    match range.end {
        End::ActiveSegment => {
            console.print(format_args!("  up to {bound}: the active segment begins there\n"));
        }
        End::HighWatermark => {
            console.print(format_args!("  up to {bound}: the checkpointed high watermark\n"));
        }
        End::Young(lag_ms) => console.print(format_args!(
            "  up to {bound}: records there are younger than min.compaction.lag.ms, {lag_ms}\n"
        )),
        End::OpenTransaction(id) => console.print(format_args!(
            "  up to {bound}: a transaction of producer {id} is open from there\n"
        )),
    }
    if to < bound {
        console.print(format_args!("  rounded down to {to}: only whole segments are cleaned\n"));
    }
}

/// Prints whether a broker would compact the partition now.
pub(super) fn due(
    range: &CleaningRange,
    lags: &CompactionLags,
    config: &LogConfig,
    console: &mut Console,
) {
    let Some(ratio) = range.dirty_ratio() else { return };
    let least = config.min_cleanable_dirty_ratio();
    let (above, does) = if ratio > least { ("", "cleans") } else { ("not ", "waits") };
    console.print(format_args!(
        "  dirty ratio {ratio:.2}, {above}above min.cleanable.dirty.ratio {least}: \
         a broker {does}\n"
    ));
    if lags.overdue_ms > 0 && range.dirty.cleanable_bytes > 0 {
        let (late, lag) = (Span(lags.overdue_ms), config.max_compaction_lag_ms());
        console.print(format_args!(
            "  {late} late for max.compaction.lag.ms, {lag}: a broker cleans at any ratio\n"
        ));
    }
}

/// Prints the bytes kept and freed per segment.
pub(super) fn report(report: &CleanReport, dry_run: bool, console: &mut Console) {
    console.print(format_args!(
        "{:>20}  {:>10}  {:>10}  {:>10}  records\n",
        "segment", "bytes", "kept", "freed"
    ));
    for group in &report.groups {
        for segment in &group.segments {
            self::segment(segment, console);
        }
        if let ([first, .., last], true) = (&*group.segments, group.segments.len() > 1) {
            let (first, last) = (first.base_offset, last.base_offset);
            let becomes = if dry_run { "would be merged" } else { "merged" };
            console.print(format_args!("{:>20}  {first} to {last} {becomes}\n", ""));
        }
    }
    let counts = report.counts;
    let freed = counts.bytes_read.saturating_sub(counts.bytes_written);
    let keeps = if dry_run { "would keep" } else { "kept" };
    console.print(format_args!(
        "{keeps} {} of {}, {} freed; {}; first dirty offset {}\n",
        Bytes(counts.bytes_written),
        Bytes(counts.bytes_read),
        Bytes(freed),
        Count(report.key_count as u64, "key"),
        report.next_dirty_offset,
    ));
    if report.is_map_full {
        console.print(format_args!(
            "the offset map filled up; run the command again or raise --map-bytes\n"
        ));
    }
}

/// Lists the files and the checkpoint entry that a real run would change.
pub(super) fn changes(
    partition: &Partition,
    report: &CleanReport,
    checkpoint: Option<CheckpointChange>,
    console: &mut Console,
) {
    let mut changes = Changes::default();
    let replaced = report.groups.iter().filter(|group| !group.is_unchanged);
    let cleaned = replaced.flat_map(|group| group.segments.iter().enumerate());
    for (index, segment) in cleaned {
        let files = partition.segments.iter().find(|files| files.base == segment.base_offset);
        for file in files.into_iter().flat_map(SegmentFiles::all) {
            changes.file(if index == 0 { "rewrite" } else { "delete" }, &file.path);
        }
        let snapshot = partition.snapshots.iter().find(|(at, _)| *at == segment.base_offset);
        if let Some((_, file)) = snapshot.filter(|_| index > 0) {
            changes.file("delete", &file.path);
        }
    }
    changes.extend(checkpoint);
    changes.print(true, console);
}

fn segment(segment: &CleanedSegment, console: &mut Console) {
    let kept = segment.counts.bytes_written;
    let bytes = u64::from(segment.size_bytes);
    console.print(format_args!(
        "{:>20}  {:>10}  {:>10}  {:>10}  {} kept\n",
        segment.base_offset.get(),
        Bytes(bytes),
        Bytes(kept),
        Bytes(bytes.saturating_sub(kept)),
        segment.counts.records_written,
    ));
}
