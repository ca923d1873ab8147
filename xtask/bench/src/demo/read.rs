//! Full scans, offset lookups and timestamp lookups.

use std::time::Instant;

use alluvium_log_manager::{Fetched, Isolation, Log, OffsetQuery, ReadOptions};
use alluvium_record_format::{Batch, Offset, Position, Timestamp};
use anyhow::{Context, Result, bail, ensure};

use super::records::check;
use super::table::Table;
use crate::corpus::FIRST_TIMESTAMP;

/// Lookups of each kind.
const LOOKUPS: i64 = 20_000;

/// Reads the whole log and verifies checksums, offset continuity and record contents.
pub(super) fn every_record(log: &Log, what: &str, table: &mut Table) -> Result<()> {
    let start = Instant::now();
    let end = log.log_end_offset().get();
    let (mut key, mut value, mut next) = (Vec::new(), Vec::new(), 0);
    let mut reader = log.reader(ReadOptions::new().isolation(Isolation::LogEnd));
    while let Some(batch) = reader.next_batch()? {
        for record in batch.records()? {
            let record = record?;
            ensure!(record.offset.get() == next, "a gap at offset {next}");
            check(&record, &mut key, &mut value)?;
            next += 1;
        }
    }
    ensure!(next == end, "the records end at {next}, but the log ends at {end}");
    table.timed(what, "records", end.unsigned_abs(), start.elapsed());
    Ok(())
}

/// Reads the batches at scattered offsets.
pub(super) fn by_offset(log: &Log, table: &mut Table) -> Result<()> {
    let start = Instant::now();
    let mut bytes = Vec::new();
    for offset in scattered(log) {
        let fetched = log.read(Offset::new(offset), 1, Isolation::LogEnd, true)?;
        take(&fetched, &mut bytes)?;
        let batch = Batch::parse(&bytes, Position::new(0))?;
        batch.verify_crc()?;
        let (first, last) = (batch.header().base_offset(), batch.header().last_offset());
        let holds = (first.get()..=last.get()).contains(&offset);
        ensure!(holds, "offset {offset} gave the batch {first}..={last}");
    }
    table.timed("random reads by offset", "reads", LOOKUPS.unsigned_abs(), start.elapsed());
    Ok(())
}

/// Looks up scattered timestamps.
pub(super) fn by_time(log: &Log, table: &mut Table) -> Result<()> {
    let start = Instant::now();
    for offset in scattered(log) {
        let time = Timestamp::new(FIRST_TIMESTAMP + offset);
        let found = log.offset_for(OffsetQuery::AtOrAfter(time))?;
        let found = found.with_context(|| format!("nothing at time {time}"))?;
        ensure!(found.offset.get() == offset, "time {time} gave offset {}", found.offset);
    }
    table.timed("random lookups by timestamp", "lookups", LOOKUPS.unsigned_abs(), start.elapsed());
    Ok(())
}

/// Returns offsets spread across the log in pseudorandom order.
fn scattered(log: &Log) -> impl Iterator<Item = i64> {
    let end = log.log_end_offset().get();
    (0..LOOKUPS).map(move |turn| turn * 7_919_993 % end)
}

fn take(fetched: &Fetched, bytes: &mut Vec<u8>) -> Result<()> {
    bytes.clear();
    match &fetched.slice {
        Some(slice) => slice.read_to(bytes).context("cannot read a slice"),
        None => bail!("nothing was fetched"),
    }
}
