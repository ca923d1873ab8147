//! Writes and checks what format 5 adds: resume points, segment manifests, stored manager defaults
//! and a backup's unproven records. Each check fails if the fixture lacks its feature.

pub(super) mod configs;
mod manifest;
mod resume;
mod unproven;

use std::path::Path;

use anyhow::{Context, Result};

use super::read;
use super::tally::ReleaseTally;
use crate::conformance::Alluvium;

/// Runs the checks. Call this before those of the earlier formats, which change their stores.
pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    resume::check(work, alluvium, tally);
    manifest::check(work, tally);
    configs::check(work, tally);
    unproven::check(work, alluvium, tally);
}

/// Writes the directories and their descriptions into `work`, which has those of format 4.
pub(super) fn write(work: &Path, alluvium: &Alluvium) -> Result<()> {
    resume::write(work)?;
    configs::write(work)?;
    unproven::write(work, alluvium)
}

/// Returns a value of a `key=value` file, without using the product's parser.
pub(super) fn stored_value(file: &Path, key: &str) -> Result<String> {
    let text = read(file)?;
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    value.map(str::to_owned).with_context(|| format!("{} has no `{key}`", file.display()))
}
