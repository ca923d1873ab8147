//! `lint`: runs clippy on all targets and fails on warnings.

use anyhow::Result;
use xtask::workspace;

/// The Raft example's workspace.
pub(crate) const RAFT_EXAMPLE: &str = "store/examples-raft";

/// Runs clippy.
pub(crate) fn run() -> Result<()> {
    // `--all-targets` omits a test target that `cargo test` does not run.
    for targets in ["--all-targets", "--test=shortages"] {
        let mut clippy = workspace::cargo();
        clippy.args(["clippy", "--workspace", targets, "--all-features", "--quiet"]);
        workspace::run(clippy.args(["--", "-D", "warnings"]))?;
    }
    Ok(())
}

/// Runs clippy on the separate workspaces, which the default build leaves out.
pub(crate) fn tools() -> Result<()> {
    let dirs = [
        "xtask/fuzz",
        "xtask/no-codecs",
        "xtask/no-std",
        "xtask/peers",
        "xtask/report",
        RAFT_EXAMPLE,
    ];
    dirs.into_iter().chain([crate::histories::LINEARIZER]).try_for_each(separate_workspace)
}

/// Runs clippy on the workspace in `dir`.
pub(crate) fn separate_workspace(dir: &str) -> Result<()> {
    let mut clippy = workspace::cargo();
    // A test harness would link `std`, whose panic handler conflicts with that of `no-std`.
    let targets = if dir.ends_with("no-std") { "--lib" } else { "--all-targets" };
    clippy.args(["clippy", "--quiet", targets, &format!("--manifest-path={dir}/Cargo.toml")]);
    clippy.arg("--target-dir").arg(workspace::target().join("lint-tools"));
    // With one profile, the workspaces share the dependencies that have the same features.
    clippy.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_PROFILE_DEV_INCREMENTAL", "false");
    workspace::skip_host_c_libraries(&mut clippy)?;
    // Clippy links nothing, so any existing file can replace libFuzzer.
    clippy.env("CUSTOM_LIBFUZZER_PATH", workspace::root().join("Cargo.toml"));
    workspace::run(clippy.args(["--", "-D", "warnings"]))
}
