//! Compares `dump --format kafka --deep-iteration` with Kafka's dump tool.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, anyhow};
use xtask::workspace::{entries, name};
use xtask_rig::tally::Tally;

use super::binary::Alluvium;

/// Compares each dump in `dump/` with ours for the file in `clean/`, which must exist.
pub(super) fn check(alluvium: &Alluvium, dir: &Path, tally: &mut Tally) -> Result<()> {
    let clean = dir.join("clean");
    let mut texts: BTreeSet<String> =
        entries(&dir.join("dump"))?.iter().map(|path| name(path)).collect();
    for partition in entries(&clean)?.into_iter().filter(|path| path.is_dir()) {
        for file in entries(&partition)? {
            let text = format!("{}.{}.txt", name(&partition), name(&file));
            if !texts.remove(&text) {
                continue;
            }
            let path = format!("{}/{}", name(&partition), name(&file));
            let theirs = dir.join("dump").join(&text);
            let args = ["dump", "--format", "kafka", "--deep-iteration", &path];
            tally.check(&format!("dump of {path}"), alluvium.compare(&clean, &args, &theirs));
        }
    }
    for text in texts {
        tally.check(&format!("dump/{text}"), Err(anyhow!("has no file in clean/")));
    }
    Ok(())
}
