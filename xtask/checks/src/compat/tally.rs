//! Names the format in each failure, because the releases are checked concurrently.

use anyhow::Result;
use xtask_rig::tally::Tally;

/// The check counts of one release.
pub(super) struct ReleaseTally {
    pub(super) format: u8,
    pub(super) counts: Tally,
}

impl ReleaseTally {
    pub(super) fn check(&mut self, name: &str, result: Result<()>) {
        self.counts.check(&format!("format {}, {name}", self.format), result);
    }
}
