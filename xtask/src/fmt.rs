//! `fmt`: formats Rust and TOML files and checks spelling.

use anyhow::Result;
use xtask::tools::Tool;
use xtask::workspace;

/// Formats the repository. With `check`, only reports differences.
pub(crate) fn run(check: bool) -> Result<()> {
    let mut fmt = workspace::cargo();
    fmt.args(["fmt", "--all"]);
    if check {
        fmt.arg("--check");
    }
    workspace::run(&mut fmt)?;
    for tool in [Tool::Taplo, Tool::Typos] {
        if let Some(reason) = tool.missing() {
            println!("skipped {}: {reason}", tool.name());
            continue;
        }
        check_with(tool, check)?;
    }
    Ok(())
}

/// Runs taplo or typos on the repository.
pub(crate) fn check_with(tool: Tool, check: bool) -> Result<()> {
    let mut command = workspace::command(tool.name());
    match (tool, check) {
        (Tool::Taplo, true) => command.args(["fmt", "--check"]),
        (Tool::Taplo, false) => command.arg("fmt"),
        _ => &mut command,
    };
    workspace::run(command.env("RUST_LOG", "warn"))
}
