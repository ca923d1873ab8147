//! Parsing and checksumming 16 KiB batches. Baseline: the CRC alone.

use alluvium_record_format::{Batch, Position};
use anyhow::Result;

use super::Run;
use super::batches::{BATCH_BYTES, Batches};
use super::pair::{Bench, Outcome, Target, ensure_rejected};

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] =
    &[("walk-16KiB-batches", run::<false>), ("walk-16KiB-crc-per-batch", run::<true>)];

/// Batches in the buffer (4 MiB, larger than the L2 cache).
const COUNT: usize = 256;

/// The baseline is one call to the `crc32c` crate on the same bytes, or one call per batch.
fn run<const PER_BATCH: bool>(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let mut batches = Batches::build(COUNT, BATCH_BYTES)?;
    let middle = batches.bytes.len() / 2 + 1_000; // among the records of a batch
    batches.bytes[middle] ^= 1;
    ensure_rejected("the walk", &walk(&batches.bytes))?;
    batches.bytes[middle] ^= 1;
    let bytes = &batches.bytes;
    let pieces = if PER_BATCH { batches.iter().collect() } else { vec![&bytes[..]] };
    bench.pair(
        name,
        (batches.mib(), "MiB/s"),
        Target(0.95),
        || walk(bytes),
        || Ok(pieces.iter().map(|piece| u64::from(crc32c::crc32c(piece))).sum()),
    )
}

fn walk(mut bytes: &[u8]) -> Result<u64> {
    let (mut at, mut next) = (Position::new(0), 0);
    while !bytes.is_empty() {
        let batch = Batch::parse(bytes, at)?;
        batch.verify_crc()?;
        next = batch.header().next_offset().get();
        let size = batch.bytes().len();
        at = at.saturating_add_len(size);
        bytes = &bytes[size..];
    }
    Ok(next.unsigned_abs())
}
