//! Compares `dump --format jsonl` with a consumer's view, at both isolation levels.

use std::path::Path;

use anyhow::Result;
use fs_err as fs;
use xtask::workspace::{entries, name};
use xtask_rig::tally::{Tally, same_text};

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
            let result = compare(alluvium, disk, partition, isolation, &view);
            tally.check(&format!("{} view of {partition}, {isolation}", name(disk)), result);
        }
    }
    Ok(())
}

fn compare(
    alluvium: &Alluvium,
    disk: &Path,
    partition: &str,
    isolation: &str,
    theirs: &Path,
) -> Result<()> {
    let theirs = fs::read(theirs)?;
    let args = ["dump", "--format", "jsonl", "--isolation", isolation, partition];
    same_text(&alluvium.stdout(disk, &args)?, &theirs)
}
