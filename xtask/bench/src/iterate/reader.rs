//! The record reader, compared with a hand-written loop over `Log::read`.

use alluvium_log_manager::{Durability, Isolation, Log, ReadOptions, RecordReader};
use alluvium_record_format::{Entries, Entry, LeaderEpoch, Offset, Position};
use anyhow::{Result, ensure};
use xtask::workspace;

use crate::batches::{BATCH_BYTES, Batches};
use crate::pair::{Bench, Outcome, Target};
use crate::{Run, allocations};

/// This module's benchmarks.
pub(crate) const BENCHES: &[(&str, Run)] = &[
    ("reader-log", |bench, name| run(bench, name, false)),
    ("reader-directory", |bench, name| run(bench, name, true)),
];

/// Batches per scan: 32 MiB.
const COUNT: usize = 2048;

fn run(bench: &Bench, name: &'static str, is_directory: bool) -> Result<Outcome> {
    let disk = workspace::scratch().join("bench").join(name);
    workspace::empty_dir(&disk)?;
    let (dir, batches) = (disk.join("scan-0"), Batches::build(bench.size(COUNT), BATCH_BYTES)?);
    let log = Log::options().durability(Durability::PageCache).open(&dir)?;
    for batch in batches.iter() {
        log.append_as_follower(batch, LeaderEpoch::new(0))?;
    }
    let ours = || {
        let options = ReadOptions::new().isolation(Isolation::LogEnd);
        scan(if is_directory { RecordReader::open(&dir, options)? } else { log.reader(options) })
    };
    ensure!(ours()? == baseline(&log)?, "the reader and the baseline see different records");
    let allocations = allocations::during(ours)?;
    ensure!(allocations < COUNT * 3 / 2, "the scan allocates {allocations} times");
    let work = (batches.mib(), "MiB/s");
    let outcome = bench.fewer(10).pair(name, work, Target(0.9), ours, || baseline(&log))?;
    log.close()?;
    std::fs::remove_dir_all(disk)?;
    Ok(outcome)
}

/// Decodes every record and returns a checksum.
pub(crate) fn scan(mut reader: RecordReader) -> Result<u64> {
    let mut sum = 0;
    while let Some(batch) = reader.next_batch()? {
        for record in batch.records()? {
            let record = record?;
            sum += weight(record.offset, record.value);
        }
    }
    Ok(sum)
}

fn baseline(log: &Log) -> Result<u64> {
    let (mut next, mut bytes, mut sum) = (Offset::new(0), Vec::new(), 0);
    while let Some(slice) = log.read(next, 1 << 20, Isolation::LogEnd, true)?.slice {
        bytes.clear();
        slice.read_to(&mut bytes)?;
        for entry in Entries::new(&bytes, Position::new(0)) {
            let Ok(Entry::Batch(batch)) = entry else { break };
            batch.verify_crc()?;
            for record in batch.records()? {
                let record = record?;
                sum += weight(record.offset(), record.value());
            }
            next = batch.header().next_offset();
        }
    }
    Ok(sum)
}

fn weight(offset: Offset, value: Option<&[u8]>) -> u64 {
    offset.get().unsigned_abs() + value.map_or(0, <[u8]>::len) as u64
}
