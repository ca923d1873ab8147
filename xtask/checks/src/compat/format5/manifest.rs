//! The segment manifest of a compacted log, which the workload of format 2 writes.

use std::ops::Range;
use std::path::Path;

use alluvium_segment::files::GAP_LEDGER;
use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use xtask::workspace;

use super::stored_value;
use crate::compat::format3::copy_out;
use crate::compat::store_workload::open;
use crate::compat::tally::ReleaseTally;

pub(super) fn check(work: &Path, tally: &mut ReleaseTally) {
    for (name, has_ledger) in
        [("store-clean", true), ("store-killed", true), ("store-clean", false)]
    {
        let label = if has_ledger { "with" } else { "without" };
        let result = check_lost_segment(work, name, has_ledger);
        tally.check(&format!("{name}, lost segment {label} the manifest"), result);
    }
}

/// Checks that the manifest, and no other file, reveals the loss of a compacted segment.
fn check_lost_segment(work: &Path, name: &str, has_ledger: bool) -> Result<()> {
    let copy = copy_out(work, name)?;
    let partition = copy.join("compacted-0");
    let lost = second_entry(&partition)?;
    let mut files = workspace::entries(&partition)?;
    files.retain(|it| workspace::name(it).starts_with(&format!("{:020}.", lost.start)));
    files.extend((!has_ledger).then(|| partition.join(GAP_LEDGER)));
    files.iter().try_for_each(fs::remove_file)?;

    let log = open(&copy)?.log("compacted")?;
    let (found, expected) = (log.missing_offsets()?, has_ledger.then_some(lost));
    ensure!(found == expected.as_slice(), "offsets {found:?} are missing, expected {expected:?}");
    let error = log.records(..).find_map(Result::err);
    ensure!(error.is_some() == has_ledger, "the error of a read is {error:?}");
    Ok(())
}

/// Returns the offsets of the second segment. The start file would reveal the loss of the first.
fn second_entry(partition: &Path) -> Result<Range<u64>> {
    let manifest = stored_value(&partition.join(GAP_LEDGER), "segments")?;
    let entry = manifest.split(',').nth(1).context("the manifest has no second segment")?;
    let fields: Vec<u64> = entry.split(':').map(str::parse).collect::<Result<_, _>>()?;
    let [base, _, end, _] = fields[..] else { bail!("invalid manifest entry `{entry}`") };
    Ok(base..base + end)
}
