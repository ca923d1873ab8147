//! Append tail latency while a catch-up reader and the cleaner work on the same log.
//!
//! Baseline: a `write` of the same batch after each append, under the same background load.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use alluvium_log_manager::Log;
use alluvium_store::{Config, Durability, Store};
use anyhow::{Result, ensure};

use super::Run;
use super::batches::{BATCH_BYTES, Batches};
use super::log_dir::{LogDir, append_all};
use super::pair::{Bench, Outcome};
use super::units::{quantile_us, seconds};

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[
    ("tail-idle", run::<false, false>),
    ("tail-reader", run::<true, false>),
    ("tail-reader-cleaner", run::<true, true>),
];

/// Passes over 16 MiB of batches, once for the backlog and once for the measurement.
const PASSES: usize = 10;

/// The pause before each write.
const PAUSE: Duration = Duration::from_micros(50);

fn run<const READER: bool, const CLEANER: bool>(
    bench: &Bench,
    name: &'static str,
) -> Result<Outcome> {
    let dir = LogDir::new(name)?;
    let store = Store::options().durability(Durability::Buffered).open(dir.path().join("store"))?;
    let config = if CLEANER { Config::compacted() } else { Config::new() };
    let config = config.set("flush.ms", i64::MAX).set("retention.ms", -1);
    let config = config.segment_bytes(bench.size(32 << 20).max(1 << 20));
    let log = store.log_with("tail", config)?;
    let mut batches = Batches::build(bench.size(1_024), BATCH_BYTES)?.copies();
    (0..PASSES).try_for_each(|_| append_all(log.raw(), &mut batches))?;
    log.sync()?;
    let (backlog, is_done) = (log.raw().size_bytes(), AtomicBool::new(false));
    let repeat = |is_enabled: bool, work: &dyn Fn() -> Result<()>| {
        while is_enabled && !is_done.load(Ordering::Relaxed) {
            work()?;
            thread::sleep(Duration::from_millis(1));
        }
        anyhow::Ok(())
    };
    let [mut ours, mut bare] = thread::scope(|scope| {
        let reader = scope.spawn(|| repeat(READER, &|| Ok(log.scan(.., |_| ())?)));
        let cleaner = scope.spawn(|| repeat(CLEANER, &|| Ok(store.run_maintenance()?)));
        let latencies = measure(&dir, log.raw(), &mut batches);
        is_done.store(true, Ordering::Relaxed);
        for thread in [reader, cleaner] {
            thread.join().expect("a background thread panicked")?;
        }
        latencies
    })?;
    ensure!(!CLEANER || log.raw().size_bytes() < 2 * backlog, "the cleaner removed nothing");
    Ok(Outcome::costs(name, "us p99", quantile_us(&mut ours, 990), quantile_us(&mut bare, 990))
        .count(("p50_us", "us p50"), quantile_us(&mut ours, 500))
        .count(("p999_us", "us p99.9"), quantile_us(&mut ours, 999))
        .count(("twin_p999_us", "us baseline p99.9"), quantile_us(&mut bare, 999)))
}

fn measure(dir: &LogDir, log: &Log, batches: &mut [Vec<u8>]) -> Result<[Vec<f64>; 2]> {
    let (mut file, mut ours, mut bare) =
        (tempfile::tempfile_in(dir.path())?, Vec::new(), Vec::new());
    for _ in 0..PASSES {
        for batch in batches.chunks_mut(1) {
            thread::sleep(PAUSE);
            ours.push(seconds(|| append_all(log, batch))?);
            thread::sleep(PAUSE);
            bare.push(seconds(|| Ok(file.write_all(&batch[0])?))?);
        }
    }
    Ok([ours, bare])
}
