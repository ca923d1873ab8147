//! Compares `dump` with Kafka's dump tool for logs with magic 0 and 1.

use std::path::Path;

use anyhow::Result;
use fs_err as fs;
use xtask::workspace::{entries, name};
use xtask_rig::tally::{Tally, same_text};

use super::binary::Alluvium;

const SUFFIX: &str = ".dump.txt";

/// Compares every `NAME.dump.txt` with what we print for the log in `NAME/`.
pub(super) fn check(alluvium: &Alluvium, dir: &Path, tally: &mut Tally) -> Result<()> {
    for text in entries(dir)? {
        let text_name = name(&text);
        let Some(partition) = text_name.strip_suffix(SUFFIX) else { continue };
        for log in xtask::workspace::segments(&dir.join(partition))? {
            let path = format!("{partition}/{}", name(&log));
            tally.check(&format!("dump of {path}"), compare(alluvium, dir, &path, &text));
        }
    }
    Ok(())
}

fn compare(alluvium: &Alluvium, dir: &Path, path: &str, theirs: &Path) -> Result<()> {
    let theirs = fs::read(theirs)?;
    let flags = ["dump", "--format", "kafka", "--deep-iteration", "--print-data-log", path];
    same_text(&alluvium.stdout(dir, &flags)?, &theirs)
}
