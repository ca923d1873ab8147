//! Segment appends of 16 KiB batches, including indexing. Baseline: `pwrite` to a growing file.

use alluvium_record_format::{BatchMut, Offset, Position};
use alluvium_segment::{ActiveSegment, SegmentConfig};
use anyhow::{Context, Result};

use super::Run;
use super::batches::{BATCH_BYTES, Batches};
use super::growing::{FILE_BYTES, GrowingFile};
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Slice, Target, ensure_rejected};

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] =
    &[("segment-append-16KiB", run::<false>), ("segment-append-verified-16KiB", run::<true>)];

/// Batches per slice (1 MiB).
const COUNT: usize = 64;

/// The baseline appends each buffer with one `pwrite`.
fn run<const VERIFIES: bool>(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let batches = Batches::build(COUNT, BATCH_BYTES)?;
    let dir = LogDir::new("append")?;
    check_validation(&dir, &batches)?;
    let mut ours = Ours::<VERIFIES> { dir: &dir, batches: batches.copies(), active: None, next: 0 };
    let mut baseline = GrowingFile::new(dir.path().join("baseline"), &batches);
    bench.sides(name, (batches.mib(), "MiB/s"), Target(0.93), &mut ours, &mut baseline)
}

/// Checks that validation is active: a duplicate offset must be rejected.
fn check_validation(dir: &LogDir, batches: &Batches) -> Result<()> {
    let mut active = dir.segment("validation-0", SegmentConfig::new())?;
    let first = batches.iter().next().context("no batches")?;
    active.append(first)?;
    ensure_rejected("append", &active.append(first).map_err(anyhow::Error::from))
}

struct Ours<'a, const VERIFIES: bool> {
    dir: &'a LogDir,
    batches: Vec<Vec<u8>>,
    active: Option<ActiveSegment>,
    next: i64,
}

impl<const VERIFIES: bool> Slice for Ours<'_, VERIFIES> {
    /// Assigns the next offsets and replaces a full segment. Not timed.
    fn prepare(&mut self) -> Result<()> {
        let full = |active: &ActiveSegment| active.segment().size_bytes() as usize >= FILE_BYTES;
        if self.active.as_ref().is_none_or(full) {
            // Drop the old segment first: a partition can only be open once.
            self.active = None;
            self.active = Some(self.dir.segment("ours-0", SegmentConfig::new())?);
            self.next = 0;
        }
        for batch in &mut self.batches {
            let mut batch = BatchMut::parse(batch, Position::new(0))?;
            batch.set_base_offset(Offset::new(self.next));
            self.next = batch.header().next_offset().get();
        }
        Ok(())
    }

    fn run(&mut self) -> Result<u64> {
        let active = self.active.as_mut().context("slice not prepared")?;
        for batch in &self.batches {
            // A log skips the CRC, which its validation has verified.
            if VERIFIES { active.append(batch) } else { active.append_trusting_crc(batch) }?;
        }
        Ok(active.next_offset().get().unsigned_abs())
    }
}
