//! Generates logs with magic 0 and 1 using Kafka's record classes.

use std::path::Path;

use anyhow::Result;
use fs_err as fs;
use xtask::workspace::{self, entries, name};
use xtask_rig::kafka::{DumpTool, Kafka};

/// Writes `NAME/` and `NAME.dump.txt` under `dir` for each magic value.
pub(crate) fn make(kafka: &Kafka, dir: &Path) -> Result<()> {
    workspace::empty_dir(dir)?;
    workspace::run(kafka.java("harness.LegacyLogs").arg(dir))?;
    let mut tool = DumpTool::start(kafka, dir)?;
    for partition in entries(dir)? {
        let partition = name(&partition);
        let log = format!("{partition}/00000000000000000000.log");
        let printed = tool.run(&["--deep-iteration", "--print-data-log"], &log)?;
        let text = dir.join(format!("{partition}.dump.txt"));
        fs::write(&text, printed.stdout)?;
    }
    Ok(())
}
