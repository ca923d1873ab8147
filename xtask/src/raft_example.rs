//! `raft-example`: checks the openraft log store, which is a separate workspace.

use anyhow::Result;
use xtask::workspace;

/// Checks the formatting, and runs clippy and the tests.
pub(crate) fn run() -> Result<()> {
    let cargo = |args: &[&str]| {
        let mut cargo = workspace::cargo();
        cargo.current_dir(workspace::root().join("store/examples-raft"));
        cargo.env("CARGO_TARGET_DIR", workspace::target().join("raft-example"));
        workspace::run(cargo.args(args))
    };
    cargo(&["fmt", "--check"])?;
    cargo(&["clippy", "--quiet", "--all-targets", "--", "-D", "warnings"])?;
    cargo(&["test", "--quiet", "--no-fail-fast"])
}
