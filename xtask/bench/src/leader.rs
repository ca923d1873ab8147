//! Leader and follower appends with full validation. Baseline: `pwrite` to a growing file.

use alluvium_log_manager::{LeaderRequest, Log};
use alluvium_record_format::{BatchMut, LeaderEpoch, Offset, Position, crc32c};
use anyhow::{Context, Result};

use super::Run;
use super::batches::{BATCH_BYTES, Batches, ONE_RECORD};
use super::growing::{FILE_BYTES, GrowingFile};
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Slice, Target, ensure_rejected};

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[
    ("leader-append-16KiB", leader),
    ("follower-append-16KiB", follower),
    ("leader-append-1-record", leader_of_one),
    ("leader-append-watched-twice", watched),
];

/// 16 KiB batches per slice (1 MiB).
const COUNT: usize = 64;

/// Single-record batches per slice.
const COUNT_OF_ONE: usize = 1_000;

const EPOCH: LeaderEpoch = LeaderEpoch::new(0);

fn leader(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let batches = Batches::build(COUNT, BATCH_BYTES)?;
    run(bench, name, &batches, Role::Leader, (batches.mib(), "MiB/s"), Target(0.65))
}

fn follower(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let batches = Batches::build(COUNT, BATCH_BYTES)?;
    run(bench, name, &batches, Role::Follower, (batches.mib(), "MiB/s"), Target(0.8))
}

fn leader_of_one(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let batches = Batches::build(COUNT_OF_ONE, ONE_RECORD)?;
    run(bench, name, &batches, Role::Leader, (batches.count() / 1e6, "M/s"), Target(0.4))
}

/// Estimates the cost of instrumentation without a subscriber by adding a second counter, span and
/// event to each append.
fn watched(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let batches = Batches::build(COUNT_OF_ONE, ONE_RECORD)?;
    let dir = LogDir::new("watched")?;
    let side = |partition| Appends {
        dir: &dir,
        batches: batches.copies(),
        role: Role::Leader,
        partition,
        log: None,
    };
    let mut ours = Instrumented(side("ours-0"));
    let work = (batches.count() / 1e6, "M/s");
    bench.sides(name, work, Target(0.98), &mut ours, &mut side("baseline-0"))
}

/// The append path to measure.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Leader,
    Follower,
}

fn run(
    bench: &Bench,
    name: &'static str,
    batches: &Batches,
    role: Role,
    work: (f64, &'static str),
    target: Target,
) -> Result<Outcome> {
    let dir = LogDir::new("leader")?;
    check_validation(&dir, batches, role)?;
    let partition = "ours-0";
    let mut ours = Appends { dir: &dir, batches: batches.copies(), role, partition, log: None };
    let mut baseline = GrowingFile::new(dir.path().join("baseline"), batches);
    bench.sides(name, work, target, &mut ours, &mut baseline)
}

/// Checks that validation is active. Both roles must reject a flipped bit, and the leader must also
/// reject an invalid record with a valid CRC.
pub(super) fn check_validation(dir: &LogDir, batches: &Batches, role: Role) -> Result<()> {
    let log = dir.log("validation-0", dir.options())?;
    let first = batches.iter().next().context("no batches")?;
    role.append(&log, &mut first.to_vec())?;
    let mut flipped = first.to_vec();
    let middle = 61 + (flipped.len() - 61) / 2;
    flipped[middle] ^= 1;
    ensure_rejected("the append", &role.append(&log, &mut flipped))?;
    if matches!(role, Role::Leader) {
        let mut wrong = first.to_vec();
        wrong[61] ^= 2; // the first record's length, or the codec's magic
        let crc = crc32c(&wrong[21..]).to_be_bytes();
        wrong[17..21].copy_from_slice(&crc);
        ensure_rejected("the leader", &role.append(&log, &mut wrong))?;
    }
    Ok(())
}

impl Role {
    fn append(self, log: &Log, batch: &mut [u8]) -> Result<()> {
        match self {
            Self::Leader => log.append_as_leader(batch, LeaderRequest::new(EPOCH))?,
            Self::Follower => log.append_as_follower(batch, EPOCH)?,
        };
        Ok(())
    }
}

struct Appends<'a> {
    dir: &'a LogDir,
    batches: Vec<Vec<u8>>,
    role: Role,
    partition: &'static str,
    log: Option<Log>,
}

impl Slice for Appends<'_> {
    /// Sets the incoming base offsets and replaces a full log. Not timed.
    fn prepare(&mut self) -> Result<()> {
        if self.log.as_ref().is_none_or(|log| log.size_bytes() >= FILE_BYTES as u64) {
            // Drop the old log first: a partition can only be open once.
            self.log = None;
            self.log = Some(self.dir.log(self.partition, self.dir.options())?);
        }
        let mut next = match (&self.log, self.role) {
            (Some(log), Role::Follower) => log.log_end_offset(),
            _ => Offset::new(0),
        };
        for bytes in &mut self.batches {
            let mut batch = BatchMut::parse(bytes, Position::new(0))?;
            batch.set_base_offset(next);
            if matches!(self.role, Role::Follower) {
                next = batch.header().next_offset();
            }
        }
        Ok(())
    }

    fn run(&mut self) -> Result<u64> {
        let log = self.log.as_ref().context("slice not prepared")?;
        for batch in &mut self.batches {
            self.role.append(log, batch)?;
        }
        Ok(log.log_end_offset().get().unsigned_abs())
    }
}

/// Appends with doubled instrumentation.
struct Instrumented<'a>(Appends<'a>);

impl Slice for Instrumented<'_> {
    fn prepare(&mut self) -> Result<()> {
        self.0.prepare()
    }

    fn run(&mut self) -> Result<u64> {
        let Appends { batches, role, log, .. } = &mut self.0;
        let log = log.as_ref().context("slice not prepared")?;
        for batch in batches {
            let _span = tracing::debug_span!("append", log = log.name()).entered();
            role.append(log, batch)?;
            metrics::counter!("bench_bytes_total").increment(batch.len() as u64);
            tracing::debug!(log = log.name(), bytes = batch.len(), "appended");
        }
        Ok(log.log_end_offset().get().unsigned_abs())
    }
}
