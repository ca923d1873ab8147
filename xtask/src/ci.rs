//! `ci`: the stages that every change must pass.

use std::ffi::OsString;

use anyhow::{Result, bail};
use fs_err as fs;
use xtask::tools::{self, Tool};
use xtask::{flags, patch, workspace};

use crate::background::Background;
use crate::stage::Stages;
use crate::{fmt, schedules};

/// A stage's name, and its subcommand with the arguments.
type Stage = (&'static str, &'static str);

/// The stages that follow the tests in every run.
const FIXTURES: [Stage; 3] =
    [("conformance", "conformance"), ("replay", "replay"), ("compaction", "replay-compaction")];

/// The stages of `--full` that follow the fixtures.
const SLOW: [Stage; 15] = [
    ("lint", "lint"),
    ("docs", "docs"),
    ("schedules", "schedules"),
    ("features", "features"),
    ("fallbacks", "fallbacks"),
    ("packaged", "packaged"),
    ("schemas", "schemas --check"),
    ("oracle", "oracle"),
    ("live", "live"),
    ("strace", "strace"),
    ("clients", "clients"),
    ("soak", "clients --soak 20"),
    ("cluster", "cluster"),
    ("tiered", "tiered"),
    ("drills", "drills"),
];

/// The stages that run in the background. Their reported time is only the final wait.
const COMPILE_ONLY: [Stage; 5] = [
    ("lint-tools", "lint-tools"),
    ("raft-example", "raft-example"),
    ("semver", "semver"),
    ("fuzz", "fuzz --build-only"),
    ("macos", "macos"),
];

/// The stages that inject faults. They have time budgets, so they run one at a time.
const FAULTS: [Stage; 10] = [
    ("faults", "cluster --faults 5"),
    ("faults", "cluster --faults 3 --native"),
    ("kill", "kill --budget 15"),
    ("shortages", "shortages"),
    ("power-cut", "power-cut"),
    ("crash", "crash --budget 30 --kafka 80"),
    ("crash", "crash --store --budget 25"),
    ("mutants", "crash --mutants"),
    ("inject", "inject --budget 30 --seed 1"),
    // This seed selects standalone logs.
    ("inject", "inject --budget 30 --seed 2"),
];

/// The stages that need the output of [`COMPILE_ONLY`].
const LAST: [Stage; 1] = [("fuzz", "fuzz --smoke")];

/// Runs all selected stages, even after a failure, and prints a summary.
pub(crate) fn run(flags: &flags::Ci) -> Result<()> {
    let mut stages = Stages::default();
    fs::create_dir_all(workspace::scratch())?;
    fs::write(xtask::errors_file(), "")?;
    style_stages(&mut stages, flags.full);
    let compile_only = COMPILE_ONLY.iter().filter(|it| flags.full && missing(it.0).is_none());
    let background = Background::start(compile_only.clone().map(|it| it.1).collect())?;
    if !flags.quick {
        let mut test = workspace::cargo();
        test.args(["test", "--workspace", "--all-features", "--no-fail-fast", "--quiet"]);
        stages.run("test", &workspace::shown(&test), || workspace::run(&mut test));
        run_all(&mut stages, &FIXTURES);
        let compat = if flags.full { "compat" } else { "compat --no-broker" };
        run_all(&mut stages, &[("compat", compat)]);
    }
    if flags.full {
        run_all(&mut stages, &SLOW);
        run_all(&mut stages, &FAULTS);
        for (name, task) in compile_only {
            stages.run(name, &format!("cargo xtask {task}"), || background.finish_next());
        }
        run_all(&mut stages, &LAST);
    } else {
        for (name, task) in SLOW.iter().chain(&FAULTS).chain(&COMPILE_ONLY).chain(&LAST) {
            stages.skip(name, &format!("needs --full, or: cargo xtask {task}"));
        }
    }
    stages.check_rows_in(&workspace::root().join("docs/reference/ci.md"));
    let errors = fs::read_to_string(xtask::errors_file())?;
    fs::remove_file(xtask::errors_file())?;
    stages.finish(&errors)
}

/// Returns the reason why this machine cannot run a stage, if any.
fn missing(name: &str) -> Option<String> {
    match name {
        "power-cut" => tools::missing_for_power_cuts(),
        "crash" | "mutants" | "inject" => tools::missing_for_tracing(),
        "fuzz" => tools::missing_for_fuzzing(),
        _ => None,
    }
}

fn run_all(stages: &mut Stages, list: &[Stage]) {
    for (name, task) in list {
        match missing(name) {
            Some(reason) => stages.skip(name, &reason),
            None => stages.run(name, &format!("cargo xtask {task}"), || run_task(task)),
        }
    }
}

fn run_task(task: &str) -> Result<()> {
    let args: Vec<OsString> = task.split(' ').map(Into::into).collect();
    crate::run(flags::Xtask::from_vec(args.clone())?.subcommand, &args)
}

/// Runs the stages that take seconds. A missing tool fails its stage with `full`, else skips it.
fn style_stages(stages: &mut Stages, full: bool) {
    let rustfmt = || workspace::run(workspace::cargo().args(["fmt", "--all", "--check"]));
    stages.run("fmt", "cargo xtask fmt", rustfmt);
    for (tool, name, task) in [
        (Tool::Taplo, "taplo", "fmt"),
        (Tool::Typos, "typos", "fmt"),
        (Tool::Deny, "deny", "deny"),
        (Tool::Promtool, "alerts", "alerts"),
    ] {
        let check = || if task == "fmt" { fmt::check_with(tool, true) } else { run_task(task) };
        match tool.missing() {
            Some(reason) if full => stages.run(name, &reason, || bail!("{reason}")),
            Some(reason) => stages.skip(name, &reason),
            None => stages.run(name, &format!("cargo xtask {task}"), check),
        }
    }
    run_all(stages, &["layers", "conventions", "spec", "patches"].map(|name| (name, name)));
}

/// Checks that the patch of every mutant applies.
pub(crate) fn check_patches() -> Result<()> {
    let mut patches = patch::durability::patches();
    patches.extend(schedules::mutants::patches());
    patches.extend(patch::replication::patches());
    patch::check(&patches)
}
