//! Compaction of a log with five records per key. Baseline: copying its files. Both sides fsync.
//!
//! Deleting the old files is not timed, because a log also defers that for its readers.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::{CleanOptions, CleanReport, Cleaner, CleanerConfig, LeaveOld};
use alluvium_record_format::{BatchBuilder, BatchSettings, Codec, Offset, Timestamp};
use alluvium_segment::{
    ActiveSegment, Birth, FileKind, PartitionDir, Segment, SegmentConfig, SegmentFileName,
};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use xtask::workspace;
use xtask_rig::procfs;

use super::Run;
use super::batches::{BATCH_BYTES, codec_of, encode};
use super::corpus::Corpus;
use super::crc_pass::{LOG, corrupt};
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Slice, Target, ensure_rejected};
use super::units::mib;

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[("compact-1GiB", run), ("compact-1GiB-zstd", run)];

const SEGMENT_BYTES: u32 = 128 << 20;

/// The uncompressed size of about five records.
const BYTES_PER_KEY: u64 = 2_800;

/// Returns the log's uncompressed size. Compressed logs are smaller, because they take longer.
pub(super) const fn log_bytes(codec: Codec) -> u64 {
    match codec {
        Codec::None => 1 << 30,
        Codec::Zstd => 128 << 20,
        _ => 64 << 20,
    }
}

fn run(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let codec = codec_of(name);
    let bytes = bench.size(log_bytes(codec));
    let target = if codec == Codec::None { Target(0.35) } else { Target::NONE };
    let dir = LogDir::new("compact")?;
    check_validation(&dir)?;
    let bytes = fill(&dir, "source-0", bytes, codec)?;
    let peak = peak_mib(&dir)?;
    let mut ours = Ours { dir: &dir, cleaner: Cleaner::new(CleanerConfig::new()) };
    let mut baseline = Baseline { dir: &dir };
    let work = (mib(bytes), "MiB/s");
    let outcome = bench.fewer(167).sides(name, work, target, &mut ours, &mut baseline)?;
    Ok(outcome.at_most(("MiB of memory at most", "MiB peak memory"), peak, 128.0 + 16.0 + 1.0))
}

struct Ours<'a> {
    dir: &'a LogDir,
    cleaner: Cleaner,
}

impl Slice for Ours<'_> {
    fn prepare(&mut self) -> Result<()> {
        link(self.dir.path(), "source-0", "ours-0")
    }

    fn run(&mut self) -> Result<u64> {
        let report = clean(self.dir, "ours-0", &mut self.cleaner)?;
        ensure!(!report.is_map_full, "the map is full");
        Ok(report.counts.records_written)
    }
}

struct Baseline<'a> {
    dir: &'a LogDir,
}

impl Slice for Baseline<'_> {
    fn prepare(&mut self) -> Result<()> {
        workspace::empty_dir(&self.dir.path().join("baseline-0"))
    }

    fn run(&mut self) -> Result<u64> {
        let mut bytes = 0;
        for path in workspace::entries(&self.dir.path().join("source-0"))? {
            let target = self.dir.path().join("baseline-0").join(workspace::name(&path));
            bytes += fs::copy(&path, &target).context("cannot copy")?;
            File::open(&target).and_then(|file| file.sync_all()).context("cannot sync")?;
        }
        Ok(bytes)
    }
}

/// Checks that validation is active: a corrupt byte must fail the compaction.
fn check_validation(dir: &LogDir) -> Result<()> {
    fill(dir, "validation-0", 1 << 20, Codec::None)?;
    corrupt(&dir.path().join("validation-0").join(LOG))?;
    let mut cleaner = Cleaner::new(CleanerConfig::new().map_bytes(1 << 20));
    ensure_rejected("the cleaner", &clean(dir, "validation-0", &mut cleaner))
}

/// Returns the peak memory that one compaction adds, including the offset map.
fn peak_mib(dir: &LogDir) -> Result<f64> {
    link(dir.path(), "source-0", "ours-0")?;
    let before = procfs::resident_kib(std::process::id())?;
    fs::write("/proc/self/clear_refs", "5").context("cannot reset peak RSS")?;
    clean(dir, "ours-0", &mut Cleaner::new(CleanerConfig::new()))?;
    Ok((f64::from(procfs::peak_kib("self")?) - before) / 1024.0)
}

/// Compacts every segment except the last.
pub(super) fn clean(dir: &LogDir, partition: &str, cleaner: &mut Cleaner) -> Result<CleanReport> {
    clean_from(dir, partition, cleaner, Offset::new(0))
}

/// Like [`clean`], for a log that is clean below `dirty`.
pub(super) fn clean_from(
    dir: &LogDir,
    partition: &str,
    cleaner: &mut Cleaner,
    dirty: Offset,
) -> Result<CleanReport> {
    let segments = open(&dir.partition(partition)?)?;
    let end = segments.last().context("no segment")?.base_offset();
    let options = CleanOptions::new(dirty, end, Timestamp::new(1_800_000_000_000))
        .compacted(true)
        .segment_bytes(SEGMENT_BYTES)
        .high_watermark(end);
    Ok(cleaner.clean(&segments, &options, &mut LeaveOld)?)
}

fn open(dir: &Arc<PartitionDir>) -> Result<Vec<Arc<Segment>>> {
    let mut bases: Vec<Offset> = workspace::entries(&dir.path())?
        .iter()
        .filter_map(|path| SegmentFileName::parse(&workspace::name(path)))
        .filter(|name| name.kind == FileKind::Log)
        .map(|name| name.offset)
        .collect();
    bases.sort();
    let open = |base| Ok(Segment::open(dir, base, SegmentConfig::new())?);
    bases.into_iter().map(open).collect()
}

/// Clones a partition. The `.log` files are hard-linked, since compaction never modifies them.
pub(super) fn link(dir: &Path, from: &str, to: &str) -> Result<()> {
    let target = dir.join(to);
    workspace::empty_dir(&target)?;
    for path in workspace::entries(&dir.join(from))? {
        let to = target.join(workspace::name(&path));
        if path.extension().is_some_and(|extension| extension == "log") {
            fs::hard_link(&path, &to).context("cannot link a log")?;
        } else {
            fs::copy(&path, &to).context("cannot copy an index")?;
        }
    }
    Ok(())
}

/// Writes sealed segments followed by an empty one, and returns their uncompressed size.
pub(super) fn fill(dir: &LogDir, partition: &str, bytes: u64, codec: Codec) -> Result<u64> {
    workspace::empty_dir(&dir.path().join(partition))?;
    let mut random = Rng::with_seed(5);
    let key = |_| random.u64(..bytes / BYTES_PER_KEY);
    Ok(extend(&dir.partition(partition)?, Offset::new(0), (bytes, codec), key)?.0)
}

/// Like [`fill`], from offset `start` and with the `key` for each offset. Also returns the end.
pub(super) fn extend(
    partition: &Arc<PartitionDir>,
    start: Offset,
    (bytes, codec): (u64, Codec),
    mut key: impl FnMut(u64) -> u64,
) -> Result<(u64, Offset)> {
    let create =
        |base| ActiveSegment::create(partition, base, SegmentConfig::new(), Birth::default());
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    let mut active = create(start)?;
    let mut corpus = Corpus::default();
    let mut pool: Vec<_> = (0..256).map(|_| corpus.batch(BATCH_BYTES)).collect();
    let mut done = 0;
    while done < bytes {
        let next = active.next_offset();
        builder.reset(BatchSettings::new(next).codec(codec));
        pool.rotate_left(1);
        for (offset, event) in (next.get().unsigned_abs()..).zip(&mut pool[0]) {
            event.key = format!("user-{}", key(offset));
        }
        encode(&mut builder, &pool[0])?;
        done += builder.size_bytes() as u64;
        let batch = builder.finish()?;
        if active.segment().size_bytes() as usize + batch.len() > SEGMENT_BYTES as usize {
            std::mem::replace(&mut active, create(next)?).seal()?.flush()?;
        }
        active.append(batch)?;
    }
    let end = active.next_offset();
    active.seal()?.flush()?;
    drop(create(end)?.seal()?);
    Ok((done, end))
}
