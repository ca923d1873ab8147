//! Writes and checks what format 8 adds: raised offsets of every checkpoint, and the loss evidence
//! of every only copy. Each check fails if the fixture lacks its feature.

mod only_copies;
mod raised;

use std::path::Path;

use anyhow::Result;

use super::tally::ReleaseTally;
use crate::conformance::Alluvium;

pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    raised::check(work, alluvium, tally);
    only_copies::check(work, alluvium, tally);
}

/// Writes the directories and their descriptions into `work`.
pub(super) fn write(work: &Path) -> Result<()> {
    raised::write(work)?;
    only_copies::write(work)
}
