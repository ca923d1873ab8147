//! `handover`: hands one directory between the crates, and checks it against models and
//! releases.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use fs_err as fs;
use xtask::{flags, release, workspace};

use crate::histories::build_release;

/// The releases whose records the current code must keep, oldest first. The second loses some of
/// the first's.
const COMPARED: [&str; 3] = ["1da2cb2f", "d9e2c472", "689a62e1"];

/// A release, the directory of the crate with the model, and what that model must report.
const FAULTY: [(&str, &str, &[&str]); 2] =
    [("d5596a08", "cleaner", &LOSSES), ("1da2cb2f", "log-manager", &WRONG_CONFIGS)];

const WRONG_CONFIGS: [&str; 3] = [
    "a new topic ignores the default of cleanup.policy",
    "a restart ignores the default of flush.messages",
    "`Log::open` ignores the override of retention.",
];

const LOSSES: [&str; 6] = [
    r#"retention loses a record after a manager sets ["max.message.bytes"]"#,
    r#"retention loses a record after a log sets ["retention.bytes"]"#,
    "retention loses a record after a re-creation",
    "`clean` loses a record",
    "`load` truncates an only copy",
    "opening revives a deleted record",
];

pub(crate) fn run(flags: &flags::Handover) -> Result<()> {
    let home = workspace::root().join(workspace::scratch()).join("handover");
    compare(flags, &home.join("upgrades"))?;
    if !flags.release {
        workspace::run(test(flags).args(["--test=it", "--", "prop_handover::"]))?;
        let [seed, count] = seed_and_count(flags);
        println!("handover: {count} histories from seed {seed} pass");
        return Ok(());
    }
    for (commit, dir, faults) in FAULTY {
        let (tree, mut test) = (home.join(commit), test(flags));
        release::check_out(commit, &home, &tree)?;
        let (ours, theirs) = (workspace::root().join(dir), tree.join(dir));
        fs::copy(ours.join("tests/it/prop_handover.rs"), theirs.join("tests/handover.rs"))?;
        let (manifest, dependency) =
            (theirs.join("Cargo.toml"), "\n[dev-dependencies.fastrand]\nworkspace = true\n");
        fs::write(&manifest, fs::read_to_string(&manifest)? + dependency)?;
        test.current_dir(theirs).env("CARGO_TARGET_DIR", &home).stderr(Stdio::inherit());
        let report = String::from_utf8(test.arg("--test=handover").output()?.stdout)?;
        for fault in faults {
            ensure!(report.contains(fault), "the model misses a fault of {commit}: {fault}");
        }
        println!("handover: the model finds all {} faults of {commit}", faults.len());
    }
    Ok(())
}

/// Runs the same programs on the releases and on the current code, or else on the faulty release.
fn compare(flags: &flags::Handover, home: &Path) -> Result<()> {
    let build = |commit| build_release(home, commit, "xtask/upgrades", "");
    let ours = workspace::build_executable("xtask-upgrades")?;
    let (mode, builds) = if flags.release {
        ("find", vec![build(COMPARED[1])?, build(COMPARED[0])?])
    } else {
        let releases = COMPARED.into_iter().map(build).collect::<Result<_>>()?;
        ("check", [vec![ours.clone()], releases].concat())
    };
    workspace::run(workspace::command(&ours).arg(mode).args(seed_and_count(flags)).args(builds))
}

fn seed_and_count(flags: &flags::Handover) -> [String; 2] {
    [flags.seed.unwrap_or(1), flags.count.unwrap_or(600)].map(|it| it.to_string())
}

fn test(flags: &flags::Handover) -> Command {
    let mut test = workspace::cargo();
    test.envs(["MODEL_SEED", "HANDOVER_HISTORIES"].into_iter().zip(seed_and_count(flags)));
    test.args(["test", "--quiet"]);
    test
}
