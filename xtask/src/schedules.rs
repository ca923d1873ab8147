//! `schedules`: runs the lock-free code under model checkers.
//!
//! `shuttle` runs a whole log, including its files, under seeded random schedules. `loom` explores
//! every ordering that the memory model allows for index entries and a segment's published state.
//! The tests are enabled by a `cfg` that is set only for the crate under test, so its dependencies
//! are not rebuilt.

pub(crate) mod mutants;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use xtask::{flags, workspace};

/// The default number of schedules per test.
const SCHEDULES: u64 = 1000;

/// Runs the model-checked tests, or their mutants. A failing test prints its schedule.
pub(crate) fn run(flags: &flags::Schedules) -> Result<()> {
    if flags.mutants {
        return mutants::run();
    }
    let start = Instant::now();
    let (count, seed) = (flags.count.unwrap_or(SCHEDULES), flags.seed.unwrap_or(1));
    for program in build(&CHECKED, workspace::root(), &workspace::target())? {
        workspace::run(&mut command(&program, count, seed))?;
    }
    let seconds = start.elapsed().as_secs_f64();
    println!("schedules: {count} schedules of each test, seed {seed}, {seconds:.0} s");
    Ok(())
}

/// A crate with tests for a checker.
#[derive(Clone, Copy, Debug)]
struct Checked {
    package: &'static str,
}

const INDEX: Checked = Checked { package: "alluvium-sparse-index" };
const SEGMENT: Checked = Checked { package: "alluvium-segment" };
const LOG: Checked = Checked { package: "alluvium-log" };
const CHECKED: [Checked; 3] = [INDEX, SEGMENT, LOG];

/// Builds the unit tests of `crates` in the workspace at `root`, and returns the executables. One
/// cargo command compiles their dependencies once.
fn build(crates: &[Checked], root: &Path, target: &Path) -> Result<Vec<PathBuf>> {
    let mut build = workspace::cargo();
    build.current_dir(root).env("CARGO_TARGET_DIR", target);
    build.env("RUSTC_WORKSPACE_WRAPPER", workspace::root().join("xtask/src/schedules/rustc.sh"));
    build.args(["test", "--quiet", "--lib", "--no-run"]);
    build.args(crates.iter().flat_map(|it| ["--package", it.package]));
    // Only this task runs the checkers, so `cargo test` does not spend time on optimizing them.
    for checker in ["loom", "generator", "shuttle"] {
        build.arg("--config").arg(format!("profile.dev.package.{checker}.opt-level=2"));
    }
    build.args(["--message-format", "json-render-diagnostics"]);
    let programs: Vec<_> =
        workspace::test_executables(&mut build)?.into_iter().map(|it| it.1).collect();
    for program in &programs {
        let listed = workspace::output(command(program, 0, 0).arg("--list"))?;
        let has_tests = String::from_utf8_lossy(&listed).contains("schedules::");
        ensure!(has_tests, "{} has no model-checked test", program.display());
    }
    Ok(programs)
}

impl Checked {
    /// Builds the crate's unit tests in the workspace at `root` and returns the executable.
    fn build(self, root: &Path, target: &Path) -> Result<PathBuf> {
        Ok(build(&[self], root, target)?.remove(0))
    }

    /// Returns whether the named test fails. A crash does not count.
    fn finds(self, program: &Path, test: &str, count: u64, seed: u64) -> Result<bool> {
        let mut command = one_test(program, test, count, seed);
        let out =
            command.output().with_context(|| format!("cannot start {}", program.display()))?;
        let printed = String::from_utf8_lossy(&out.stdout);
        ensure!(!printed.contains("running 0 tests"), "no test of {} ran", self.package);
        Ok(!out.status.success() && failed(&printed).any(|name| name == test))
    }
}

/// Returns the failed tests from the harness's summary.
fn failed(printed: &str) -> impl Iterator<Item = &str> {
    let (_, list) = printed.rsplit_once("\nfailures:\n").unwrap_or_default();
    list.lines().map_while(|line| line.strip_prefix("    "))
}

fn one_test(program: &Path, test: &str, count: u64, seed: u64) -> Command {
    let mut command = command(program, count, seed);
    command.args(["--exact", test]);
    command
}

fn command(program: &Path, count: u64, seed: u64) -> Command {
    let mut command = workspace::command(program);
    command.arg("schedules::").arg("--quiet");
    command.env("SCHEDULES", count.to_string()).env("SCHEDULES_SEED", seed.to_string());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_tests_are_read_from_the_summary() {
        let printed = "\nrunning 2 tests\n.F\nfailures:\n\n---- schedules::a stdout ----\n    \
                    schedules::c\n\n\nfailures:\n    schedules::a\n    schedules::b\n\n\
                    test result: FAILED. 0 passed\n";
        assert_eq!(failed(printed).collect::<Vec<_>>(), ["schedules::a", "schedules::b"]);
        assert_eq!(failed("\nrunning 1 test\nthread panicked, aborting\n").count(), 0);
    }
}
