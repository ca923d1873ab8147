//! `deny`: checks the licences, sources and advisories of all dependencies.

use anyhow::{Result, bail};
use xtask::tools::Tool;
use xtask::{flags, workspace};

/// Runs `cargo deny` with `deny.toml`.
pub(crate) fn run(flags: &flags::Deny) -> Result<()> {
    if let Some(reason) = Tool::Deny.missing() {
        bail!("{reason}");
    }
    let mut deny = workspace::command(Tool::Deny.name());
    deny.args(["--log-level", "error", "--all-features", "check", "--show-stats"]);
    deny.args(["licenses", "bans", "sources"]);
    let fetch = || workspace::run(workspace::command(Tool::Deny.name()).args(["fetch", "db"]));
    if flags.advisories || (!flags.offline && fetch().is_ok()) {
        deny.arg("advisories");
    } else {
        println!("advisories: not checked, because the database was not fetched");
    }
    workspace::run(&mut deny)
}
