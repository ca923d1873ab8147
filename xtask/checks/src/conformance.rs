//! `conformance`: compares our output for a Kafka-written disk with Kafka's own.
//!
//! A fixture holds any of `clean/`, `dump/`, `view/`, `unclean/`, `recovered/` and
//! `view-recovered/`. A legacy fixture holds logs in `NAME/` and their dumps in `NAME.dump.txt`.

mod binary;
mod coordinator;
mod dump;
mod legacy;
mod reader;
mod rebuild;
mod recover;
mod times;
mod verify;
mod view;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

pub(crate) use self::binary::Alluvium;
use crate::golden;
use alluvium_log_manager::node::Node;
use xtask_rig::tally::Tally;

/// Checks the given fixtures, or the committed ones if `dirs` is empty.
pub(crate) fn run(dirs: &[PathBuf]) -> Result<()> {
    let alluvium = Alluvium::build()?;
    let mut tally = Tally::default();
    let own = if dirs.is_empty() { golden::unpacked()? } else { Vec::new() };
    for dir in dirs.iter().chain(&own) {
        let dir = dir.canonicalize().with_context(|| format!("cannot open {}", dir.display()))?;
        check(&alluvium, &dir, &mut tally)?;
    }
    tally.finish()
}

/// Checks one fixture. Fails if it contains nothing to check.
pub(crate) fn check(alluvium: &Alluvium, dir: &Path, tally: &mut Tally) -> Result<()> {
    let has = |name: &str| dir.join(name).is_dir();
    let before = tally.checks();
    if has("clean") {
        if has("dump") {
            dump::check(alluvium, dir, tally)?;
        }
        if has("view") {
            view::check(alluvium, &dir.join("clean"), &dir.join("view"), tally)?;
            times::check(alluvium, &dir.join("clean"), &dir.join("view"), tally)?;
        }
        verify::check(alluvium, &dir.join("clean"), tally);
    }
    for (disk, views) in [("clean", "view"), ("recovered", "view-recovered")] {
        if has(disk) && has(views) {
            reader::check(&dir.join(disk), &dir.join(views), tally)?;
        }
    }
    // Only `clean` has the metadata log. Without it, every topic has the default config.
    let node = Node::options().open_dirs(has("clean").then(|| dir.join("clean")).as_slice())?;
    if has("clean") {
        rebuild::check(&dir.join("clean"), None, &node, tally)?;
    }
    if has("recovered") {
        let unclean = has("unclean").then(|| dir.join("unclean"));
        rebuild::check(&dir.join("recovered"), unclean.as_deref(), &node, tally)?;
    }
    if has("unclean") && has("recovered") {
        recover::check(alluvium, dir, &node, tally)?;
    }
    legacy::check(alluvium, dir, tally)?;
    if tally.checks() == before {
        bail!("{} contains no known fixture", dir.display());
    }
    Ok(())
}
