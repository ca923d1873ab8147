//! Interleaved comparison with Kafka's storage classes, using the same batches and a warm JVM.
//!
//! Each side times itself, which excludes process startup.

mod appends;
mod compaction;
mod lookups;
mod startup;

use anyhow::Result;

use super::log_dir::LogDir;
use super::outcome::{Outcome, Quartiles, Target};
use crate::kafka::{Kafka, Storage};

/// Rounds per comparison. A slice takes between tens of milliseconds and a second.
const ROUNDS: usize = 11;

/// Runs the comparisons whose name contains `only`.
///
/// # Errors
///
/// Fails if Kafka is unavailable or either side fails.
pub(super) fn run(only: &str, report: &mut dyn FnMut(&Outcome)) -> Result<()> {
    let kafka = Kafka::ready()?;
    let harness = &mut Harness { storage: Storage::start(&kafka)?, dir: LogDir::new("vs-kafka")? };
    appends::warm_up(harness)?;
    for (name, run) in COMPARISONS {
        if name.contains(only) {
            report(&run(harness, name)?);
        }
    }
    Ok(())
}

type Comparison = fn(&mut Harness, &'static str) -> Result<Outcome>;

const COMPARISONS: [(&str, Comparison); 10] = [
    ("kafka-append-16KiB", appends::of_16_kib),
    ("kafka-append-1-record", appends::of_one_record),
    ("kafka-random-read", lookups::by_offset),
    ("kafka-time-look-up", lookups::by_recent_time),
    ("kafka-time-look-up-scattered", lookups::by_scattered_time),
    ("kafka-recover-1-thread", startup::recover_by_one),
    ("kafka-recover-2-threads", startup::recover_by_two),
    ("kafka-open-2000-segments", startup::open_many),
    ("kafka-compact-1GiB", compaction::plain),
    ("kafka-compact-1GiB-zstd", compaction::compressed),
];

/// The Kafka harness process and the shared log directory.
struct Harness {
    storage: Storage,
    dir: LogDir,
}

impl Harness {
    /// Runs Alluvium once and Kafka twice per round. Each returns a rate, which is divided by
    /// `scale` and reported in `unit`.
    fn compare(
        &mut self,
        (name, unit, scale): (&'static str, &'static str, f64),
        target: Target,
        ours: &mut dyn FnMut(&LogDir) -> Result<f64>,
        command: &str,
    ) -> Result<Outcome> {
        self.storage.run(command)?;
        ours(&self.dir)?;
        let mut rates = [const { Vec::new() }; 3];
        for round in 0..ROUNDS {
            for turn in 0..3 {
                let turn = (turn + round) % 3;
                let rate = if turn == 0 { ours(&self.dir)? } else { self.storage.run(command)? };
                rates[turn].push(rate);
            }
        }
        let [ours, kafka, again] = rates;
        let median = |rates: &[f64]| Quartiles::of(rates.to_vec()).median / scale;
        let ratios = |over: &[f64]| {
            Quartiles::of(over.iter().zip(&kafka).map(|(over, under)| over / under).collect())
        };
        Ok(Outcome::new(name, unit, target, ROUNDS)
            .rates(median(&ours), median(&kafka))
            .speed(ratios(&ours), ratios(&again)))
    }
}
