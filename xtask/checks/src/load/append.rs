//! The writer: appends, advances the high watermark and sometimes truncates uncommitted batches.

use alluvium_log_manager::LeaderRequest;
use alluvium_record_format::{
    Batch, BatchBuilder, BatchSettings, LeaderEpoch, Offset, Position, SimpleRecord, Timestamp,
};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;

use super::ledger::Committed;
use super::{Counts, Done, Loaded, count};

pub(super) fn run(loaded: &Loaded, counts: &Counts, done: &Done) -> Result<()> {
    let Loaded { log, ledger } = loaded;
    let mut random = Rng::with_seed(u64::try_from(log.name().len())? + 1);
    let mut waiting: Vec<Committed> = Vec::new();
    let mut number = 0_u64;
    while !done.is_over() {
        for _ in 0..=random.usize(..4) {
            number += 1;
            waiting.push(append(loaded, number, 1 + random.usize(..16), counts)?);
        }
        if random.usize(..40) == 0 {
            // Truncate at a batch boundary at or above the high watermark.
            let keep = random.usize(..=waiting.len());
            let offset = waiting.get(keep).map_or(log.log_end_offset(), |batch| batch.base);
            ensure!(offset >= log.high_watermark(), "{offset} is below the watermark");
            log.truncate_to(offset)?;
            count(&counts.truncations, 1);
            count(&counts.batches_truncated, waiting.len() - keep);
            waiting.truncate(keep);
        }
        ledger.commit(&waiting);
        waiting.clear();
        log.increment_high_watermark(log.log_end_offset())?;
    }
    Ok(())
}

/// Appends a batch with unique contents.
fn append(loaded: &Loaded, number: u64, records: usize, counts: &Counts) -> Result<Committed> {
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    let value = [number.to_be_bytes(); 12].concat();
    let time = Timestamp::new(1_760_000_000_000 + i64::try_from(number)?);
    for _ in 0..records {
        builder.append(&SimpleRecord::new().value(&value).timestamp(time))?;
    }
    let mut bytes = builder.finish()?.to_vec();
    let appended = loaded
        .log
        .append_as_leader(&mut bytes, LeaderRequest::new(LeaderEpoch::new(0)))
        .context("an append")?;
    count(&counts.appends, 1);
    count(&counts.records_appended, records);
    let header = *Batch::parse(&bytes, Position::new(0))?.header();
    ensure!(appended.last_offset == Some(header.last_offset()), "{appended:?}");
    Ok(Committed { base: header.base_offset(), last: header.last_offset(), crc: header.crc() })
}
