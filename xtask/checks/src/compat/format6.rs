//! Writes and checks what format 6 adds: overrides and defaults in stored configs,
//! `tombstones.from` and a cluster member's metadata log. Each check fails if the fixture lacks its
//! feature.

pub(super) mod configs;
mod member;
mod tombstones;

use std::path::Path;

use anyhow::{Result, ensure};
use fs_err as fs;

use super::read;
use super::tally::ReleaseTally;
use crate::conformance::Alluvium;

pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    configs::check(work, tally);
    tombstones::check(work, tally);
    member::check(work, alluvium, tally);
}

/// Writes the directories and their descriptions into `work`, which has those of format 5.
pub(super) fn write(work: &Path, broker: &Path) -> Result<()> {
    configs::write(work)?;
    tombstones::write(work)?;
    member::write(work, broker)
}

/// Replaces or removes an existing value in a `key=value` file.
pub(super) fn edit(file: &Path, key: &str, value: Option<&str>) -> Result<()> {
    let (old, prefix) = (read(file)?, format!("{key}="));
    let line = value.map(|it| format!("{prefix}{it}\n")).unwrap_or_default();
    let lines = old.split_inclusive('\n');
    let new: String = lines.map(|it| if it.starts_with(&prefix) { &line } else { it }).collect();
    ensure!(new != old, "{} has no `{key}` to change", file.display());
    Ok(fs::write(file, new)?)
}
