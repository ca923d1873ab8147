//! Finds the first offset at which two replicas of a partition differ.

use std::ops::Range;
use std::path::Path;

use alluvium_log::{Isolation, OwnedRecord, ReadError, ReadOptions, RecordReader};
use alluvium_record_format::Offset;
use alluvium_recovery::CheckpointKind;

use super::InspectError;
use crate::Partition;

/// The result of [`diff`]. Arrays have one element per replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaDiff {
    /// The local start offset and the end offset.
    pub ranges: [Range<Offset>; 2],
    /// The offsets that both replicas cover. Only these are compared.
    pub common: Range<Offset>,
    /// The number of records that compaction has removed from the other replica only.
    pub uncompacted: [u64; 2],
    /// The first difference.
    pub divergence: Option<Divergence>,
}

/// The first offset at which two replicas differ.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Divergence {
    /// The offset.
    pub offset: Offset,
    /// What differs: `epoch`, `producer`, `timestamp`, `key`, `value` or `headers`, or `missing` if
    /// only one replica has the record.
    pub reason: &'static str,
    /// Each replica's record at that offset, with its leader epoch.
    pub records: [Option<OwnedRecord>; 2],
}

/// Compares the data and control records of two partition directories.
///
/// Segment boundaries, batch boundaries and compression are ignored. Replicas compact
/// independently, so with `is_compacted` a record that only one of them has is no divergence.
///
/// # Errors
///
/// Fails if a directory is not a partition, or is unreadable or corrupt before the divergence.
pub fn diff(dirs: [&Path; 2], is_compacted: bool) -> Result<ReplicaDiff, InspectError> {
    let ranges = [range(dirs[0])?, range(dirs[1])?];
    let start = ranges[0].start.max(ranges[1].start);
    let common = start..ranges[0].end.min(ranges[1].end).max(start);
    let options = ReadOptions::new()
        .isolation(Isolation::LogEnd)
        .offsets(common.clone())
        .control_records(true)
        .uncached(true);
    // Records that only one replica has lost are a divergence, not an error.
    let options = options.skip_missing(true).skip_deletes(true);
    let mut a = RecordReader::open(dirs[0], options.clone())?;
    let mut b = RecordReader::open(dirs[1], options)?;
    let mut result = ReplicaDiff { ranges, common, uncompacted: [0; 2], divergence: None };
    if result.common.is_empty() {
        return Ok(result);
    }
    skip_identical_batches(&mut a, &mut b, start)?;
    let mut readers = [a.into_iter(), b.into_iter()];
    let mut next: [Option<OwnedRecord>; 2] = [None, None];
    loop {
        for (slot, reader) in next.iter_mut().zip(&mut readers).filter(|it| it.0.is_none()) {
            *slot = reader.next().transpose()?;
        }
        let Some(offset) = next.iter().flatten().map(|record| record.offset).min() else {
            return Ok(result);
        };
        let records = next.each_mut().map(|slot| slot.take_if(|record| record.offset == offset));
        let reason = match &records {
            [Some(a), Some(b)] => difference(a, b),
            [a, _] if is_compacted => {
                result.uncompacted[usize::from(a.is_none())] += 1;
                None
            }
            _ => Some("missing"),
        };
        if let Some(reason) = reason {
            result.divergence = Some(Divergence { offset, reason, records });
            return Ok(result);
        }
    }
}

fn range(dir: &Path) -> Result<Range<Offset>, InspectError> {
    let partition = Partition::read(dir)?;
    partition.check_swaps()?;
    let first = partition.logs().next().map(|(segment, _)| segment.base);
    let start = partition.checkpoint(CheckpointKind::LogStart)?.max(first).unwrap_or_default();
    Ok(start..partition.log_end(start)?.end)
}

/// Moves both readers past the batches that have the same bytes, without decompressing them.
fn skip_identical_batches(
    a: &mut RecordReader,
    b: &mut RecordReader,
    mut position: Offset,
) -> Result<(), ReadError> {
    while let (Some(left), Some(right)) = (a.next_batch()?, b.next_batch()?)
        && left.entry().bytes() == right.entry().bytes()
    {
        position = left.meta().last_offset.checked_add(1).unwrap_or(Offset::MAX);
    }
    a.seek(position);
    b.seek(position);
    Ok(())
}

fn difference(a: &OwnedRecord, b: &OwnedRecord) -> Option<&'static str> {
    let producer = |OwnedRecord { batch, .. }: &OwnedRecord| {
        (batch.producer_id, batch.producer_epoch, batch.is_transactional, batch.is_control)
    };
    let checks = [
        ("epoch", a.batch.leader_epoch == b.batch.leader_epoch),
        ("producer", producer(a) == producer(b)),
        ("timestamp", a.timestamp == b.timestamp),
        ("key", a.key == b.key),
        ("value", a.value == b.value),
        ("headers", a.headers == b.headers),
    ];
    checks.into_iter().find_map(|(reason, is_same)| (!is_same).then_some(reason))
}
