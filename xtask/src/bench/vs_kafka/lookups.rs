//! Offset and timestamp lookups on identical logs.

use std::time::Instant;

use alluvium_log_manager::{Isolation, Log, OffsetQuery};
use alluvium_record_format::{LeaderEpoch, Offset, Timestamp};
use anyhow::{Context, Result, ensure};

use super::Harness;
use crate::bench::batches::{Batches, FIRST_TIMESTAMP, RECORDS};
use crate::bench::log_dir::LogDir;
use crate::bench::outcome::{Outcome, Target};
use crate::bench::random::Random;
use crate::kafka::copy_tree;

/// Batches in the log (64 MiB).
const BATCHES: usize = 4_096;

/// Batches in the log whose timestamps span one second (1 GiB, one segment).
const RECENT_BATCHES: usize = 62_000;

const TEN_MINUTES_MS: i64 = 600_000;

/// Reads per slice.
const READS: u32 = 50_000;

/// Timestamp lookups per slice.
const TIMES: u32 = 5_000;

/// Maximum bytes per read.
const READ_BYTES: u32 = 4_096;

pub(super) fn by_offset(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    fill(&harness.dir)?;
    let command = format!("read {} {READS}", harness.dir.path().join("kafka-0").display());
    let mut random = Random::new(3);
    harness.compare((name, "k/s", 1e3), Target(5.0), &mut |dir| read(dir, &mut random), &command)
}

/// Looks up times from the last ten minutes in a log written entirely in the last second.
pub(super) fn by_recent_time(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let records = i64::try_from(RECENT_BATCHES * RECORDS)?;
    fill_with(&harness.dir, &Batches::timed(RECENT_BATCHES, RECORDS, records / 1_000)?)?;
    let end = FIRST_TIMESTAMP + 1_000;
    by_time(harness, name, Target(8.0), (end - TEN_MINUTES_MS, end), &|time| {
        (time <= FIRST_TIMESTAMP).then_some(0)
    })
}

/// Looks up the timestamps of random records.
pub(super) fn by_scattered_time(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let records = fill(&harness.dir)?;
    let span = (FIRST_TIMESTAMP, FIRST_TIMESTAMP + i64::try_from(records)?);
    by_time(harness, name, Target::NONE, span, &|time| Some(time - FIRST_TIMESTAMP))
}

fn by_time(
    harness: &mut Harness,
    name: &'static str,
    target: Target,
    (from, to): (i64, i64),
    offset_of: &dyn Fn(i64) -> Option<i64>,
) -> Result<Outcome> {
    let path = harness.dir.path().join("kafka-0");
    let command = format!("times {} {TIMES} {from} {to}", path.display());
    let mut random = Random::new(3);
    let mut ours = |dir: &LogDir| look_up(dir, &mut random, (from, to), offset_of);
    harness.compare((name, "k/s", 1e3), target, &mut ours, &command)
}

/// Writes a log whose records are a millisecond apart, and gives Kafka a copy. Returns how many
/// records there are.
fn fill(dir: &LogDir) -> Result<u64> {
    fill_with(dir, &Batches::build(BATCHES, RECORDS)?)?;
    Ok((BATCHES * RECORDS) as u64)
}

/// Writes these batches as a follower, and gives Kafka a copy.
fn fill_with(dir: &LogDir, batches: &Batches) -> Result<()> {
    let log = dir.log("ours-0", dir.options())?;
    for batch in batches.iter() {
        log.append_as_follower(batch, LeaderEpoch::new(0))?;
    }
    // Seal the segment: closing a Kafka log leaves zero padding in the active index, which breaks
    // its next search.
    log.roll()?;
    log.close()?;
    drop(log);
    dir.wait_for("ours-0")?;
    let copy = dir.path().join("kafka-0");
    crate::workspace::empty_dir(&copy)?;
    copy_tree(&dir.path().join("ours-0"), &copy)
}

fn open(dir: &LogDir) -> Result<Log> {
    Ok(dir.options().open(dir.path().join("ours-0"))?)
}

/// Returns reads per second.
fn read(dir: &LogDir, random: &mut Random) -> Result<f64> {
    let log = open(dir)?;
    let end = log.log_end_offset().get().unsigned_abs();
    let start = Instant::now();
    for _ in 0..READS {
        let offset = Offset::new(i64::try_from(random.below(end))?);
        let found = log.read(offset, READ_BYTES, Isolation::LogEnd, true)?;
        ensure!(!found.is_empty(), "nothing at {offset}");
    }
    Ok(f64::from(READS) / start.elapsed().as_secs_f64())
}

/// Returns lookups per second, checking each result against `offset_of`.
fn look_up(
    dir: &LogDir,
    random: &mut Random,
    (from, to): (i64, i64),
    offset_of: &dyn Fn(i64) -> Option<i64>,
) -> Result<f64> {
    let log = open(dir)?;
    let start = Instant::now();
    for _ in 0..TIMES {
        let time = from + i64::try_from(random.below((to - from).unsigned_abs()))?;
        let query = OffsetQuery::AtOrAfter(Timestamp::new(time));
        let found = log.offset_for(query)?.context("no such time")?.offset.get();
        let is_right = offset_of(time).is_none_or(|offset| offset == found);
        ensure!(is_right, "{time} is not at {found}");
    }
    Ok(f64::from(TIMES) / start.elapsed().as_secs_f64())
}
