//! What a full scan pays for reading the disk, and what a resume point saves.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;

use alluvium_log_manager::BrokerConfig;
use alluvium_record_format::crc32c;
use anyhow::{Context, Result, ensure};
use rustix::fs::{Mode, OFlags};

use super::{LOG_BYTES, create, fill, grow, read, recover};
use crate::Run;
use crate::contest::{Contest, Turn};
use crate::crc_pass::{LOG, page_aligned, sum};
use crate::log_dir::{LogDir, disk};
use crate::pair::{Bench, Outcome};
use crate::units::{mib, seconds};

pub(crate) const BENCHES: &[(&str, Run)] =
    &[("recover-1GiB-disk", against_the_disk), ("recover-1GiB-resumed", resumed)];

/// The threads on which recovery compares a large file with the disk.
const DISK_THREADS: u64 = 4;
const DISK_CHUNK_BYTES: usize = 1 << 20;

/// The backlog at which a resume point advances under load, with the default budget.
const BACKLOG_BYTES: u64 = BrokerConfig::RECOVERY_BUDGET_BYTES / 2;

/// The baseline reads the log from the disk, and then checksums its cached pages.
fn against_the_disk(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let dir = LogDir::new("recover")?;
    let (path, _) = fill(&dir, "ours-0", bench.size(LOG_BYTES))?;
    let log = path.join(LOG);
    let bytes = log.metadata()?.len();
    Contest::rate(bench, name, mib(bytes), "MiB/s").target(0.8).rounds(1, 5).run(
        |turn| match turn {
            Turn::Ours => seconds(|| recover(&dir, &path, 1)),
            _ => seconds(|| read_from_disk(&log, bytes).and_then(|_| read(&log, bytes, 1, crc32c))),
        },
    )
}

/// Reads a file with `O_DIRECT`, which bypasses the page cache and leaves it unchanged.
fn read_from_disk(log: &Path, bytes: u64) -> Result<u64> {
    let file = rustix::fs::open(log, OFlags::RDONLY | OFlags::DIRECT, Mode::empty());
    let file = &File::from(file.context("cannot open the log with O_DIRECT")?);
    let share = bytes.div_ceil(DISK_THREADS).next_multiple_of(DISK_CHUNK_BYTES as u64);
    let read_share = |index: u64| {
        let mut buffer = Vec::new();
        let chunk = page_aligned(&mut buffer, DISK_CHUNK_BYTES);
        let starts = (index * share..bytes.min((index + 1) * share)).step_by(DISK_CHUNK_BYTES);
        starts.map(|start| Ok(file.read_at(chunk, start)? as u64)).sum()
    };
    let total = thread::scope(|scope| {
        sum((0..DISK_THREADS).map(|index| scope.spawn(move || read_share(index))).collect())
    })?;
    ensure!(total == bytes, "read {total} of {bytes} bytes from the disk");
    Ok(total)
}

/// Opens a copy of one crashed log in each turn. The baseline ignores its resume point.
fn resumed(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let (dir, backlog) = (LogDir::new("recover")?, bench.size(BACKLOG_BYTES));
    // With this budget, no background thread moves the point during the appends.
    let log = create(&dir, "ours-0", Some(4 * LOG_BYTES))?;
    grow(&log, bench.size(LOG_BYTES) - backlog)?;
    ensure!(log.hosting().advance_resume_point()?, "the log stored no resume point");
    grow(&log, log.size_bytes() + backlog)?;
    let (bytes, end) = (log.size_bytes(), log.log_end_offset());
    drop(log);
    dir.wait_for("ours-0")?;
    let mut scanned = 0;
    let contest = Contest::rate(bench, name, mib(bytes), "MiB/s").rounds(1, 5);
    let outcome = contest.run(|turn| {
        let copy = LogDir::new("recover-copy")?;
        let path = copy.path().join("ours-0");
        disk::copy(&dir.path().join("ours-0"), &path)?;
        let options = copy.full_scan(1).full_scan(turn != Turn::Ours);
        seconds(|| {
            let log = options.open(&path)?;
            ensure!(log.log_end_offset() == end, "the log was truncated");
            if turn == Turn::Ours {
                let segments = log.load_report().recovered.iter();
                scanned = segments.map(|it| it.file_bytes - it.skipped_bytes).sum();
                ensure!(
                    (backlog..bytes / 2).contains(&scanned),
                    "recovery scanned {scanned} bytes"
                );
            }
            Ok(log)
        })
    })?;
    Ok(outcome.count(("scanned_mib", "MiB scanned"), mib(scanned)))
}
