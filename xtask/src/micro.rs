//! `bench --micro`: runs the criterion benchmarks.

use anyhow::Result;
use xtask::{flags, workspace};

/// Runs the benchmarks of the crate `benches`. Those of other crates take different arguments.
pub(crate) fn run(flags: &flags::Bench) -> Result<()> {
    let mut cargo = workspace::cargo();
    cargo.args(["bench", "--package=benches"]);
    cargo.args(if flags.smoke { &["--profile=dev", "--", "--test"][..] } else { &["--"] });
    workspace::run(cargo.args(&flags.only))
}
