//! `lint`: runs clippy on all targets and fails on warnings.

use anyhow::Result;
use xtask::workspace;

/// Runs clippy.
pub(crate) fn run() -> Result<()> {
    let mut clippy = workspace::cargo();
    clippy.args(["clippy", "--workspace", "--all-targets", "--all-features", "--quiet"]);
    workspace::run(clippy.args(["--", "-D", "warnings"]))
}

/// Runs clippy on the separate workspaces under `xtask/`, which the default build leaves out.
pub(crate) fn tools() -> Result<()> {
    for name in ["fuzz", "no-std", "peers", "report"] {
        let mut clippy = workspace::cargo();
        // A test harness would link `std`, whose panic handler conflicts with that of `no-std`.
        let targets = if name == "no-std" { "--lib" } else { "--all-targets" };
        clippy.args(["clippy", "--quiet", targets, "--manifest-path"]);
        clippy.arg(format!("xtask/{name}/Cargo.toml"));
        clippy.arg("--target-dir").arg(workspace::target().join("lint-tools"));
        workspace::skip_host_c_libraries(&mut clippy)?;
        // Clippy links nothing, so any existing file can replace libFuzzer.
        clippy.env("CUSTOM_LIBFUZZER_PATH", workspace::root().join("Cargo.toml"));
        workspace::run(clippy.args(["--", "-D", "warnings"]))?;
    }
    Ok(())
}
