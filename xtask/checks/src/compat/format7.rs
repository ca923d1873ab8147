//! Writes and checks what format 7 adds: floors and altered limits in stored configs, and confirmed
//! timestamps in resume points. Each check fails if the fixture lacks its feature.

mod configs;
mod resume;

use std::path::Path;

use anyhow::Result;

use super::tally::ReleaseTally;
use crate::conformance::Alluvium;

pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    configs::check(work, tally);
    resume::check(work, alluvium, tally);
}

/// Writes the directories and their descriptions into `work`, which has those of format 6.
pub(super) fn write(work: &Path) -> Result<()> {
    configs::write(work)?;
    resume::write(work)
}
