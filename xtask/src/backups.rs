//! `backups`: checks scheduled backups of three brokers against a model.

use anyhow::Result;
use xtask::{flags, release, workspace};

use crate::histories::FAULTY_RELEASE;

/// Runs the model test of the `alluvium` command.
pub(crate) fn run(flags: &flags::Backups) -> Result<()> {
    let mut test = workspace::cargo();
    test.args(["test", "--quiet", "--test=it", "--", "prop_backup::"]);
    test.env("MODEL_SEED", flags.seed.unwrap_or(1).to_string());
    test.env("BACKUP_HISTORIES", flags.count.unwrap_or(50).to_string());
    if flags.release {
        let home = workspace::root().join(workspace::scratch()).join("backups");
        let (tree, mut cargo) = (home.join(FAULTY_RELEASE), workspace::cargo());
        let program = home.join("debug/alluvium");
        if !program.exists() {
            release::check_out(FAULTY_RELEASE, &home, &tree)?;
            cargo.current_dir(tree).env("CARGO_TARGET_DIR", &home);
            workspace::run(cargo.args(["build", "--quiet", "--package=alluvium"]))?;
        }
        test.env("BACKUP_RELEASE", program);
    }
    workspace::run(&mut test)
}
