//! Leader appends, with full validation on both sides.

use std::time::Instant;

use alluvium_log_manager::LeaderRequest;
use alluvium_record_format::LeaderEpoch;
use anyhow::Result;

use super::Harness;
use crate::bench::batches::{Batches, RECORDS};
use crate::bench::log_dir::LogDir;
use crate::bench::outcome::{Outcome, Target};

/// Distinct batches, appended repeatedly.
const COUNT: usize = 64;

/// MiB per slice with 16 KiB batches.
const MIB: u64 = 64;

/// MiB per slice with single-record batches (49,000 batches).
const MIB_OF_ONE: u64 = 8;

/// Warms up the JIT compiler with large and small batches.
pub(super) fn warm_up(harness: &mut Harness) -> Result<()> {
    let path = harness.dir.path().join("kafka-0").display().to_string();
    harness.storage.run(&format!("append {path} 1024 {RECORDS}"))?;
    harness.storage.run(&format!("append {path} 128 1"))?;
    Ok(())
}

pub(super) fn of_16_kib(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    run(harness, (name, "MiB/s", f64::from(1 << 20)), RECORDS, MIB, Target(1.7))
}

pub(super) fn of_one_record(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    run(harness, (name, "MiB/s", f64::from(1 << 20)), 1, MIB_OF_ONE, Target(1.6))
}

fn run(
    harness: &mut Harness,
    name: (&'static str, &'static str, f64),
    records: usize,
    mib: u64,
    target: Target,
) -> Result<Outcome> {
    let mut batches = Batches::build(COUNT, records)?.copies();
    let path = harness.dir.path().join("kafka-0");
    let command = format!("append {} {mib} {records}", path.display());
    harness.compare(name, target, &mut |dir| append(dir, &mut batches, mib << 20), &command)
}

/// Returns bytes per second.
fn append(dir: &LogDir, batches: &mut [Vec<u8>], bytes: u64) -> Result<f64> {
    let log = dir.log("ours-0", dir.options())?;
    let start = Instant::now();
    while log.size_bytes() < bytes {
        for batch in &mut *batches {
            batch[..8].fill(0);
            log.append_as_leader(batch, LeaderRequest::new(LeaderEpoch::new(0)))?;
        }
    }
    #[expect(clippy::cast_precision_loss, reason = "the size is far below 2^53")]
    let bytes = log.size_bytes() as f64;
    Ok(bytes / start.elapsed().as_secs_f64())
}
