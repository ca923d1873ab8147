//! Compares `dump --format kafka --deep-iteration` with Kafka's dump tool.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, anyhow};
use fs_err as fs;
use xtask::workspace::{entries, name};
use xtask_rig::tally::{Tally, same_text};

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
            tally.check(&format!("dump of {path}"), compare(alluvium, &clean, &path, &theirs));
        }
    }
    for text in texts {
        tally.check(&format!("dump/{text}"), Err(anyhow!("has no file in clean/")));
    }
    Ok(())
}

fn compare(alluvium: &Alluvium, clean: &Path, path: &str, theirs: &Path) -> Result<()> {
    let theirs = fs::read(theirs)?;
    let ours = alluvium.stdout(clean, &["dump", "--format", "kafka", "--deep-iteration", path])?;
    same_text(&ours, &theirs)
}
