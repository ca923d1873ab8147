//! Compares `dump --format jsonl` with a consumer's view, at both isolation levels.

use std::path::Path;

use anyhow::Result;
use xtask::workspace::{entries, name};
use xtask_rig::tally::Tally;

use super::binary::Alluvium;

/// Compares every view of `views` with the partition of that name in `disk`.
pub(super) fn check(
    alluvium: &Alluvium,
    disk: &Path,
    views: &Path,
    tally: &mut Tally,
) -> Result<()> {
    for view in entries(views)? {
        for isolation in ["read_uncommitted", "read_committed"] {
            let file = name(&view);
            let Some(partition) = file.strip_suffix(&format!(".{isolation}.jsonl")) else {
                continue;
            };
            let args = ["dump", "--format", "jsonl", "--isolation", isolation, partition];
            let result = alluvium.compare(disk, &args, &view);
            tally.check(&format!("{} view of {partition}, {isolation}", name(disk)), result);
        }
    }
    Ok(())
}
