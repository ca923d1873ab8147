//! Offset and timestamp lookups of existing records, in the same random order on both sides.
//!
//! A pass looks up one record of every batch. Each turn opens the log and times the last of
//! `PASSES` passes, so one pass measures first lookups and two measure repeated lookups.

use std::fs::File;
use std::os::unix::fs::FileExt;

use alluvium_log_manager::{Copies, Isolation, Log, OffsetQuery, SimpleRecord};
use alluvium_record_format::{BatchHeader, Offset, Position, Timestamp};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;

use super::Harness;
use crate::batches::{BATCH_BYTES, Batches};
use crate::compact::link;
use crate::contest::{Contest, Turn};
use crate::corpus::FIRST_TIMESTAMP;
use crate::crc_pass::LOG;
use crate::log_dir::append_all;
use crate::outcome::Outcome;
use crate::units::seconds;

/// Batches in the log (64 MiB).
const BATCHES: usize = 4_096;

/// One kind of lookup.
struct Lookup {
    command: &'static str,
    ours: fn(&Log, i64) -> Result<()>,
    /// The size of the limit's single `pread`.
    read_bytes: usize,
    target: f64,
}

pub(super) fn by_offset<const PASSES: usize>(
    harness: &mut Harness,
    name: &'static str,
) -> Result<Outcome> {
    let ours = |log: &Log, offset| {
        let found = log.read(Offset::new(offset), 4_096, Isolation::LogEnd, true)?;
        ensure!(!found.is_empty(), "nothing at {offset}");
        Ok(())
    };
    let target = if PASSES == 1 { 0.0 } else { 5.0 };
    run(
        harness,
        name,
        PASSES,
        &Lookup { command: "read", ours, read_bytes: BatchHeader::LEN, target },
    )
}

pub(super) fn by_time<const PASSES: usize>(
    harness: &mut Harness,
    name: &'static str,
) -> Result<Outcome> {
    let ours = |log: &Log, offset| {
        let query = OffsetQuery::AtOrAfter(Timestamp::new(FIRST_TIMESTAMP + offset));
        let found = log.offset_for(query)?.context("no such time")?.offset.get();
        ensure!(found == offset, "found offset {found} instead of {offset}");
        Ok(())
    };
    // On average, the record is in the middle of its batch.
    run(
        harness,
        name,
        PASSES,
        &Lookup { command: "times", ours, read_bytes: BATCH_BYTES / 2, target: 4.0 },
    )
}

/// Looks up live events that have 200 MiB of old ones before them, and one live event before those.
pub(super) fn past_backfill(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    const LIVE_MS: i64 = FIRST_TIMESTAMP + 86_400_000;
    const QUERIES: u32 = 20;
    let log = harness.dir.log("ours-0", harness.dir.options().copies(Copies::Sole))?;
    let live = |ms: i64| SimpleRecord::new().timestamp(ms.into()).value(&[0; BATCH_BYTES]);
    log.append_records(&[live(LIVE_MS)])?;
    append_all(&log, &mut Batches::build(harness.bench.size(12_800), BATCH_BYTES)?.copies())?;
    // A time that has its own index entry would need no scan.
    let (offset, time) = (log.log_end_offset(), LIVE_MS + 500);
    (LIVE_MS + 1_000..LIVE_MS + 1_004)
        .try_for_each(|ms| log.append_records(&[live(ms)]).map(drop))?;
    log.roll()?;
    log.close()?;
    let path = log.dir().path();
    drop(log);
    link(harness.dir.path(), "ours-0", "kafka-0")?;
    let query = [offset.get(), time].map(i64::to_be_bytes).concat();
    harness.set_input(&query.repeat(QUERIES as usize))?;
    harness.kafka("times", 3)?;
    let contest = Contest::rate(&harness.bench, name, QUERIES.into(), "/s");
    contest.target(100.0).rounds(1, 7).run(|turn| {
        if turn == Turn::Baseline {
            return harness.kafka("times", 1);
        }
        harness.dir.wait_for("ours-0")?;
        let log = harness.dir.options().open(&path)?;
        seconds(|| {
            (0..QUERIES).try_for_each(|_| {
                let found = log.offset_for(OffsetQuery::AtOrAfter(time.into()))?;
                ensure!(found.map(|it| it.offset) == Some(offset), "found {found:?}");
                Ok(())
            })
        })
    })
}

fn run(
    harness: &mut Harness,
    name: &'static str,
    passes: usize,
    lookup: &Lookup,
) -> Result<Outcome> {
    let batches = Batches::build(harness.bench.size(BATCHES), BATCH_BYTES)?;
    let path = harness.dir.closed_log("ours-0", &batches, 1)?;
    link(harness.dir.path(), "ours-0", "kafka-0")?;
    let queries = queries(&batches)?;
    let input = queries.iter().flat_map(|&(offset, _)| [offset, FIRST_TIMESTAMP + offset]);
    harness.set_input(&input.flat_map(i64::to_be_bytes).collect::<Vec<_>>())?;
    // Warm up the JIT compiler.
    harness.kafka(lookup.command, 20)?;
    let (file, mut buffer) = (File::open(path.join(LOG))?, vec![0; lookup.read_bytes]);
    let contest = Contest::rate(&harness.bench, name, batches.count() / 1e3, "k/s");
    contest.target(lookup.target).rounds(3, 9).with_limit().run(|turn| match turn {
        Turn::Ours => {
            harness.dir.wait_for("ours-0")?;
            let log = harness.dir.options().open(&path)?;
            let pass = || queries.iter().try_for_each(|&(offset, _)| (lookup.ours)(&log, offset));
            (1..passes).try_for_each(|_| pass())?;
            seconds(pass)
        }
        Turn::Baseline => harness.kafka(lookup.command, passes),
        Turn::Limit => seconds(|| {
            Ok(queries.iter().try_for_each(|&(_, at)| file.read_exact_at(&mut buffer, at))?)
        }),
    })
}

/// Returns a random offset and the file position of each batch, shuffled.
fn queries(batches: &Batches) -> Result<Vec<(i64, u64)>> {
    let (mut random, mut queries, mut position) = (Rng::with_seed(3), Vec::new(), 0);
    for batch in batches.iter() {
        let header = BatchHeader::parse(batch, Position::new(0))?;
        let delta = i64::from(random.i32(0..header.record_count()));
        queries.push((header.base_offset().get() + delta, position));
        position += header.size_bytes();
    }
    random.shuffle(&mut queries);
    Ok(queries)
}
