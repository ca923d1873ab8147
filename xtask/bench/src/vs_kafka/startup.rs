//! Startup: crash recovery, and opening many segments after a clean shutdown.

use alluvium_log_manager::LogConfig;
use anyhow::{Result, ensure};

use super::Harness;
use crate::batches::{BATCH_BYTES, Batches};
use crate::compact::link;
use crate::contest::{Contest, Turn};
use crate::outcome::Outcome;
use crate::units::{float, seconds};

/// Repetitions of 4 MiB in the recovered log.
const PASSES: usize = 128;

/// Kafka always uses one thread, because it cannot recover a single log in parallel.
pub(super) fn recover<const THREADS: usize>(
    harness: &mut Harness,
    name: &'static str,
) -> Result<Outcome> {
    let batches = Batches::build(harness.bench.size(256), BATCH_BYTES)?;
    let path = harness.dir.closed_log("ours-0", &batches, PASSES)?;
    link(harness.dir.path(), "ours-0", "kafka-0")?;
    let end = i64::try_from(batches.records * PASSES)?;
    let contest = Contest::rate(&harness.bench, name, batches.mib() * float(PASSES), "MiB/s");
    contest.target(if THREADS == 1 { 1.3 } else { 2.2 }).rounds(2, 5).run(|turn| {
        if turn == Turn::Baseline {
            return harness.kafka("recover", 1);
        }
        harness.dir.wait_for("ours-0")?;
        let options = harness.dir.full_scan(THREADS);
        seconds(|| {
            let log = options.open(&path)?;
            ensure!(log.log_end_offset().get() == end, "the log was truncated");
            Ok(log)
        })
    })
}

/// Kafka writes the log, and each side opens a copy.
pub(super) fn open_many(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let segments = harness.bench.size(2_000);
    harness.set_input(&Batches::build(1, BATCH_BYTES)?.bytes)?;
    harness.kafka("many", segments)?;
    link(harness.dir.path(), "kafka-0", "many-0")?;
    let config = LogConfig::builder().segment_index_bytes(4_096).build()?;
    let contest = Contest::rate(&harness.bench, name, float(segments), "/s");
    contest.target(5.0).rounds(2, 5).run(|turn| {
        if turn == Turn::Baseline {
            return harness.kafka("open", 1);
        }
        harness.dir.wait_for("many-0")?;
        let options = harness.dir.options().config(config.clone());
        seconds(|| {
            let log = options.open(harness.dir.path().join("many-0"))?;
            ensure!(log.segment_count() > segments, "{} segments", log.segment_count());
            Ok(log)
        })
    })
}
