//! Offset lookups in a memory-mapped index of 1.3 million entries. Baseline: binary search in a
//! `Vec`.

use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord};
use alluvium_segment::{ActiveSegment, SegmentConfig};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;

use super::Run;
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Target};

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[("index-lookup-1.3M", run)];

/// Enough entries to almost fill an index of the default size.
const ENTRIES: u32 = 1_300_000;

/// Lookups per slice.
const COUNT: usize = 2_000;

/// The baseline is `partition_point`. Every slice looks up different offsets.
fn run(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let dir = LogDir::new("lookup")?;
    let active = fill(&dir, bench.size(ENTRIES))?;
    let segment = active.segment();
    let entries = collect(&active)?;
    let mut random = (Rng::with_seed(3), Rng::with_seed(5));
    let span = entries.len() as u64;
    let count = u32::try_from(COUNT)?;
    bench.pair(
        name,
        (f64::from(count) / 1e6, "M/s"),
        Target(1.0 / 1.3),
        || {
            let mut sum = 0;
            for _ in 0..COUNT {
                let wanted = i64::try_from(random.0.u64(..span))?;
                let found = segment.index_entry(Offset::new(wanted))?;
                sum += found.map_or(0, |entry| u64::from(entry.position.get()));
            }
            Ok(sum)
        },
        || {
            let mut sum = 0;
            for _ in 0..COUNT {
                let wanted = u32::try_from(random.1.u64(..span))?;
                let above = entries.partition_point(|(offset, _)| *offset <= wanted);
                sum += above.checked_sub(1).map_or(0, |at| u64::from(entries[at].1));
            }
            Ok(sum)
        },
    )
}

/// Writes single-record batches, with an index entry for each but the first.
fn fill(dir: &LogDir, entries: u32) -> Result<ActiveSegment> {
    let config = SegmentConfig::new().index_interval_bytes(0);
    let mut active = dir.segment("ours-0", config)?;
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    let mut bytes = Vec::new();
    for offset in 0..=i64::from(entries) {
        builder.reset(BatchSettings::new(Offset::new(offset)));
        builder.append(&SimpleRecord::new()).context("cannot build a batch")?;
        bytes.extend_from_slice(builder.finish().context("cannot build a batch")?);
        if bytes.len() > 1 << 20 {
            active.append(&bytes)?;
            bytes.clear();
        }
    }
    active.append(&bytes)?;
    Ok(active)
}

/// Copies the index entries into a `Vec`.
fn collect(active: &ActiveSegment) -> Result<Vec<(u32, u32)>> {
    let mut entries = Vec::new();
    for offset in 1..active.next_offset().get() {
        let found = active.segment().index_entry(Offset::new(offset))?;
        let entry = found.context("every batch but the first has an entry")?;
        ensure!(entry.offset.get() == offset, "{offset} has the entry of {}", entry.offset);
        entries.push((u32::try_from(offset)?, entry.position.get()));
    }
    Ok(entries)
}
