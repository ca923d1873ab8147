//! `model-mutants`: checks that `histories`, `backups`, `handover` and `years` can fail.
//!
//! A copy of the workspace is patched with all faults and built once, and an environment variable
//! selects the fault.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::patch::durability::{Fault, VARIABLE};
use xtask::patch::models::{Checker, MUTANTS, ModelMutant, patches};
use xtask::{flags, patch, workspace};

use crate::histories;

/// The crates whose integration tests have a model.
const MODEL_CRATES: [&str; 3] = ["cli", "cleaner", "log-manager"];

/// Runs the selected mutants, and fails if one survives.
pub(crate) fn run(flags: &flags::ModelMutants) -> Result<()> {
    let is_selected =
        |it: &&ModelMutant| flags.only.as_ref().is_none_or(|name| name == it.fault.name);
    let selected: Vec<_> = MUTANTS.iter().filter(is_selected).collect();
    let names: Vec<_> = MUTANTS.iter().map(|it| it.fault.name).collect();
    ensure!(!selected.is_empty(), "unknown mutant; the mutants are {}", names.join(", "));
    let build = MutantBuild::new()?;
    let mut survivors = Vec::new();
    for ModelMutant { fault: Fault { name, description, .. }, symptoms } in &selected {
        for &(checker, symptom) in *symptoms {
            let output = build.command(checker)?.env(VARIABLE, name).output()?;
            let report = [output.stdout, output.stderr].concat();
            let report = String::from_utf8_lossy(&report);
            // The symptom tells a catch from a checker that fails for another reason.
            if !output.status.success() && report.contains(symptom) {
                println!("  {name} ({description}): found by {checker:?}");
            } else {
                println!("{report}");
                survivors.push(format!("{checker:?} does not report `{symptom}` for `{name}`"));
            }
        }
    }
    ensure!(survivors.is_empty(), "{}", survivors.join("; "));
    println!("model-mutants: all {} mutants caught", selected.len());
    Ok(())
}

/// The checkers of the patched workspace.
struct MutantBuild {
    tree: PathBuf,
    /// The manifest and the test executable of each of [`MODEL_CRATES`].
    tests: Vec<(PathBuf, PathBuf)>,
}

impl MutantBuild {
    fn new() -> Result<Self> {
        let tree = workspace::root().join(workspace::scratch()).join("model-mutants");
        patch::copy_sources(&tree)?;
        patches().iter().try_for_each(|patch| patch.apply(&tree).map(drop))?;
        // Selecting packages would change the features, and recompile third-party crates. With a
        // name of their own, these tests can be selected from the whole workspace.
        for tests in MODEL_CRATES.map(|dir| tree.join(dir).join("tests")) {
            fs::rename(tests.join("it"), tests.join("model"))?;
        }
        let mut cargo = workspace::cargo_in_copy(&tree);
        cargo.args(["build", "--quiet", "--workspace", "--test=model"]);
        cargo.args(["--bin=xtask-histories", "--bin=xtask-upgrades", "--bin=xtask-years"]);
        let tests =
            workspace::test_executables(cargo.arg("--message-format=json-render-diagnostics"))?;
        Ok(Self { tree, tests })
    }

    /// Returns a run of the checker from seed 1. The longer searches end at their first failure.
    fn command(&self, checker: Checker) -> Result<Command> {
        let program = |name: &str| self.tree.join("target/debug").join(name);
        let mut command;
        match checker {
            Checker::Histories => {
                command = workspace::command(program("xtask-histories"));
                command.args(["check", "1", "2000"]).arg(histories::build_linearizer()?);
            }
            Checker::Backups => {
                command = self.test("cli", "prop_backup::kept_runs")?;
                command.env("BACKUP_HISTORIES", "50");
            }
            Checker::Records | Checker::Configs => {
                let dir =
                    if matches!(checker, Checker::Records) { "cleaner" } else { "log-manager" };
                command = self.test(dir, "prop_handover::")?;
                command.env("HANDOVER_HISTORIES", "100");
            }
            Checker::Upgrades => {
                let subject = program("xtask-upgrades");
                // The unpatched build ignores the variable, so it serves as the baseline.
                let baseline = workspace::build_executable("xtask-upgrades")?;
                command = workspace::command(&subject);
                command.args(["check", "1", "20"]).args([subject, baseline]);
            }
            Checker::Years => {
                command = workspace::command(program("xtask-years"));
                command.args(["Standalone", "1", "1"]);
            }
        }
        Ok(command)
    }

    /// Returns a command for the tests of the crate in `dir` whose names contain `filter`.
    fn test(&self, dir: &str, filter: &str) -> Result<Command> {
        let manifest = Path::new(dir).join("Cargo.toml");
        let found = self.tests.iter().find(|it| it.0.ends_with(&manifest));
        let (_, executable) = found.with_context(|| format!("cargo built no test in {dir}"))?;
        let mut command = workspace::command(executable);
        command.current_dir(self.tree.join(dir)).arg(filter).env("MODEL_SEED", "1");
        Ok(command)
    }
}
