//! `bench --micro`: runs the crates' criterion benchmarks.

use anyhow::Result;
use xtask::{flags, workspace};

/// Runs every benchmark target that uses criterion. The other targets take different arguments.
pub(crate) fn run(flags: &flags::Bench) -> Result<()> {
    let mut cargo = workspace::cargo();
    cargo.args(["bench", "--workspace", "--all-features"]);
    for path in workspace::files()? {
        if path.parent().is_some_and(|dir| dir.ends_with("benches"))
            && std::fs::read_to_string(workspace::root().join(&path))?.contains("criterion_main!")
        {
            cargo.arg("--bench").args(path.file_stem());
        }
    }
    cargo.args(if flags.smoke { &["--profile=dev", "--", "--test"][..] } else { &["--"] });
    workspace::run(cargo.args(&flags.only))
}
