//! Self-verifying records, each identified by a unique stamp.

use std::ops::Range;

use alluvium_log_manager::read::RecordRef;
use alluvium_log_manager::{Isolation, Log, ReadOptions};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, Codec, EndTxnMarker, Entry, Offset, SimpleRecord, Timestamp,
    TxnOutcome,
};
use anyhow::{Context, Result, bail, ensure};

use super::{Kind, Writer};

/// A record as it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) offset: i64,
    /// The record's stamp, or 0 for a control record.
    pub(crate) stamp: u64,
}

/// Builds a batch of `count` records with consecutive stamps from `first`. Each value is the stamp
/// followed by `padding` bytes derived from it.
pub(crate) fn stamped_batch(
    first: u64,
    count: u64,
    padding: usize,
    codec: Codec,
    time: i64,
) -> Result<Vec<u8>> {
    let settings = BatchSettings::new(Offset::new(0)).codec(codec);
    stamped_batch_as(settings, first..first + count, padding, time)
}

/// Like [`stamped_batch`], with explicit batch settings.
pub(crate) fn stamped_batch_as(
    settings: BatchSettings,
    stamps: Range<u64>,
    padding: usize,
    time: i64,
) -> Result<Vec<u8>> {
    let mut builder = BatchBuilder::new(settings);
    for stamp in stamps {
        let value = value_of(stamp, padding);
        let key = (stamp % 7).to_be_bytes();
        let record = SimpleRecord::new().key(&key).value(&value).timestamp(Timestamp::new(time));
        builder.append(&record)?;
    }
    Ok(builder.finish()?.to_vec())
}

/// Builds the marker that ends this writer's transaction.
pub(crate) fn marker_batch(writer: Writer, time: i64) -> Result<Vec<u8>> {
    let outcome = if writer.kind == Kind::Commit { TxnOutcome::Commit } else { TxnOutcome::Abort };
    let mut builder = BatchBuilder::new(writer.settings());
    let marker = EndTxnMarker::new(outcome, 0);
    builder.append_control(Some(Timestamp::new(time)), &marker.into())?;
    Ok(builder.finish()?.to_vec())
}

fn value_of(stamp: u64, padding: usize) -> Vec<u8> {
    let mut value = stamp.to_be_bytes().to_vec();
    value.extend((0..padding).map(|at| filler(stamp, at)));
    value
}

fn filler(stamp: u64, at: usize) -> u8 {
    let [.., last] = (u64::try_from(at).unwrap_or(0) ^ stamp).to_be_bytes();
    last
}

/// A batch as it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FoundBatch {
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) writer: Option<Writer>,
}

/// The records and batches of a log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    pub(crate) records: Vec<Found>,
    pub(crate) batches: Vec<FoundBatch>,
}

/// Reads the whole log and verifies CRCs, offset order and record values. With `dense`, an offset
/// gap is an error.
pub(crate) fn read_all(log: &Log, dense: bool) -> Result<Vec<Found>> {
    Ok(read_contents(log, dense)?.records)
}

/// Like [`read_all`], and also returns the batches.
pub(crate) fn read_contents(log: &Log, dense: bool) -> Result<Contents> {
    read(log, Isolation::LogEnd, log.log_end_offset(), dense)
}

/// Like [`read_all`], at the `read_committed` isolation level.
pub(crate) fn read_committed(log: &Log) -> Result<Vec<Found>> {
    Ok(read(log, Isolation::TxnCommitted, log.last_stable_offset(), false)?.records)
}

fn read(log: &Log, isolation: Isolation, end: Offset, dense: bool) -> Result<Contents> {
    let (mut next, mut contents) = (log.log_start_offset(), Contents::default());
    // The range has no end, so that the checkers see a batch that extends past `end`.
    let options = ReadOptions::new().offsets(next..).isolation(isolation).control_records(true);
    let mut reader = log.reader(options);
    while let Some(batch) = reader.next_batch().with_context(|| format!("cannot read {next}"))? {
        let Entry::Batch(stored) = batch.entry() else { bail!("legacy message at {next}") };
        let (header, mut key) = (stored.header(), None);
        let base = header.base_offset();
        ensure!(!dense || base <= next, "offset gap from {next} to {base}");
        for record in batch.records()? {
            let record = record?;
            contents.records.push(if record.batch.is_control {
                key = key.or(record.key);
                Found { offset: record.offset.get(), stamp: 0 }
            } else {
                stamped(&record)?
            });
        }
        contents.batches.push(FoundBatch {
            first: base.get(),
            last: header.last_offset().get(),
            leader_epoch: header.leader_epoch_raw(),
            writer: Writer::of(&stored, key)?,
        });
        next = header.next_offset();
    }
    // A mid-batch truncation or compaction can leave a gap before the log end offset.
    ensure!(next == end || !dense, "the batches end at {next}, but the log ends at {end}");
    Ok(contents)
}

fn stamped(record: &RecordRef<'_>) -> Result<Found> {
    let offset = record.offset.get();
    let Some((stamp, padding)) = record.value.and_then(<[u8]>::split_first_chunk) else {
        bail!("the record at {offset} has no stamp");
    };
    let stamp = u64::from_be_bytes(*stamp);
    let is_valid = padding.iter().enumerate().all(|(at, byte)| *byte == filler(stamp, at));
    ensure!(is_valid, "the record at {offset} has a corrupt value");
    Ok(Found { offset, stamp })
}
