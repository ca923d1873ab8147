//! `histories`: checks concurrent calls on a store against its consistency contract.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err as fs;
use xtask::{flags, release, workspace};

const DIR: &str = "xtask/histories";
const PACKAGE: &str = "xtask-histories";

/// The workspace that uses `porcupine-rs`.
pub(crate) const LINEARIZER: &str = "xtask/histories/linearizer";

/// The release whose calls are not linearizable.
pub(crate) const FAULTY_RELEASE: &str = "de766fc0";

/// Each release with wrong results, the features that it supports, and the mode that finds them.
const SEARCHES: [(&str, &str, &str); 2] =
    [("d5596a08", "keys", "find-tables"), (FAULTY_RELEASE, "", "find-calls")];

/// Builds and runs the checker.
pub(crate) fn run(flags: &flags::Histories) -> Result<()> {
    let home = workspace::root().join(workspace::target()).join("histories");
    let (linearizer, count) = (build_linearizer(&home)?, flags.count.unwrap_or(10_000));
    let run = |program: PathBuf, mode| {
        let numbers = [flags.seed.unwrap_or(1), count].map(|it| it.to_string());
        workspace::run(workspace::command(program).arg(mode).args(numbers).arg(&linearizer))
    };
    if flags.release {
        let search =
            |(commit, features, mode)| run(build_release(&home, commit, DIR, features)?, mode);
        return SEARCHES.into_iter().try_for_each(search);
    }
    // Only a long search repays an optimized build.
    let program =
        if count > 1000 { build_optimized(&home) } else { workspace::build_executable(PACKAGE) };
    run(program?, "check")
}

fn build_linearizer(home: &Path) -> Result<PathBuf> {
    let (mut cargo, target) = (workspace::cargo(), home.join("check"));
    cargo.current_dir(workspace::root().join(LINEARIZER)).env("CARGO_TARGET_DIR", &target);
    workspace::run(cargo.args(["build", "--quiet"])).map(|()| target.join("debug/linearizer"))
}

/// Builds the checker with optimizations and debug assertions.
fn build_optimized(home: &Path) -> Result<PathBuf> {
    let (mut cargo, target) = (workspace::cargo(), home.join("long"));
    cargo.env("CARGO_TARGET_DIR", &target).env("CARGO_PROFILE_DEV_OPT_LEVEL", "2");
    workspace::run(cargo.args(["build", "--quiet", "--package", PACKAGE]))?;
    Ok(target.join("debug").join(PACKAGE))
}

/// Checks out a release with the current profiles, so that it reuses compiled third-party crates.
pub(crate) fn check_out(home: &Path, commit: &str) -> Result<PathBuf> {
    let tree = home.join(commit);
    release::check_out(commit, home, &tree)?;
    let manifest = tree.join("Cargo.toml");
    let text = fs::read_to_string(&manifest)?;
    let ours = fs::read_to_string(workspace::root().join("Cargo.toml"))?;
    let profiles = |text: &str| text.find("\n[profile.").context("a manifest has no profile");
    fs::write(manifest, [&text[..profiles(&text)?], &ours[profiles(&ours)?..]].concat())?;
    Ok(tree)
}

/// Builds the current checker in `dir` in the workspace of a release.
pub(crate) fn build_release(
    home: &Path,
    commit: &str,
    dir: &str,
    features: &str,
) -> Result<PathBuf> {
    let (tree, package) = (check_out(home, commit)?, dir.replace('/', "-"));
    workspace::empty_dir(&tree.join(dir))?;
    for file in workspace::files()?.iter().filter(|it| it.starts_with(dir)) {
        fs::create_dir_all(tree.join(file).with_file_name(""))?;
        fs::copy(workspace::root().join(file), tree.join(file))?;
    }
    let (manifest, members) = (tree.join("Cargo.toml"), "\nmembers = [");
    let text = fs::read_to_string(&manifest)?.replace(members, &format!("{members}{dir:?},"));
    fs::write(manifest, text)?;
    let mut cargo = workspace::cargo_in_copy(&tree);
    cargo.args(["build", "--quiet", "--package", &package, "--no-default-features"]);
    workspace::run(cargo.args(["--features", features]))?;
    Ok(tree.join("target/debug").join(package))
}
