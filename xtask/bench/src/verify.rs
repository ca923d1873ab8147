//! `verify` on 1 GiB of uncompressed batches. Baseline: reading and checksumming 256 KiB chunks on
//! as many threads, with Alluvium's CRC or with the `crc32c` crate's.

use std::fs::File;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::thread;

use alluvium::verify;
use alluvium_record_format::crc32c as our_crc;
use alluvium_segment::SegmentConfig;
use anyhow::{Context, Result, ensure};

use super::Run;
use super::batches::{BATCH_BYTES, Batches};
use super::crc_pass::{Crc, LOG, corrupt, read_range, sum};
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Target, ensure_rejected};
use super::units::mib;

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[
    ("verify-1GiB-1-thread", |bench, name| run(bench, name, 1, our_crc)),
    ("verify-1GiB-2-threads", |bench, name| run(bench, name, 2, our_crc)),
    ("verify-1GiB-1-thread-crate", |bench, name| run(bench, name, 1, crc32c::crc32c)),
    ("verify-1GiB-2-threads-crate", |bench, name| run(bench, name, 2, crc32c::crc32c)),
];

/// Single-segment partitions, 1 GiB in total.
const PARTITIONS: usize = 64;

/// 16 KiB batches per partition.
const BATCHES: usize = 1_024;

/// Partitions per thread per slice. 64 MiB amortizes thread creation.
const PARTITIONS_PER_THREAD: usize = 4;

fn run(bench: &Bench, name: &'static str, threads: usize, crc: Crc) -> Result<Outcome> {
    let dir = LogDir::new("verify")?;
    let batches = Batches::build(bench.size(BATCHES), BATCH_BYTES)?;
    let partitions: Vec<PathBuf> = (0..PARTITIONS)
        .map(|number| fill(&dir, &format!("part-{number}"), &batches))
        .collect::<Result<_>>()?;
    check_validation(&dir, &batches)?;
    let groups: Vec<&[PathBuf]> = partitions.chunks(PARTITIONS_PER_THREAD * threads).collect();
    let (mut ours, mut baselines) = (groups.iter().cycle(), groups.iter().cycle());
    bench.fewer(16).pair(
        name,
        (mib(batches.bytes.len() * PARTITIONS_PER_THREAD * threads), "MiB/s"),
        Target(0.8),
        || check(ours.next().context("cycles")?, &batches, threads),
        || read(baselines.next().context("cycles")?, threads, crc),
    )
}

/// Writes a partition as a log would, index included, and closes it.
fn fill(dir: &LogDir, partition: &str, batches: &Batches) -> Result<PathBuf> {
    let mut active = dir.segment(partition, SegmentConfig::new())?;
    for batch in batches.iter() {
        active.append(batch)?;
    }
    active.seal()?;
    Ok(dir.path().join(partition))
}

/// Checks that validation is active: a flipped bit must be reported.
fn check_validation(dir: &LogDir, batches: &Batches) -> Result<()> {
    let partition = fill(dir, "validation-0", batches)?;
    corrupt(&partition.join(LOG))?;
    ensure_rejected("verify", &check(&[partition], batches, 1))
}

fn check(partitions: &[PathBuf], each: &Batches, threads: usize) -> Result<u64> {
    let jobs = NonZeroUsize::new(threads).context("thread count is 0")?;
    let summary = verify(partitions, jobs);
    ensure!(summary.damage == 0 && summary.failures == 0, "verify finds {summary:?}");
    ensure!(
        summary.batches == (each.ends.len() * partitions.len()) as u64,
        "verify saw {summary:?}"
    );
    Ok(summary.records)
}

fn read(partitions: &[PathBuf], threads: usize, crc: Crc) -> Result<u64> {
    thread::scope(|scope| {
        let shares = partitions.chunks(partitions.len().div_ceil(threads));
        let read_all = |share: &[PathBuf]| share.iter().map(|it| read_one(it, crc)).sum();
        let readers: Vec<_> = shares.map(|share| scope.spawn(move || read_all(share))).collect();
        sum(readers)
    })
}

fn read_one(partition: &Path, crc: Crc) -> Result<u64> {
    let file = File::open(partition.join(LOG)).context("cannot open a log")?;
    let bytes = file.metadata().context("cannot stat a log")?.len();
    read_range(&file, 0, bytes, crc)
}
