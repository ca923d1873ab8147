//! `histories`: checks concurrent calls on a store against its consistency contract.

use std::path::Path;

use anyhow::Result;
use fs_err as fs;
use xtask::{flags, release, workspace};

/// The checker's workspace.
pub(crate) const DIR: &str = "xtask/histories";

/// The release whose wrong results the checker must find.
pub(crate) const FAULTY_RELEASE: &str = "de766fc0";

/// Builds and runs the checker.
pub(crate) fn run(flags: &flags::Histories) -> Result<()> {
    let home = workspace::root().join(workspace::target()).join("histories");
    let (mut tree, mut mode) = (workspace::root().to_path_buf(), "check");
    if flags.release {
        (tree, mode) = (home.join(FAULTY_RELEASE), "find");
        check_out(&home, &tree)?;
    }
    let mut cargo = workspace::cargo();
    cargo.current_dir(tree.join(DIR)).env("CARGO_TARGET_DIR", home.join(mode));
    let numbers = [flags.seed.unwrap_or(1), flags.count.unwrap_or(10_000)];
    // Only a long search repays an optimized build.
    let profile = if numbers[1] > 1000 && !flags.release { "long" } else { "dev" };
    workspace::run(
        cargo
            .args(["run", "--quiet", "--profile", profile])
            .args(flags.release.then_some("--no-default-features"))
            .args(["--", mode])
            .args(numbers.map(|it| it.to_string())),
    )
}

/// Extracts the release, and adds the current checker.
fn check_out(home: &Path, tree: &Path) -> Result<()> {
    release::check_out(FAULTY_RELEASE, home, tree)?;
    fs::create_dir_all(tree.join(DIR).join("src"))?;
    for file in workspace::files()?.iter().filter(|it| it.starts_with(DIR)) {
        fs::copy(workspace::root().join(file), tree.join(file))?;
    }
    Ok(())
}
