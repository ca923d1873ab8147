//! `years`: simulates a year of a standalone log, a manager and three replicas.

use anyhow::Result;
use xtask::{flags, workspace};

/// Builds and runs the checker.
pub(crate) fn run(flags: &flags::Years) -> Result<()> {
    let program = workspace::build_executable("xtask-years")?;
    let numbers = [flags.seed.unwrap_or(1), flags.count.unwrap_or(1)].map(|it| it.to_string());
    workspace::run(workspace::command(program).arg("check").args(numbers))
}
