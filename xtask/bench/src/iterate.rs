//! Iteration over uncompressed records. Baseline: skipping by their length varints.

pub(super) mod reader;

use alluvium_record_format::{Batch, Codec, Position, SimpleRecord, Timestamp};
use anyhow::{Result, bail, ensure};
use fastrand::Rng;

use super::Run;
use super::batches::{BATCH_BYTES, Batches};
use super::pair::{Bench, Outcome, Target, ensure_rejected};
use super::units::float;
use crate::allocations;

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[
    ("iterate-records", |bench, name| run(bench, name, &Batches::build(COUNT, BATCH_BYTES)?)),
    ("iterate-100B-records", uniform),
];

/// Batches per slice (1 MiB).
const COUNT: usize = 64;

/// Uses keyless 100-byte records instead of the corpus, to show the effect of the record shape.
fn uniform(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let (mut random, mut value) = (Rng::with_seed(7), [0; 100]);
    let batches = Batches::with(COUNT, Codec::None, |builder| {
        for time in 0..150 {
            random.fill(&mut value);
            builder.append(&SimpleRecord::new().timestamp(Timestamp::new(time)).value(&value))?;
        }
        Ok(())
    })?;
    run(bench, name, &batches)
}

/// The baseline reads only each record's length, while Alluvium decodes every field.
fn run(bench: &Bench, name: &'static str, batches: &Batches) -> Result<Outcome> {
    let views = batches.iter().map(|bytes| Batch::parse(bytes, Position::new(0)));
    let views: Vec<Batch<'_>> = views.collect::<Result<_, _>>()?;
    check_validation(batches)?;
    let payloads: Vec<&[u8]> = views.iter().map(Batch::payload).collect();
    let allocations = allocations::during(|| iterate(&views))?;
    ensure!(allocations == 0, "iterating allocates {allocations} times");
    let work = (float(batches.records) / 1e6, "M/s");
    bench.pair(name, work, Target(0.5), || iterate(&views), || skip(&payloads))
}

/// Checks that validation is active: a record length that is off by one must be rejected.
fn check_validation(batches: &Batches) -> Result<()> {
    let first = batches.iter().next().unwrap_or_default();
    let mut damaged = first.to_vec();
    // The lowest bit of the first record's length varint is its sign.
    damaged[61] ^= 2;
    ensure_rejected("the iterator", &iterate(&[Batch::parse(&damaged, Position::new(0))?]))
}

fn iterate(batches: &[Batch<'_>]) -> Result<u64> {
    let mut sum = 0_u64;
    for batch in batches {
        for record in batch.skipping_crc().records()? {
            let record = record?;
            let bytes = record.value().map_or(0, <[u8]>::len);
            sum = sum.wrapping_add(record.offset().get().unsigned_abs() + bytes as u64);
        }
    }
    Ok(sum)
}

/// Locates every record without decoding it.
fn skip(payloads: &[&[u8]]) -> Result<u64> {
    let mut count = 0;
    for payload in payloads {
        let mut at = 0;
        while at < payload.len() {
            let (mut value, mut shift) = (0_usize, 0);
            loop {
                let Some(byte) = payload.get(at) else { bail!("truncated varint") };
                at += 1;
                value |= usize::from(byte & 0x7f) << shift;
                shift += 7;
                if byte & 0x80 == 0 {
                    break;
                }
            }
            at += value >> 1;
            count += 1;
        }
    }
    Ok(count)
}
