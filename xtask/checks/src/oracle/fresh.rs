//! Runs the conformance checks on a disk that Kafka generates with a new seed.

use std::path::{Path, PathBuf};

use anyhow::Result;
use xtask_rig::kafka::Kafka;
use xtask_rig::tally::Tally;

use crate::conformance::{self, Alluvium};
use crate::golden;

/// Generates and checks the disk, and returns its directory.
pub(super) fn check(
    kafka: &Kafka,
    alluvium: &Alluvium,
    seed: u64,
    work: &Path,
    tally: &mut Tally,
) -> Result<PathBuf> {
    println!("oracle: a fresh disk with seed {seed}");
    golden::make_disk(kafka, seed, work)?;
    let disk = work.join("disk");
    conformance::check(alluvium, &disk, tally)?;
    Ok(disk)
}
