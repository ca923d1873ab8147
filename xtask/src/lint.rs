//! `lint`: runs clippy on all targets and fails on warnings.

use anyhow::Result;

use crate::workspace;

/// Runs clippy.
pub(crate) fn run() -> Result<()> {
    let mut clippy = workspace::cargo();
    clippy.args(["clippy", "--workspace", "--all-targets", "--all-features", "--quiet"]);
    workspace::run(clippy.args(["--", "-D", "warnings"]))
}
