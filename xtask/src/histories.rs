//! `histories`: checks concurrent calls on a store against its consistency contract.

use std::path::PathBuf;

use anyhow::Result;
use xtask::{flags, workspace};

const PACKAGE: &str = "xtask-histories";

/// The workspace that uses `porcupine-rs`.
pub(crate) const LINEARIZER: &str = "xtask/histories/linearizer";

/// Builds and runs the checker.
pub(crate) fn run(flags: &flags::Histories) -> Result<()> {
    let count = flags.count.unwrap_or(10_000);
    // Only a long search repays an optimized build.
    let program =
        if count > 1000 { build_optimized() } else { workspace::build_executable(PACKAGE) };
    let numbers = [flags.seed.unwrap_or(1), count].map(|it| it.to_string());
    workspace::run(workspace::command(program?).arg("check").args(numbers).arg(build_linearizer()?))
}

pub(crate) fn build_linearizer() -> Result<PathBuf> {
    let (mut cargo, target) = (workspace::cargo(), home().join("check"));
    cargo.current_dir(workspace::root().join(LINEARIZER)).env("CARGO_TARGET_DIR", &target);
    workspace::run(cargo.args(["build", "--quiet"])).map(|()| target.join("debug/linearizer"))
}

/// Builds the checker with optimizations and debug assertions.
fn build_optimized() -> Result<PathBuf> {
    let (mut cargo, target) = (workspace::cargo(), home().join("long"));
    cargo.env("CARGO_TARGET_DIR", &target).env("CARGO_PROFILE_DEV_OPT_LEVEL", "2");
    workspace::run(cargo.args(["build", "--quiet", "--package", PACKAGE]))?;
    Ok(target.join("debug").join(PACKAGE))
}

fn home() -> PathBuf {
    workspace::root().join(workspace::target()).join("histories")
}
