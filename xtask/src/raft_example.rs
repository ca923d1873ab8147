//! `raft-example`: checks the openraft log store, which is a separate workspace.

use anyhow::Result;
use xtask::workspace;

use crate::lint::{self, RAFT_EXAMPLE};

/// Checks the formatting, and runs clippy and the tests.
pub(crate) fn run(seed: u64) -> Result<()> {
    let cargo = |args: &[&str]| {
        let mut cargo = workspace::cargo();
        cargo.current_dir(workspace::root().join(RAFT_EXAMPLE));
        cargo.env("CARGO_TARGET_DIR", workspace::target().join("raft-example"));
        workspace::run(cargo.args(args).env("RAFT_SEED", seed.to_string()))
    };
    cargo(&["fmt", "--check"])?;
    lint::separate_workspace(RAFT_EXAMPLE)?;
    cargo(&["test", "--quiet", "--no-fail-fast"])
}
