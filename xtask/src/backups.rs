//! `backups`: checks scheduled backups of three brokers against a model.

use anyhow::Result;
use xtask::{flags, workspace};

use crate::histories::{FAULTY_RELEASE, check_out};

/// Runs the model test of the `alluvium` command.
pub(crate) fn run(flags: &flags::Backups) -> Result<()> {
    let mut test = workspace::cargo();
    test.args(["test", "--quiet", "--test=it", "--", "prop_backup::"]);
    test.env("MODEL_SEED", flags.seed.unwrap_or(1).to_string());
    test.env("BACKUP_HISTORIES", flags.count.unwrap_or(50).to_string());
    if !flags.release {
        return workspace::run(&mut test);
    }
    let home = workspace::root().join(workspace::scratch()).join("backups");
    for commit in ["1da2cb2f", "d5596a08", FAULTY_RELEASE] {
        let program = home.join(commit).join("target/debug/alluvium");
        if !program.exists() {
            let mut cargo = workspace::cargo_in_copy(&check_out(&home, commit)?);
            workspace::run(cargo.args(["build", "--quiet", "--bin=alluvium"]))?;
        }
        workspace::run(test.env("BACKUP_RELEASE", format!("{commit}:{}", program.display())))?;
    }
    Ok(())
}
