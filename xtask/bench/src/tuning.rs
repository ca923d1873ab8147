//! Configuration trade-offs. Baseline: the same log with Kafka's default for the setting.

use alluvium_log_manager::{Log, LogConfig};
use anyhow::Result;

use super::batches::{BATCH_BYTES, Batches, ONE_RECORD};
use super::contest::{Contest, Turn};
use super::crc_pass::LOG;
use super::log_dir::{LogDir, append_all};
use super::pair::{Bench, Outcome, Target};
use super::units::{float, seconds};
use super::{Run, read};

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[
    ("flush-messages-1", flush::<1>),
    ("flush-messages-100", flush::<100>),
    ("flush-messages-1000", flush::<1_000>),
    ("flush-messages-10000", flush::<10_000>),
    ("index-interval-0", index::<0>),
    ("index-interval-1024", index::<1_024>),
    ("index-interval-16384", index::<16_384>),
    ("index-interval-65536", index::<65_536>),
];

fn flush<const MESSAGES: u64>(bench: &Bench, name: &'static str) -> Result<Outcome> {
    // Just over 20,000 records, so that almost all are flushed under every setting.
    let (dir, batches) = (LogDir::new(name)?, Batches::build(bench.size(768), BATCH_BYTES)?);
    let mut copies = batches.copies();
    Contest::rate(bench, name, batches.mib(), "MiB/s").rounds(0, 5).run(|turn| {
        let config = LogConfig::builder();
        let config = if turn == Turn::Ours { config.flush_messages(MESSAGES) } else { config };
        let log = dir.log("ours-0", dir.options().config(config.build()?))?;
        seconds(|| append_all(&log, &mut copies))
    })
}

/// Reads random offsets of single-record batches, where the interval matters most.
fn index<const BYTES: u32>(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let (dir, batches) = (LogDir::new(name)?, Batches::build(bench.size(100_000), ONE_RECORD)?);
    let fill = |partition, interval| -> Result<Log> {
        let config = LogConfig::builder().index_interval_bytes(interval).build()?;
        let log = dir.log(partition, dir.options().config(config))?;
        append_all(&log, &mut batches.copies())?;
        log.roll()?;
        log.flush(false)?;
        Ok(log)
    };
    let (ours, default) = (fill("ours-0", BYTES)?, fill("default-0", 4_096)?);
    let (ours, default) = (read::reader(ours, 1_000, 3), read::reader(default, 1_000, 3));
    let outcome = bench.fewer(20).pair(name, (1.0, "k/s"), Target::NONE, ours, default)?;
    let index = dir.path().join("ours-0").join(LOG).with_extension("index").metadata()?.len();
    Ok(outcome
        .count(("index_kib_per_gib", "KiB of offset index per GiB"), float(index) / batches.mib()))
}
