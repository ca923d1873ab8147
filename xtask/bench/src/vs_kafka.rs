//! Interleaved comparison with Kafka's storage classes, using the same bytes and a warm JVM.
//!
//! Each side times itself, which excludes process startup.

mod appends;
mod compaction;
mod decode;
mod lookups;
mod recompaction;
mod startup;

use std::fs;

use anyhow::Result;
use xtask_rig::kafka::Kafka;
use xtask_rig::process::Responder;

use super::log_dir::LogDir;
use super::pair::Bench;
use super::results::{Results, RunWith};

const BENCHES: &[(&str, RunWith<Harness>)] = &[
    ("kafka-append-16KiB", appends::full_batches),
    ("kafka-append-lz4", appends::full_batches),
    ("kafka-append-snappy", appends::full_batches),
    ("kafka-append-zstd", appends::full_batches),
    ("kafka-append-gzip", appends::full_batches),
    ("kafka-append-1-record", appends::single_records),
    ("kafka-decode-none", decode::run),
    ("kafka-decode-lz4", decode::run),
    ("kafka-decode-snappy", decode::run),
    ("kafka-decode-zstd", decode::run),
    ("kafka-decode-gzip", decode::run),
    ("kafka-random-read", lookups::by_offset::<2>),
    ("kafka-random-read-first", lookups::by_offset::<1>),
    ("kafka-time-lookup", lookups::by_time::<2>),
    ("kafka-time-lookup-scattered", lookups::by_time::<1>),
    ("kafka-time-lookup-backfill", lookups::past_backfill),
    ("kafka-recover-1-thread", startup::recover::<1>),
    ("kafka-recover-2-threads", startup::recover::<2>),
    ("kafka-open-2000-segments", startup::open_many),
    ("kafka-compact-1GiB", compaction::run),
    ("kafka-compact-1GiB-zstd", compaction::run),
    ("kafka-compact-2-threads-zstd", compaction::run),
    ("kafka-compact-lz4", compaction::run),
    ("kafka-compact-snappy", compaction::run),
    ("kafka-compact-gzip", compaction::run),
    ("kafka-recompact-newest", recompaction::run),
    ("kafka-recompact-random", recompaction::run),
];

/// Runs the selected comparisons.
pub(super) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    let start = || {
        let storage = Responder::start(&mut Kafka::ready()?.measured_java("harness.Storage"))?;
        Ok(Harness { bench: bench.clone(), storage, dir: LogDir::new("vs-kafka")? })
    };
    results.measure_with(start, BENCHES)
}

/// The Kafka harness process and the shared log directory.
struct Harness {
    bench: Bench,
    /// A JVM that times log operations. The commands are documented in `Storage.java`.
    storage: Responder,
    dir: LogDir,
}

impl Harness {
    /// Saves the batches or queries that Kafka's next commands use.
    fn set_input(&self, bytes: &[u8]) -> Result<()> {
        Ok(fs::write(self.dir.path().join("input"), bytes)?)
    }

    /// Runs a command on Kafka's partition and returns its seconds.
    fn kafka(&mut self, command: &str, count: usize) -> Result<f64> {
        let partition = self.dir.path().join("kafka-0");
        Ok(self.storage.ask(&format!("{command} {count} {}", partition.display()))?.parse()?)
    }
}
