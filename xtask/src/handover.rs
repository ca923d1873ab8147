//! `handover`: hands one directory between the crates, and checks it against a model.

use anyhow::{Result, ensure};
use fs_err as fs;
use xtask::{flags, release, workspace};

const FAULTY_RELEASE: &str = "d5596a08";

/// What the model must report for that release.
const FAULTS: [&str; 6] = [
    r#"retention loses a record after a manager sets ["max.message.bytes"]"#,
    r#"retention loses a record after a log sets ["retention.bytes"]"#,
    "retention loses a record after a re-creation",
    "`clean` loses a record",
    "`load` truncates an only copy",
    "opening revives a deleted record",
];

pub(crate) fn run(flags: &flags::Handover) -> Result<()> {
    let mut test = workspace::cargo();
    test.env("MODEL_SEED", flags.seed.unwrap_or(1).to_string());
    test.env("HANDOVER_HISTORIES", flags.count.unwrap_or(600).to_string());
    test.args(["test", "--quiet"]);
    if !flags.release {
        return workspace::run(test.args(["--test=it", "--", "prop_handover::"]));
    }
    let home = workspace::root().join(workspace::scratch()).join("handover");
    let tree = home.join(FAULTY_RELEASE);
    release::check_out(FAULTY_RELEASE, &home, &tree)?;
    let (model, manifest) = ("cleaner/tests/it/prop_handover.rs", tree.join("cleaner/Cargo.toml"));
    fs::copy(workspace::root().join(model), tree.join("cleaner/tests/handover.rs"))?;
    let dependency = "\n[dev-dependencies.fastrand]\nworkspace = true\n";
    fs::write(&manifest, fs::read_to_string(&manifest)? + dependency)?;
    test.current_dir(tree).env("CARGO_TARGET_DIR", &home).stderr(std::process::Stdio::inherit());
    let output = test.args(["--package=alluvium-cleaner", "--test=handover"]).output()?;
    let report = String::from_utf8_lossy(&output.stdout);
    for fault in FAULTS {
        ensure!(report.contains(fault), "the model misses a fault of {FAULTY_RELEASE}: {fault}");
    }
    println!("handover: the model finds all {} faults of {FAULTY_RELEASE}", FAULTS.len());
    Ok(())
}
