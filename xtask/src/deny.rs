//! `deny`: checks the licences and sources of all dependencies.

use anyhow::{Result, bail};
use xtask::tools::Tool;
use xtask::workspace;

/// Runs `cargo deny` with `deny.toml`. Advisories are optional because they need network access.
pub(crate) fn run(advisories: bool) -> Result<()> {
    if let Some(reason) = Tool::Deny.missing() {
        bail!("{reason}");
    }
    let mut deny = workspace::command(Tool::Deny.name());
    deny.args(["--log-level", "error", "--all-features", "check", "--show-stats"]);
    deny.args(["licenses", "bans", "sources"]);
    if advisories {
        deny.arg("advisories");
    } else {
        println!("advisories: skipped; pass --advisories to fetch the database");
    }
    workspace::run(&mut deny)
}
