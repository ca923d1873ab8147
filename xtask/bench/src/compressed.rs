//! Scanning and verifying compressed logs. Baseline: read, CRC and decompression.

use std::num::NonZeroUsize;

use alluvium_log_manager::{Isolation, Log, ReadOptions};
use anyhow::{Result, ensure};

use super::Run;
use super::batches::{BATCH_BYTES, Batches, codec_of};
use super::iterate::reader;
use super::limit::read_payloads;
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Target};

/// The record reader's benchmarks.
pub(super) const SCANS: &[(&str, Run)] =
    &[("reader-lz4", scan), ("reader-snappy", scan), ("reader-zstd", scan), ("reader-gzip", scan)];

/// The benchmarks of `alluvium verify`.
pub(super) const VERIFICATION: &[(&str, Run)] = &[
    ("verify-lz4", verify),
    ("verify-snappy", verify),
    ("verify-zstd", verify),
    ("verify-gzip", verify),
];

fn scan(bench: &Bench, name: &'static str) -> Result<Outcome> {
    run(bench, name, |_, log| {
        reader::scan(log.reader(ReadOptions::new().isolation(Isolation::LogEnd)))
    })
}

fn verify(bench: &Bench, name: &'static str) -> Result<Outcome> {
    run(bench, name, |dir, _| {
        let summary = alluvium::verify(&[dir.path().join("ours-0")], NonZeroUsize::MIN);
        ensure!(summary.damage == 0 && summary.failures == 0 && summary.records > 0, "{summary:?}");
        Ok(summary.records)
    })
}

fn run(
    bench: &Bench,
    name: &'static str,
    ours: fn(&LogDir, &Log) -> Result<u64>,
) -> Result<Outcome> {
    let (dir, codec) = (LogDir::new(name)?, codec_of(name));
    let batches = Batches::compressed(bench.size(1_024), BATCH_BYTES, codec)?;
    let path = dir.closed_log("ours-0", &batches, 1)?;
    let log = dir.options().open(&path)?;
    let baseline = || read_payloads(&path, codec, |_| ());
    bench.fewer(40).pair(
        name,
        (batches.mib(), "MiB/s"),
        Target::NONE,
        || ours(&dir, &log),
        baseline,
    )
}
