//! Compares the committed fixtures with regenerated ones.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace::{self};
use xtask_rig::tally::{Tally, same_bytes};

use super::{SETS, SETTINGS, pack, packed};

/// The deterministic topics: one producer, and no clock, coordinator or cleaner involved.
const STEADY: [&str; 8] = [
    "by-time",
    "codec-gzip",
    "codec-lz4",
    "codec-snappy",
    "codec-zstd",
    "plain",
    "recompressed",
    "trimmed",
];

/// Compares every committed fixture with its counterpart in `work`.
pub(super) fn compare(work: &Path) -> Result<()> {
    let mut tally = Tally::default();
    for set in SETS {
        let stands = workspace::scratch().join("golden-unpacked").join(set);
        pack::unpack(&packed(set), &stands)?;
        let fresh = work.join(set);
        if set == "disk" {
            for topic in STEADY {
                for kind in ["read_uncommitted", "read_committed", "offsets-for-times"] {
                    let file = PathBuf::from(format!("view/{topic}-0.{kind}.jsonl"));
                    tally.check(&file.display().to_string(), same(&stands, &fresh, &file));
                }
            }
            tally.skip("the rest of the disk", "ids, times and background work differ each time");
            continue;
        }
        let files = |root: &Path| -> Result<BTreeSet<PathBuf>> {
            workspace::files_below(root)?
                .iter()
                .map(|it| Ok(it.strip_prefix(root)?.to_owned()))
                .collect()
        };
        for file in files(&stands)?.union(&files(&fresh)?) {
            tally.check(&format!("{set}/{}", file.display()), same(&stands, &fresh, file));
        }
    }
    let stands = fs::read(workspace::root().join(SETTINGS))?;
    let fresh = fs::read(work.join("settings.tsv"))?;
    tally.check(SETTINGS, same_bytes(&stands, &fresh).context("differs from Kafka's results"));
    tally.finish()
}

fn same(stands: &Path, fresh: &Path, file: &Path) -> Result<()> {
    let (stands, fresh) = (fs::read(stands.join(file))?, fs::read(fresh.join(file))?);
    ensure!(!fresh.is_empty() || stands.is_empty(), "the regenerated fixture is empty");
    same_bytes(&stands, &fresh).context("differs from the committed fixture")
}
