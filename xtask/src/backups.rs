//! `backups`: checks scheduled backups of three brokers against a model.

use anyhow::Result;
use xtask::{flags, workspace};

/// Runs the model test of the `alluvium` command.
pub(crate) fn run(flags: &flags::Backups) -> Result<()> {
    let mut test = workspace::cargo();
    test.args(["test", "--quiet", "--test=it", "--", "prop_backup::"]);
    test.env("MODEL_SEED", flags.seed.unwrap_or(1).to_string());
    test.env("BACKUP_HISTORIES", flags.count.unwrap_or(50).to_string());
    workspace::run(&mut test)
}
