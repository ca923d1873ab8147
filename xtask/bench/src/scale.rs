//! Cost at ten times the segments, partitions or producers. Baseline: the same work at the usual
//! number. Costs are per item, so a ratio of 1 means linear scaling.

#[cfg(target_os = "linux")]
pub(super) mod written_logs;

use std::thread;
use std::time::Duration;

use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::{Copies, Durability, LogManager};
use alluvium_record_format::{
    BatchBuilder, BatchMut, BatchSettings, Offset, Position, ProducerEpoch, ProducerId, Sequence,
};
use alluvium_segment::{ActiveSegment, Birth, SegmentConfig};
use anyhow::{Result, ensure};
use xtask::workspace;

use super::Run;
use super::batches::{ONE_RECORD, encode};
use super::contest::{Contest, Turn};
use super::corpus::Corpus;
use super::log_dir::{LogDir, append_all};
use super::pair::{Bench, Outcome};
use super::units::{float, mib, seconds};
use crate::allocations;
use crate::many_partitions::config;
use crate::many_partitions::disk::{self, Layout};

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[
    ("scale-producers", producers),
    ("scale-segments", segments),
    ("scale-recovery-memory", recovery_memory),
    ("scale-partitions", partitions),
    #[cfg(target_os = "linux")]
    ("scale-written-logs", written_logs::run),
];

/// Appends single-record batches from 10,000 idempotent producers, and from 1,000.
fn producers(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let (dir, usual) = (LogDir::new(name)?, bench.size(1_000));
    let count = 30 * usual;
    let (mut many, mut few) = (produced(count, 10 * usual)?, produced(count, usual)?);
    Contest::cost(bench, name, "us").rounds(1, 5).run(|turn| {
        let log = dir.log("ours-0", dir.options())?;
        let batches = if turn == Turn::Ours { &mut many } else { &mut few };
        Ok(seconds(|| append_all(&log, batches))? * 1e6 / float(count))
    })
}

/// Opens a log of 1,000 segments after a clean shutdown, and one of 100.
fn segments(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let (dir, usual) = (LogDir::new(name)?, bench.size(100));
    for count in [usual, 10 * usual] {
        let partition = write_segments(&dir, produced(count, 1)?, count)?;
        dir.options().open(dir.path().join(partition))?.close()?;
    }
    Contest::cost(bench, name, "us").run(|turn| {
        let count = if turn == Turn::Ours { 10 * usual } else { usual };
        let partition = format!("segments-{count}");
        dir.wait_for(&partition)?;
        Ok(seconds(|| Ok(dir.options().open(dir.path().join(partition))?))? * 1e6 / float(count))
    })
}

/// Compares the total peak heap of recovering 10,000 producers from 1,000 segments and from 100.
fn recovery_memory(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let (dir, usual) = (LogDir::new(name)?, bench.size(100));
    let recover = |count| {
        let partition = write_segments(&dir, produced(500 * usual, 100 * usual)?, count)?;
        let (options, path) =
            (dir.options().state(LogState::default()), dir.path().join(&partition));
        let before = allocations::live_bytes();
        let recovery = thread::spawn(|| seconds(|| Ok(options.open(path)?)));
        let mut peak = before;
        while !recovery.is_finished() {
            peak = peak.max(allocations::live_bytes());
            thread::sleep(Duration::from_micros(200));
        }
        let seconds = recovery.join().expect("recovery panicked")?;
        dir.wait_for(&partition)?;
        anyhow::Ok((mib(peak - before), seconds * 1e3))
    };
    let (few, many) = (recover(usual)?, recover(10 * usual)?);
    Ok(Outcome::costs(name, "MiB", many.0, few.0)
        .count(("ms", "ms"), many.1)
        .count(("twin_ms", "ms baseline"), few.1))
}

/// Starts a log manager with 3,000 partitions after a clean shutdown, and one with 300.
fn partitions(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let (dir, usual) = (LogDir::new(name)?, bench.size(300));
    let path = |partitions: u32| dir.path().join(partitions.to_string());
    for partitions in [usual, 10 * usual] {
        workspace::empty_dir(&path(partitions))?;
        disk::make(&path(partitions), Layout { partitions, segments: 1 })?;
    }
    let mut heap = 0.0;
    let outcome = Contest::cost(bench, name, "us").rounds(1, 3).run(|turn| {
        let count = if turn == Turn::Ours { 10 * usual } else { usual };
        let options = LogManager::options(config(&path(count))?)
            .copies(Copies::Replicated)
            .durability(Durability::PageCache);
        let (before, start) = (allocations::live_bytes(), std::time::Instant::now());
        let (manager, _) = options.start()?;
        let elapsed = start.elapsed();
        if turn == Turn::Ours {
            heap = float(allocations::live_bytes().saturating_sub(before)) / f64::from(count);
        }
        ensure!(manager.partitions().len() == count as usize, "partitions are missing");
        manager.stop(None)?;
        Ok(elapsed.as_secs_f64() * 1e6 / f64::from(count))
    })?;
    Ok(outcome.count(("heap_bytes", "heap bytes per idle partition"), heap))
}

/// Returns single-record batches from producers that take turns.
fn produced(count: usize, producers: usize) -> Result<Vec<Vec<u8>>> {
    let mut corpus = Corpus::default();
    let batch = |number: usize| {
        let id = ProducerId::new((number % producers).try_into()?);
        let sequence = Some(Sequence::new((number / producers).try_into()?));
        let settings = BatchSettings::new(Offset::new(0));
        let mut builder = BatchBuilder::new(settings.producer(id, ProducerEpoch::new(0), sequence));
        encode(&mut builder, &corpus.batch(ONE_RECORD))?;
        Ok(builder.finish()?.to_vec())
    };
    (0..count).map(batch).collect()
}

/// Spreads batches over `count` segments without producer snapshots, and returns the partition.
fn write_segments(dir: &LogDir, mut batches: Vec<Vec<u8>>, count: usize) -> Result<String> {
    let name = format!("segments-{count}");
    workspace::empty_dir(&dir.path().join(&name))?;
    let (partition, mut next, each) =
        (dir.partition(&name)?, Offset::new(0), batches.len() / count);
    for batches in batches.chunks_mut(each) {
        let mut active =
            ActiveSegment::create(&partition, next, SegmentConfig::new(), Birth::default())?;
        for batch in batches {
            BatchMut::parse(batch, Position::new(0))?.set_base_offset(next);
            active.append(batch)?;
            next = active.next_offset();
        }
        active.seal()?;
    }
    Ok(name)
}
