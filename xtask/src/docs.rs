//! `docs`: builds the documentation and fails on warnings.

use anyhow::Result;
use xtask::workspace;

/// Runs rustdoc over our own crates.
pub(crate) fn run() -> Result<()> {
    let mut doc = workspace::cargo();
    doc.args(["doc", "--workspace", "--all-features", "--no-deps", "--quiet"]);
    workspace::run(doc.env("RUSTDOCFLAGS", "-D warnings"))
}
