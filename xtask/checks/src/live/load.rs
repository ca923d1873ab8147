//! A throttled transactional workload that keeps segments rolling, expiring and compacting.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use alluvium_log_manager::tasks::{Clock, SystemClock};
use anyhow::Result;
use xtask_rig::kafka::{Client, Seen};

/// Frequent maintenance, and immediate deletion of obsolete files.
pub(super) const BROKER_CONFIG: &str = "log.segment.delete.delay.ms=0
log.cleaner.backoff.ms=200
log.cleaner.dedupe.buffer.size=4194304
log.cleaner.delete.retention.ms=500
log.cleaner.min.cleanable.ratio=0.01
log.index.interval.bytes=512
log.retention.check.interval.ms=300
log.roll.ms=2000
replica.high.watermark.checkpoint.interval.ms=200
";

/// The topics under load.
pub(super) const BUSY: [&str; 3] = ["expiring", "compacted", "preallocated"];

/// Creates the topics and producers, and seals a few segments of the topic `kept`.
pub(super) fn prepare(client: &mut Client) -> Result<()> {
    for config in [
        &["expiring", "retention.bytes=16384"][..],
        &["compacted", "cleanup.policy=compact"],
        &["preallocated", "retention.bytes=16384", "preallocate=true"],
        &["kept"],
    ] {
        client.run(&[&["create"], config, &["internal.segment.bytes=8192"]].concat())?;
    }
    let open = ["open", "p", "transactional.id=live", "linger.ms=0", "retry.backoff.ms=10"];
    // With the defaults, a stall of one minute would fail the producer.
    client.run(&[&open[..], &["transaction.timeout.ms=600000", "max.block.ms=300000"]].concat())?;
    (0..5).try_for_each(|number| transaction(client, number, &[&BUSY[..], &["kept"]].concat()))
}

/// Produces until `stop` is set, and returns the number of transactions.
pub(super) fn run(client: &mut Client, stop: &AtomicBool) -> Result<u64> {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        transaction(client, count, &BUSY)?;
        count += 1;
        thread::sleep(Duration::from_millis(50));
    }
    Ok(count)
}

/// Writes 20 records to each topic. Every third transaction aborts.
fn transaction(client: &mut Client, number: u64, topics: &[&str]) -> Result<()> {
    // Backdated, so that a small clock correction does not make `doctor` find future timestamps.
    let time = SystemClock.now().get() - 1000;
    let records: Vec<_> = (0..20).map(|index| Seen::sample(index, time)).collect();
    client.run(&["begin", "p"])?;
    for topic in topics {
        client.send("p", topic, &records)?;
    }
    client.run(&["end", "p", if number % 3 == 2 { "abort" } else { "commit" }]).map(drop)
}
