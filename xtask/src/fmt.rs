//! `fmt`: formats Rust and TOML files and checks spelling.

use anyhow::{Result, bail};
use xtask::tools::Tool;
use xtask::{flags, workspace};

use crate::histories::LINEARIZER;
use crate::lint::RAFT_EXAMPLE;

/// Formats the repository. With `--check`, only reports differences.
pub(crate) fn run(flags: &flags::Fmt) -> Result<()> {
    let check = flags.check;
    match flags.only.as_deref() {
        Some("rustfmt") => return rustfmt(check),
        Some("taplo") => return check_with(Tool::Taplo, check),
        Some("typos") => return check_with(Tool::Typos, check),
        Some(other) => bail!("unknown tool `{other}`; the tools are rustfmt, taplo and typos"),
        None => rustfmt(check)?,
    }
    for tool in [Tool::Taplo, Tool::Typos] {
        if let Some(reason) = tool.missing() {
            println!("skipped {}: {reason}", tool.name());
            continue;
        }
        check_with(tool, check)?;
    }
    Ok(())
}

fn rustfmt(check: bool) -> Result<()> {
    let manifest = |dir| format!("--manifest-path={dir}/Cargo.toml");
    for selection in ["--all", &manifest(RAFT_EXAMPLE), &manifest(LINEARIZER)] {
        workspace::run(
            workspace::cargo().args(["fmt", selection]).args(check.then_some("--check")),
        )?;
    }
    Ok(())
}

/// Runs taplo or typos on the repository.
fn check_with(tool: Tool, check: bool) -> Result<()> {
    let mut command = workspace::command(tool.name());
    match (tool, check) {
        (Tool::Taplo, true) => command.args(["fmt", "--check"]),
        (Tool::Taplo, false) => command.arg("fmt"),
        _ => &mut command,
    };
    workspace::run(command.env("RUST_LOG", "warn"))
}
