//! Compaction of a Kafka-written log, with one thread and a 128 MiB offset map on each side.

use std::time::Instant;

use alluvium_cleaner::{Cleaner, CleanerConfig};
use anyhow::{Result, ensure};

use super::Harness;
use crate::bench::compact::{clean, link};
use crate::bench::outcome::{Outcome, Quartiles, Target};

/// Fewer rounds than usual, because each run takes seconds.
const ROUNDS: usize = 5;

pub(super) fn plain(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    run(harness, name, "1024 none", Target(5.0))
}

pub(super) fn compressed(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    run(harness, name, "128 zstd", Target(2.0))
}

fn run(harness: &mut Harness, name: &'static str, log: &str, target: Target) -> Result<Outcome> {
    let path = harness.dir.path().to_path_buf();
    harness.storage.run(&format!("fill {} {log}", path.join("source-0").display()))?;
    let mut cleaner = Cleaner::new(CleanerConfig::new());
    let mut rates = [const { Vec::new() }; 3];
    for round in 0..=ROUNDS {
        for turn in 0..3 {
            let turn = (turn + round) % 3;
            let rate = if turn == 0 {
                link(&path, "source-0", "ours-0")?;
                ours(harness, &mut cleaner)?
            } else {
                link(&path, "source-0", "kafka-0")?;
                harness.storage.run(&format!("clean {}", path.join("kafka-0").display()))?
            };
            // The first round warms both up.
            if round > 0 {
                rates[turn].push(rate);
            }
        }
    }
    let [ours, kafka, again] = rates;
    let median = |rates: &[f64]| Quartiles::of(rates.to_vec()).median / f64::from(1 << 20);
    let ratios = |over: &[f64]| {
        Quartiles::of(over.iter().zip(&kafka).map(|(over, under)| over / under).collect())
    };
    Ok(Outcome::new(name, "MiB/s", target, ROUNDS)
        .rates(median(&ours), median(&kafka))
        .speed(ratios(&ours), ratios(&again)))
}

/// Returns input bytes per second.
fn ours(harness: &Harness, cleaner: &mut Cleaner) -> Result<f64> {
    let start = Instant::now();
    let report = clean(&harness.dir, "ours-0", cleaner)?;
    let seconds = start.elapsed().as_secs_f64();
    ensure!(!report.is_map_full, "the map is full");
    #[expect(clippy::cast_precision_loss, reason = "the size is far below 2^53")]
    let bytes = report.counts.bytes_read as f64;
    Ok(bytes / seconds)
}
