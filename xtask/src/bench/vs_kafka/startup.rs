//! Startup: crash recovery, and opening many segments after a clean shutdown.

use std::time::Instant;

use alluvium_log_manager::LogConfig;
use alluvium_record_format::LeaderEpoch;
use alluvium_recovery::ScanConfig;
use anyhow::{Result, ensure};

use super::Harness;
use crate::bench::batches::{Batches, RECORDS};
use crate::bench::log_dir::LogDir;
use crate::bench::outcome::{Outcome, Target};
use crate::kafka::copy_tree;
use crate::workspace;

/// Batches in the recovered log (one segment, just under 1 GiB).
const BATCHES: usize = 62_000;

/// Segments of the log that is opened.
const SEGMENTS: u32 = 2_000;

pub(super) fn recover_by_one(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    recover(harness, name, 1, Target(1.3))
}

/// Kafka still uses one thread, because it cannot recover a single log in parallel.
pub(super) fn recover_by_two(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    recover(harness, name, 2, Target(2.2))
}

fn recover(
    harness: &mut Harness,
    name: &'static str,
    threads: usize,
    target: Target,
) -> Result<Outcome> {
    let log = harness.dir.log("ours-0", harness.dir.options())?;
    let batches = Batches::build(BATCHES, RECORDS)?;
    for batch in batches.iter() {
        log.append_as_follower(batch, LeaderEpoch::new(0))?;
    }
    drop(batches);
    log.close()?;
    drop(log);
    harness.dir.wait_for("ours-0")?;
    copy(&harness.dir, "ours-0", "kafka-0")?;
    let command = format!("recover {}", harness.dir.path().join("kafka-0").display());
    let mut ours = |dir: &LogDir| recovered(dir, threads);
    harness.compare((name, "MiB/s", f64::from(1 << 20)), target, &mut ours, &command)
}

/// Returns bytes per second.
fn recovered(dir: &LogDir, threads: usize) -> Result<f64> {
    let options = dir.options().clean(false).scan(ScanConfig::new().threads(threads));
    let start = Instant::now();
    let log = options.open(dir.path().join("ours-0"))?;
    let seconds = start.elapsed().as_secs_f64();
    ensure!(log.log_end_offset().get() == i64::try_from(BATCHES * RECORDS)?, "log truncated");
    #[expect(clippy::cast_precision_loss, reason = "the size is far below 2^53")]
    let bytes = log.size_bytes() as f64;
    Ok(bytes / seconds)
}

/// Kafka writes the log, and each side opens a copy of its own.
pub(super) fn open_many(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let path = harness.dir.path().join("kafka-0").display().to_string();
    harness.storage.run(&format!("many {path} {SEGMENTS}"))?;
    copy(&harness.dir, "kafka-0", "ours-0")?;
    harness.compare((name, "/s", 1.0), Target(5.0), &mut opened, &format!("open {path}"))
}

/// Returns segments per second.
fn opened(dir: &LogDir) -> Result<f64> {
    let config = LogConfig::builder().segment_index_bytes(4_096).build()?;
    let start = Instant::now();
    let log = dir.options().config(config).open(dir.path().join("ours-0"))?;
    let seconds = start.elapsed().as_secs_f64();
    ensure!(log.segment_count() > SEGMENTS as usize, "{} segments", log.segment_count());
    Ok(f64::from(SEGMENTS) / seconds)
}

fn copy(dir: &LogDir, from: &str, to: &str) -> Result<()> {
    let to = dir.path().join(to);
    workspace::empty_dir(&to)?;
    copy_tree(&dir.path().join(from), &to)
}
