//! Crash recovery. Baseline: reading and checksumming cached 256 KiB chunks on as many threads.
//!
//! Recovery also compares the cached pages with the disk, so that baseline sets no target.

#[cfg(target_os = "linux")]
mod costs;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread;

use alluvium_log_manager::{Log, LogConfig};
use alluvium_record_format::crc32c as our_crc;
use anyhow::{Context, Result, ensure};

#[cfg(target_os = "linux")]
pub(super) use self::costs::BENCHES as COSTS;
use super::Run;
use super::batches::{BATCH_BYTES, Batches};
use super::crc_pass::{CHUNK_BYTES, Crc, LOG, corrupt, read_range, sum};
use super::log_dir::{LogDir, append_all};
use super::pair::{Bench, Outcome, Target};
use super::units::mib;

/// Recovery on one thread.
pub(super) const BENCHES: &[(&str, Run)] =
    &[("recover-1GiB-1-thread", |bench, name| run(bench, name, 1, our_crc))];

/// Recovery on two threads, and baselines that use the `crc32c` crate.
pub(super) const VARIANTS: &[(&str, Run)] = &[
    ("recover-1GiB-2-threads", |bench, name| run(bench, name, 2, our_crc)),
    ("recover-1GiB-1-thread-crate", |bench, name| run(bench, name, 1, crc32c::crc32c)),
    ("recover-1GiB-2-threads-crate", |bench, name| run(bench, name, 2, crc32c::crc32c)),
];

/// Log size, just under the 1 GiB segment limit.
const LOG_BYTES: u64 = (1 << 30) - (32 << 20);

fn run(bench: &Bench, name: &'static str, threads: usize, crc: Crc) -> Result<Outcome> {
    let dir = LogDir::new("recover")?;
    let (path, end) = fill(&dir, "ours-0", bench.size(LOG_BYTES))?;
    check_validation(&dir, threads)?;
    let log = path.join(LOG);
    let bytes = fs::metadata(&log).context("cannot stat the log")?.len();
    bench.fewer(101).pair(
        name,
        (mib(bytes), "MiB/s"),
        Target::NONE,
        || {
            let recovered = recover(&dir, &path, threads)?;
            ensure!(recovered == end, "the log ends at {recovered}, not at {end}");
            Ok(recovered)
        },
        || read(&log, bytes, threads, crc),
    )
}

/// Writes a log without closing it, and returns its directory and end offset.
fn fill(dir: &LogDir, partition: &str, bytes: u64) -> Result<(PathBuf, u64)> {
    let log = create(dir, partition, None)?;
    grow(&log, bytes)?;
    Ok((dir.path().join(partition), log.log_end_offset().get().unsigned_abs()))
}

fn create(dir: &LogDir, partition: &str, budget_bytes: Option<u64>) -> Result<Log> {
    let config = LogConfig::builder().segment_bytes(1 << 30).build()?;
    dir.log(partition, dir.options().config(config).recovery_budget_bytes(budget_bytes))
}

/// Appends until the log's only segment has `bytes`.
fn grow(log: &Log, bytes: u64) -> Result<()> {
    let mut batches = Batches::build(256, BATCH_BYTES)?.copies();
    while log.size_bytes() < bytes {
        append_all(log, &mut batches)?;
    }
    ensure!(log.segment_count() == 1, "the log has rolled");
    Ok(())
}

/// Checks that validation is active: recovery must truncate at a flipped bit.
fn check_validation(dir: &LogDir, threads: usize) -> Result<()> {
    let (path, end) = fill(dir, "validation-0", 16 << 20)?;
    let log = path.join(LOG);
    corrupt(&log)?;
    let recovered = recover(dir, &path, threads)?;
    ensure!(recovered > 0 && recovered < end, "recovery missed a flipped bit");
    Ok(())
}

/// Opens the log as after a crash, with nothing known to be durable.
fn recover(dir: &LogDir, path: &Path, threads: usize) -> Result<u64> {
    let options = dir.full_scan(threads);
    Ok(options.open(path)?.log_end_offset().get().unsigned_abs())
}

fn read(log: &Path, bytes: u64, threads: usize, crc: Crc) -> Result<u64> {
    let file = File::open(log).context("cannot open the log")?;
    let chunks = bytes.div_ceil(CHUNK_BYTES as u64).div_ceil(threads as u64);
    let share = chunks * CHUNK_BYTES as u64;
    thread::scope(|scope| {
        let read = |thread: u64| {
            let (start, end) = (thread * share, ((thread + 1) * share).min(bytes));
            let file = &file;
            scope.spawn(move || read_range(file, start, end, crc))
        };
        let readers: Vec<_> = (0..threads as u64).map(read).collect();
        sum(readers)
    })
}
