//! The writer process that gets killed.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::thread;

use alluvium_log_manager::{
    BrokerConfig, Copies, LeaderRequest, Log, LogConfig, LogManager, NewLog,
};
use alluvium_record_format::{Codec, LeaderEpoch};
use alluvium_recovery::TopicPartition;
use anyhow::{Context, Result};
use fastrand::Rng;
use fs_err as fs;
use xtask_rig::rng::Odds;

use crate::test_data::stamped_batch;

/// The log directory, relative to the run's directory.
pub(super) const DISK: &str = "disk";

/// The directory of acknowledgement files.
pub(super) const ACKS: &str = "acks";

/// Printed when startup is complete.
pub(super) const READY: &str = "ready";

/// The number of writer threads. Two of them share the first partition.
const THREADS: u64 = 3;

/// Starts the logs and appends until the process dies.
pub(super) fn append_until_killed(dir: &Path, seed: u64) -> Result<()> {
    let mut options = LogManager::options(broker(&dir.join(DISK))?).copies(Copies::Replicated);
    for partition in partitions() {
        options = options.topic(partition.topic(), topic(partition.topic())?);
    }
    let manager = options.start()?.0;
    manager.tick_in_background(3);
    let acks = dir.join(ACKS);
    fs::create_dir_all(&acks)?;
    let mut logs = Vec::new();
    for partition in partitions() {
        logs.push(manager.get_or_create(&partition, &NewLog::new())?);
    }
    println!("{READY}");
    thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|thread| {
                let number = usize::try_from(thread.saturating_sub(1)).unwrap_or(0);
                let (log, acks) = (&logs[number], &acks);
                let name = format!("{seed:016x}-{thread}");
                // Each process and thread has its own stamp range.
                let stamps = (seed << 40) | (thread << 36);
                scope.spawn(move || append(log, acks, &name, Rng::with_seed(stamps), stamps))
            })
            .collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no panic"))
    })
}

fn append(log: &Log, acks: &Path, name: &str, mut rng: Rng, mut stamp: u64) -> Result<()> {
    let mut acknowledged = ack_file(acks, name)?;
    let codecs = [Codec::None, Codec::Lz4, Codec::Zstd, Codec::None];
    loop {
        let count = 1 + rng.u64(..5);
        let codec = codecs[rng.usize(..codecs.len())];
        let mut batch = stamped_batch(stamp, count, rng.usize(..400), codec, 1_700_000_000_000)?;
        let request = LeaderRequest::new(LeaderEpoch::new(0));
        let appended = log.append_as_leader(&mut batch, request)?;
        let last = appended.last_offset.context("the append returned no offset")?.get();
        let is_flushed = rng.one_in(64);
        if is_flushed {
            log.flush(false)?;
        }
        let line = format!("{} {last} {stamp} {count} {}\n", log.name(), u8::from(is_flushed));
        // One `write` per line, so that a kill cannot tear it.
        acknowledged.write_all(line.as_bytes()).context("cannot acknowledge")?;
        stamp += count;
    }
}

fn ack_file(acks: &Path, name: &str) -> Result<File> {
    let options = OpenOptions::new().create(true).append(true).open(acks.join(name));
    options.context("cannot open the file of acknowledgements")
}

/// Returns the partitions to write to.
pub(super) fn partitions() -> [TopicPartition; 2] {
    [TopicPartition::new("shared", 0), TopicPartition::new("flushed", 0)]
}

/// Returns the broker config for the writer and the checker.
pub(super) fn broker(disk: &Path) -> Result<BrokerConfig> {
    let dirs = disk.display().to_string();
    let properties = [
        ("log.dirs", dirs.as_str()),
        ("log.flush.offset.checkpoint.interval.ms", "20"),
        ("log.flush.start.offset.checkpoint.interval.ms", "50"),
        ("replica.high.watermark.checkpoint.interval.ms", "30"),
        ("log.initial.task.delay.ms", "5"),
    ];
    Ok(BrokerConfig::from_properties(properties)?.0)
}

/// Returns a config with small segments, so that kills hit rolls. One topic flushes automatically.
fn topic(name: &str) -> Result<LogConfig> {
    let config = LogConfig::builder()
        .internal_segment_bytes(Some(200_000))
        .segment_index_bytes(8192)
        .index_interval_bytes(512);
    let config = if name == "flushed" { config.flush_messages(40) } else { config };
    Ok(config.build()?)
}
