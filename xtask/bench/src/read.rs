//! Resolving an offset to a log slice. Baseline: one `pread` of a batch header.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use alluvium_log_manager::{Isolation, LeaderRequest, Log, LogConfig};
use alluvium_record_format::{BatchHeader, LeaderEpoch, Offset};
use alluvium_segment::Io;
use anyhow::{Context, Result, ensure};
use fastrand::Rng;

use super::Run;
use super::batches::{BATCH_BYTES, Batches, ONE_RECORD};
use super::io_count::IoCount;
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Target};
use super::units::float;
use super::workers::Workers;

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[
    ("read-offset-to-slice", one_thread),
    ("read-offset-small-batches", small_batches),
    ("read-2-threads-scaling", two_threads),
];

/// Log size: four segments, with one index entry per 16 KiB batch.
const LOG_BYTES: u64 = 256 << 20;

const SEGMENT_BYTES: u32 = 64 << 20;

/// Reads per slice.
const COUNT: usize = 1_000;

/// Reads per thread per slice in the two-thread benchmark.
const COUNT_OF_TWO: usize = 4_000;

/// Alluvium reads that take as long as one baseline read. Slices must be equally long on both
/// sides, so that thread wakeup and cache warmup weigh the same.
const OURS_TO_ONE: usize = 6;

fn one_thread(bench: &Bench, name: &'static str) -> Result<Outcome> {
    run(bench, name, LOG_BYTES, BATCH_BYTES, Target(1.0 / 1.6))
}

/// Uses single-record batches, about seven per index entry. Has no speed target.
fn small_batches(bench: &Bench, name: &'static str) -> Result<Outcome> {
    run(bench, name, LOG_BYTES / 4, ONE_RECORD, Target::NONE)
}

fn run(
    bench: &Bench,
    name: &'static str,
    log_bytes: u64,
    batch_bytes: usize,
    target: Target,
) -> Result<Outcome> {
    let filled = Filled::make(Io::new(), bench.size(log_bytes), batch_bytes)?;
    let (ours, baseline) = (filled.reader(COUNT, 3), filled.baseline_reader(COUNT, 5));
    let outcome = bench.pair(name, (float(COUNT) / 1e6, "M/s"), target, ours, baseline)?;
    Ok(outcome.at_most(("preads a read", "preads per read"), preads(batch_bytes)?, 1.0))
}

fn two_threads(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let filled = Filled::make(Io::new(), bench.size(LOG_BYTES), BATCH_BYTES)?;
    let count = OURS_TO_ONE * COUNT_OF_TWO;
    let mut ours = Workers::start_pinned(vec![filled.reader(2 * count, 3)])?;
    let ours_two = [7, 9].map(|seed| filled.reader(count, seed));
    let mut ours_two = Workers::start_pinned(ours_two.into_iter().collect())?;
    let mut bare = Workers::start_pinned(vec![filled.baseline_reader(2 * COUNT_OF_TWO, 3)])?;
    let bare_two = [7, 9].map(|seed| filled.baseline_reader(COUNT_OF_TWO, seed));
    let mut bare_two = Workers::start_pinned(bare_two.into_iter().collect())?;
    bench.fewer(8).scaling(
        name,
        ([2 * count, 2 * COUNT_OF_TWO].map(|reads| float(reads) / 1e6), "M/s"),
        Target(0.9),
        [&mut ours, &mut ours_two],
        [&mut bare, &mut bare_two],
    )
}

/// Returns the mean number of `pread` calls per read.
fn preads(batch_bytes: usize) -> Result<f64> {
    let (count, io) = IoCount::watched();
    let filled = Filled::make(io, LOG_BYTES / 8, batch_bytes)?;
    let mut read = filled.reader(COUNT, 11);
    read()?; // maps the indexes
    let before = count.reads();
    read()?;
    Ok(float(count.reads() - before) / float(COUNT))
}

/// A populated log, with its batch positions for the baseline.
struct Filled {
    log: Log,
    batches: Arc<Vec<(Arc<File>, u64)>>,
    _dir: LogDir,
}

impl Filled {
    fn make(io: Io, bytes: u64, batch_bytes: usize) -> Result<Self> {
        let dir = LogDir::with_io(&format!("read-{bytes}-{batch_bytes}"), io)?;
        let config = LogConfig::builder().segment_bytes(SEGMENT_BYTES).build()?;
        let log = dir.log("ours-0", dir.options().config(config))?;
        let mut batches = Batches::build(1_024, batch_bytes)?.copies();
        let mut places = Vec::new();
        while log.size_bytes() < bytes {
            for batch in &mut batches {
                batch[..8].fill(0);
                let request = LeaderRequest::new(LeaderEpoch::new(0));
                let appended = log.append_as_leader(batch, request)?;
                places.push(appended.first_offset.context("the append returned no offset")?);
            }
        }
        let batches = places.into_iter().map(|first| place(&log, first)).collect::<Result<_>>()?;
        Ok(Self { log, batches: Arc::new(batches), _dir: dir })
    }

    fn reader(&self, count: usize, seed: u64) -> impl FnMut() -> Result<u64> + Send + use<> {
        reader(self.log.clone(), count, seed)
    }

    /// Returns a reader that issues one `pread` per random batch header.
    fn baseline_reader(
        &self,
        count: usize,
        seed: u64,
    ) -> impl FnMut() -> Result<u64> + Send + use<> {
        let (batches, mut random) = (Arc::clone(&self.batches), Rng::with_seed(seed));
        move || {
            let mut sum = 0;
            let mut header = [0; BatchHeader::LEN];
            for _ in 0..count {
                let (file, at) = &batches[usize::try_from(random.u64(..batches.len() as u64))?];
                file.read_exact_at(&mut header, *at).context("cannot read")?;
                sum += u64::from(header[7]);
            }
            Ok(sum)
        }
    }
}

/// Returns a slice that resolves `count` random offsets.
pub(super) fn reader(log: Log, count: usize, seed: u64) -> impl FnMut() -> Result<u64> + Send {
    let mut random = Rng::with_seed(seed);
    let end = log.log_end_offset().get().unsigned_abs();
    move || {
        let mut sum = 0;
        for _ in 0..count {
            let offset = Offset::new(i64::try_from(random.u64(..end))?);
            let found = log.read(offset, 1 << 20, Isolation::LogEnd, true)?;
            let slice = found.slice.context("the read returned no data")?;
            ensure!(slice.base_offset() <= offset, "{offset} is before the returned slice");
            sum += u64::from(slice.position().get());
        }
        Ok(sum)
    }
}

fn place(log: &Log, first: Offset) -> Result<(Arc<File>, u64)> {
    let found = log.read(first, 1, Isolation::LogEnd, true)?;
    let slice = found.slice.context("the read returned no data")?;
    Ok((Arc::clone(slice.file()), slice.position().get().into()))
}
