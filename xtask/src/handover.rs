//! `handover`: hands one directory between the crates, and checks it against models and the last
//! release.

use std::path::PathBuf;

use anyhow::Result;
use xtask::release::{self, RELEASES};
use xtask::{flags, workspace};

const UPGRADES: &str = "xtask-upgrades";

pub(crate) fn run(flags: &flags::Handover) -> Result<()> {
    let seed = flags.seed.unwrap_or(1).to_string();
    let count = flags.count.unwrap_or(600).to_string();

    let subject = workspace::build_executable(UPGRADES)?;
    let mut compare = workspace::command(&subject);
    workspace::run(compare.args(["check", &seed, &count]).args([subject, build_baseline()?]))?;

    let mut models = workspace::cargo();
    models.env("MODEL_SEED", &seed).env("HANDOVER_HISTORIES", &count);
    workspace::run(models.args(["test", "--quiet", "--test=it", "--", "prop_handover::"]))?;
    println!("handover: {count} histories from seed {seed} pass");
    Ok(())
}

/// Builds the last release's own `xtask-upgrades`, so that the current one needs no old API.
fn build_baseline() -> Result<PathBuf> {
    let [.., last] = &RELEASES;
    let home = workspace::root().join(workspace::scratch()).join("handover");
    let tree = home.join(last.commit);
    release::check_out(last.commit, &home, &tree)?;
    let mut cargo = workspace::cargo_in_copy(&tree);
    workspace::run(cargo.args(["build", "--quiet", "--package", UPGRADES]))?;
    Ok(tree.join("target/debug").join(UPGRADES))
}
