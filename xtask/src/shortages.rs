//! `shortages`: fails the system calls of a running store for lack of space, descriptors or memory.

use anyhow::Result;
use xtask::{flags, workspace};

/// The number of faults per kind of store.
const DEFAULT_FAULTS: u64 = 600;

/// Runs the store's shortage test, which `cargo test` leaves out.
pub(crate) fn run(flags: &flags::Shortages) -> Result<()> {
    let count = flags.faults.unwrap_or(DEFAULT_FAULTS).to_string();
    let mut test = workspace::cargo();
    // Selecting the whole workspace reuses the libraries of the `test` stage.
    test.args(["test", "--workspace", "--test", "shortages", "--", "--nocapture"]);
    test.env("ALLUVIUM_SHORTAGES", if flags.all { "all" } else { &count });
    workspace::run(test.env("ALLUVIUM_SEED", flags.seed.unwrap_or(1).to_string()))
}
