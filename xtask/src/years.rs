//! `years`: simulates a year of a standalone log, a manager and three replicas.

use anyhow::Result;
use xtask::{flags, workspace};

use crate::histories::build_release;

/// The release whose replicas diverge, and whose logs grow without bound.
const FAULTY_RELEASE: &str = "689a62e1";

/// The most seeds that a search of that release needs. It ends when it has found every fault.
const SEARCH_SEEDS: u64 = 5;

/// Builds and runs the checker.
pub(crate) fn run(flags: &flags::Years) -> Result<()> {
    let (program, mode, count) = if flags.release {
        let home = workspace::root().join(workspace::target()).join("years");
        (build_release(&home, FAULTY_RELEASE, "xtask/years", "")?, "find", SEARCH_SEEDS)
    } else {
        (workspace::build_executable("xtask-years")?, "check", 1)
    };
    let numbers = [flags.seed.unwrap_or(1), flags.count.unwrap_or(count)].map(|it| it.to_string());
    workspace::run(workspace::command(program).arg(mode).args(numbers))
}
