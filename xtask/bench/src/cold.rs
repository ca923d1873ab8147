//! Reads and recovery after evicting the log from the page cache. Baseline: `pread` and the CRC.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use alluvium_log_manager::{Isolation, ReadOptions};
use alluvium_record_format::{BatchHeader, Position, crc32c};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use rustix::fs::{Advice, fadvise};
use xtask::workspace;

use super::Run;
use super::batches::{BATCH_BYTES, Batches};
use super::contest::{Contest, Turn};
use super::crc_pass::{LOG, read_range};
use super::iterate::reader;
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome};
use super::units::{float, seconds};

/// Recovery, as after a reboot.
pub(super) const RECOVERY: &[(&str, Run)] = &[("cold-recover", recover)];

/// Sequential and random reads.
pub(super) const READS: &[(&str, Run)] = &[("cold-scan", scan), ("cold-random-read", random_read)];

/// Batches in the log (128 MiB).
const BATCHES: usize = 8_192;

fn scan(bench: &Bench, name: &'static str) -> Result<Outcome> {
    sequential(bench, name, |dir, path| {
        let log = dir.options().open(path)?;
        seconds(|| reader::scan(log.reader(ReadOptions::new().isolation(Isolation::LogEnd))))
    })
}

fn recover(bench: &Bench, name: &'static str) -> Result<Outcome> {
    sequential(bench, name, |dir, path| seconds(|| Ok(dir.full_scan(1).open(path)?)))
}

fn sequential(
    bench: &Bench,
    name: &'static str,
    ours: fn(&LogDir, &Path) -> Result<f64>,
) -> Result<Outcome> {
    let (dir, batches) = (LogDir::new(name)?, Batches::build(bench.size(BATCHES), BATCH_BYTES)?);
    let (path, bytes) = (dir.closed_log("ours-0", &batches, 1)?, batches.bytes.len());
    Contest::rate(bench, name, batches.mib(), "MiB/s").rounds(0, 5).run(|turn| {
        evicted(&dir, bytes, || match turn {
            Turn::Ours => ours(&dir, &path),
            _ => seconds(|| read_range(&File::open(path.join(LOG))?, 0, bytes as u64, crc32c)),
        })
    })
}

/// Reads whole batches. The baseline knows their positions and needs no index.
fn random_read(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let (dir, batches) = (LogDir::new(name)?, Batches::build(bench.size(BATCHES), BATCH_BYTES)?);
    let path = dir.closed_log("ours-0", &batches, 1)?;
    let mut wanted: Vec<_> = batches.iter().zip(&batches.ends).collect();
    Rng::with_seed(3).shuffle(&mut wanted);
    wanted.truncate(bench.size(256));
    let mut buffer = Vec::new();
    Contest::rate(bench, name, float(wanted.len()), "/s").rounds(0, 5).run(|turn| {
        evicted(&dir, 1, || {
            let (log, file) = (dir.options().open(&path)?, File::open(path.join(LOG))?);
            let read = |&(batch, end): &(&[u8], &usize)| {
                if turn == Turn::Ours {
                    let offset = BatchHeader::parse(batch, Position::new(0))?.base_offset();
                    let found = log.read(offset, 1, Isolation::LogEnd, true)?;
                    buffer.clear();
                    found.slice.context("the read returned no data")?.read_to(&mut buffer)?;
                } else {
                    buffer.resize(batch.len(), 0);
                    file.read_exact_at(&mut buffer, (end - batch.len()) as u64)?;
                }
                ensure!(buffer.ends_with(&batch[BatchHeader::LEN..]), "read the wrong batch");
                Ok(())
            };
            seconds(|| wanted.iter().try_for_each(read))
        })
    })
}

/// Evicts the partition, runs `work`, and checks that about `bytes` came from the device.
fn evicted(dir: &LogDir, bytes: usize, work: impl FnOnce() -> Result<f64>) -> Result<f64> {
    dir.wait_for("ours-0")?;
    for path in workspace::entries(&dir.path().join("ours-0"))? {
        let file = File::open(path)?;
        file.sync_data()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    let before = device_bytes()?;
    let seconds = work()?;
    let read = device_bytes()? - before;
    ensure!(read > bytes * 9 / 10, "only {read} bytes came from the device; the cache was warm");
    Ok(seconds)
}

fn device_bytes() -> Result<usize> {
    Ok(xtask_rig::procfs::number("self/io", "read_bytes")?.try_into()?)
}
