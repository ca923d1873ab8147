//! Compares `dump` with Kafka's dump tool for logs with magic 0 and 1.

use std::path::Path;

use anyhow::Result;
use xtask::workspace::{entries, name};
use xtask_rig::tally::Tally;

use super::binary::Alluvium;

const SUFFIX: &str = ".dump.txt";

/// Compares every `NAME.dump.txt` with what we print for the log in `NAME/`.
pub(super) fn check(alluvium: &Alluvium, dir: &Path, tally: &mut Tally) -> Result<()> {
    for text in entries(dir)? {
        let text_name = name(&text);
        let Some(partition) = text_name.strip_suffix(SUFFIX) else { continue };
        for log in xtask::workspace::segments(&dir.join(partition))? {
            let path = format!("{partition}/{}", name(&log));
            let args = ["dump", "--format", "kafka", "--deep-iteration", "--print-data-log", &path];
            tally.check(&format!("dump of {path}"), alluvium.compare(dir, &args, &text));
        }
    }
    Ok(())
}
