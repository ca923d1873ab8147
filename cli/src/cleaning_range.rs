//! Explains what bounds the cleanable range of a partition on disk.

use std::ops::RangeInclusive;

use alluvium_cleaner::DirtyRange;
use alluvium_log_manager::repair::{LogEnd, Partition};
use alluvium_record_format::{Offset, ProducerId};
use alluvium_recovery::CheckpointKind;
use alluvium_recovery::evidence::Ledger;
use alluvium_recovery::{Copies, Io};

use crate::console::Console;
use crate::error::CliError;

/// The cleaner's dirty range, with the inputs that explain it.
#[derive(Clone, Debug)]
pub(crate) struct CleaningRange {
    pub(crate) dirty: DirtyRange,
    pub(crate) checkpoint: Option<Offset>,
    /// The log start and end offsets.
    pub(crate) log: RangeInclusive<Offset>,
    /// The end of the range before it is rounded down to a segment.
    pub(crate) bound: Offset,
    pub(crate) end: End,
    pub(crate) high_watermark: Offset,
}

/// The limit that ends the range.
#[derive(Clone, Copy, Debug)]
pub(crate) enum End {
    ActiveSegment,
    HighWatermark,
    OpenTransaction(ProducerId),
    /// The segment has records newer than this lag, in milliseconds.
    Young(u64),
}

impl CleaningRange {
    /// Computes the range from the partition's checkpoints and open transactions.
    pub(crate) fn of(
        partition: &Partition,
        log_start: Offset,
        ends: &LogEnd,
    ) -> Result<Self, CliError> {
        let mut checkpoint = partition.checkpoint(CheckpointKind::Cleaner)?;
        // Kafka compacts without updating the ledger.
        if partition.location.copies()? == Some(Copies::Sole) {
            let ledger = Ledger::read(&Io::new(), &partition.path)?;
            let confirm = |it| ledger.confirm_checkpoint(it, Copies::Sole).max(log_start.min(it));
            checkpoint = checkpoint.map(confirm);
        }
        let stated = partition.checkpoint(CheckpointKind::HighWatermark)?;
        let high_watermark = stated.map_or(ends.end, |stated| stated.min(ends.end));
        let active = partition.logs().next_back().map_or(log_start, |(files, _)| files.base);
        let mut end = End::ActiveSegment;
        let mut bound = active;
        if high_watermark < bound {
            (end, bound) = (End::HighWatermark, high_watermark);
        }
        if ends.last_stable < bound {
            let first = ends.open.iter().min_by_key(|(_, offset)| **offset);
            let producer = first.map_or(ProducerId::new(-1), |(id, _)| *id);
            (end, bound) = (End::OpenTransaction(producer), ends.last_stable);
        }
        let log = log_start..=ends.end;
        let dirty = DirtyRange::new(&sizes(partition), &log, checkpoint, bound);
        Ok(Self { dirty, checkpoint, log, bound, end, high_watermark })
    }

    /// Like [`of`](Self::of), but reports a corrupt checkpoint and returns `None`.
    pub(crate) fn if_known(
        partition: &Partition,
        log_start: Offset,
        ends: &LogEnd,
        console: &mut Console,
    ) -> Result<Option<Self>, CliError> {
        match Self::of(partition, log_start, ends) {
            Err(CliError::File(source)) if source.damage().is_some() => {
                console.shared_file_error(source)?;
                Ok(None)
            }
            found => found.map(Some),
        }
    }

    /// Ends the range at a segment that is newer than `min.compaction.lag.ms`.
    pub(crate) fn stop_at_young(&mut self, base: Offset, lag_ms: u64, partition: &Partition) {
        if base >= self.bound {
            return;
        }
        (self.end, self.bound) = (End::Young(lag_ms), base);
        self.dirty = DirtyRange::new(&sizes(partition), &self.log, self.checkpoint, base);
    }

    /// Returns the dirty ratio, or `None` if there are no clean or cleanable bytes.
    pub(crate) fn dirty_ratio(&self) -> Option<f64> {
        (self.dirty.clean_bytes + self.dirty.cleanable_bytes > 0).then(|| self.dirty.ratio())
    }
}

fn sizes(partition: &Partition) -> Vec<(Offset, u64)> {
    partition.logs().map(|(files, log)| (files.base, log.bytes)).collect()
}
