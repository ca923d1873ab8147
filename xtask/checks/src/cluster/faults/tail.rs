//! Removes unflushed bytes from a killed broker's log, as a power failure would.

use std::fs::{self, File};
use std::path::Path;

use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::node::{LogDir, PartitionPath};
use alluvium_record_format::{Batch, Position};
use alluvium_segment::Io;
use anyhow::{Context, Result};
use fastrand::Rng;
use xtask::workspace;

/// Truncates the active segment at a random byte past the checkpointed recovery point. Returns the
/// number of bytes lost.
pub(super) fn lose(dir: &Path, rng: &mut Rng) -> Result<usize> {
    let (io, partition) = (Io::new(), PartitionPath::resolve(dir)?);
    let checkpoints = LogDir::new(partition.log_dir()).checkpoints(&io)?;
    let recovery_point = LogState::read(&io, &partition, &checkpoints)?.recovery_point;
    let segment = workspace::segments(dir)?.pop().context("the partition has no segment")?;
    let bytes = fs::read(&segment)?;
    let mut flushed = 0;
    while let Ok(batch) = Batch::parse(&bytes[flushed..], Position::new(0))
        && batch.header().base_offset() < recovery_point
    {
        flushed += batch.bytes().len();
    }
    let kept = flushed + rng.usize(..(bytes.len() - flushed).max(1));
    File::options().write(true).open(&segment)?.set_len(kept.try_into()?)?;
    Ok(bytes.len() - kept)
}
