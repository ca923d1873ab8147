//! `ci`: the stages that every change must pass.

use anyhow::Result;

use crate::background::Background;
use crate::stage::Stages;
use crate::tools::Tool;
use crate::{
    alerts, clients, compat, conformance, crash, deny, docs, features, flags, fmt, fuzz, house,
    inject, kill, layers, lint, live, oracle, packaged, patch, portable, power_cut, replay,
    replay_compaction, schedules, schemas, spec, strace, workspace,
};

/// Runs all selected stages, even after a failure, and prints a summary.
pub(crate) fn run(flags: &flags::Ci) -> Result<()> {
    let mut stages = Stages::default();
    style_stages(&mut stages, flags.full);
    let tasks = if flags.full { compile_only_tasks() } else { Vec::new() };
    let background = Background::start(tasks.clone())?;
    if !flags.quick {
        build_and_test(&mut stages, flags.full);
    }
    if flags.full {
        stages.run("lint", "cargo xtask lint", lint::run);
        stages.run("docs", "cargo xtask docs", docs::run);
        let few = flags::Schedules { count: None, seed: None, mutants: false };
        stages.run("schedules", "cargo xtask schedules", || schedules::run(&few));
        stages.run("features", "cargo xtask features", features::run);
        stages.run("fallbacks", "cargo xtask fallbacks", portable::fallbacks);
        stages.run("packaged", "cargo xtask packaged", packaged::run);
        stages.run("schemas", "cargo xtask schemas --check", || schemas::run(true));
        stages.run("oracle", "cargo xtask oracle", oracle::run_whole);
        stages.run("live", "cargo xtask live", || live::run(live::SHORT_RUNS));
        stages.run("strace", "cargo xtask strace", || strace::run(None));
        stages.run("clients", "cargo xtask clients", clients::run_cases);
        stages.run("soak", "cargo xtask clients --soak 20", || clients::soak(20));
        stages.run("cluster", "cargo xtask cluster", || {
            crate::run(flags::Xtask::from_vec(vec!["cluster".into()])?.subcommand)
        });
        let all = flags::Tiered { only: None, bin_dir: None };
        stages.run("tiered", "cargo xtask tiered", || crate::tiered::run(&all));
        // The fault stages have time budgets, so they do not share the CPU.
        for task in &tasks {
            let name = task.split(' ').next().unwrap_or_default();
            stages.run(name, &format!("cargo xtask {task}"), || background.finish_next());
        }
        fault_stages(&mut stages);
    } else {
        stages.skip("lint", "needs its own build: cargo xtask lint");
        stages.skip("docs", "needs its own build: cargo xtask docs");
        stages.skip("schedules", "needs its own build: cargo xtask schedules");
        stages.skip("semver", "builds three commits: cargo xtask ci --full");
        stages.skip("oracle", "needs a real Kafka: cargo xtask ci --full");
        stages.skip("strace", "takes a while: cargo xtask ci --full");
        stages.skip("clients", "needs real clients: cargo xtask clients");
        stages.skip("cluster", "needs a real Kafka: cargo xtask cluster");
        stages.skip("tiered", "needs Kafka and an S3 server: cargo xtask tiered");
        stages.skip("crash", "takes a minute: cargo xtask crash");
    }
    stages.check_rows_in(&workspace::root().join("docs/reference/ci.md"));
    stages.finish()
}

/// Returns the stages that run in the background. Their reported time is only the final wait.
fn compile_only_tasks() -> Vec<String> {
    let mut tasks = vec!["lint-tools".into(), "semver".into()];
    tasks.extend(fuzz::missing().is_none().then(|| "fuzz --build-only".into()));
    tasks.push("macos".into());
    tasks
}

/// The number of crash states that are also compared with Kafka's loader.
const KAFKA_STATES: u64 = 80;

/// Runs the kill, power cut, crash, fault injection and fuzz stages, each with a time budget.
fn fault_stages(stages: &mut Stages) {
    stages.run("faults", "cargo xtask cluster --faults 5", crate::cluster::faults::run_short);
    let kill = flags::Kill { rounds: None, budget: Some(15), seed: None, append_to: None };
    stages.run("kill", "cargo xtask kill --budget 15", || kill::run(&kill));
    let sample = flags::Shortages { faults: None, all: false, seed: None };
    stages.run("shortages", "cargo xtask shortages", || crate::shortages::run(&sample));
    match power_cut::missing() {
        Some(reason) => stages.skip("power-cut", &reason),
        None => stages.run("power-cut", "cargo xtask power-cut", || {
            crate::run(flags::Xtask::from_vec(vec!["power-cut".into()])?.subcommand)
        }),
    }
    if let Some(reason) = crash::missing() {
        for name in ["crash", "mutants", "inject"] {
            stages.skip(name, &reason);
        }
    } else {
        let explore = |mutants, kafka| flags::Crash {
            mutants,
            budget: Some(30),
            seed: None,
            kafka,
            recover: None,
            workload: None,
            goes_on: false,
        };
        let repeat = format!("cargo xtask crash --budget 30 --kafka {KAFKA_STATES}");
        stages.run("crash", &repeat, || crash::run(&explore(false, Some(KAFKA_STATES))));
        stages.run("mutants", "cargo xtask crash --mutants", || crash::run(&explore(true, None)));
        for seed in [1, crash::STANDALONE_SEED] {
            let calls = flags::Inject { budget: Some(30), seed: Some(seed) };
            let repeat = format!("cargo xtask inject --budget 30 --seed {seed}");
            stages.run("inject", &repeat, || inject::run(&calls));
        }
    }
    match fuzz::missing() {
        Some(reason) => stages.skip("fuzz", &reason),
        None => stages.run("fuzz", "cargo xtask fuzz --smoke", || fuzz::run(&smoke())),
    }
}

/// Returns the flags for a one-minute run over all fuzz targets.
fn smoke() -> flags::Fuzz {
    flags::Fuzz {
        target: None,
        smoke: true,
        minutes: None,
        seed: None,
        keep: false,
        build_only: false,
    }
}

fn style_stages(stages: &mut Stages, full: bool) {
    let mut fmt = workspace::cargo();
    fmt.args(["fmt", "--all", "--check"]);
    stages.run("fmt", "cargo xtask fmt", || workspace::run(&mut fmt));
    for tool in [Tool::Taplo, Tool::Typos] {
        with_tool(stages, tool, full, tool.name(), "cargo xtask fmt", || {
            fmt::check_with(tool, true)
        });
    }
    with_tool(stages, Tool::Deny, full, "deny", "cargo xtask deny", || deny::run(false));
    stages.run("layers", "cargo xtask layers", layers::run);
    stages.run("house", "cargo xtask house", house::run);
    stages.run("spec", "cargo xtask spec", spec::run);
    stages.run("patches", "cargo xtask patches", check_patches);
    with_tool(stages, Tool::Promtool, full, "alerts", "cargo xtask alerts", alerts::run);
}

/// Checks that the patch of every mutant applies.
pub(crate) fn check_patches() -> Result<()> {
    let mut patches = crash::faults::patches();
    patches.extend(schedules::mutants::patches());
    patches.extend(crate::simulate::mutants::patches());
    patch::check(&patches)
}

/// Runs a stage that needs `tool`. A missing tool fails the stage with `full`, else skips it.
fn with_tool(
    stages: &mut Stages,
    tool: Tool,
    full: bool,
    name: &str,
    repeat: &str,
    stage: impl FnOnce() -> Result<()>,
) {
    match tool.missing() {
        Some(reason) if full => stages.run(name, &reason, || anyhow::bail!("{reason}")),
        Some(reason) => stages.skip(name, &reason),
        None => stages.run(name, repeat, stage),
    }
}

fn build_and_test(stages: &mut Stages, full: bool) {
    let mut test = workspace::cargo();
    test.args(["test", "--workspace", "--all-features", "--no-fail-fast", "--quiet"]);
    let repeat = workspace::shown(&test);
    stages.run("test", &repeat, || workspace::run(&mut test));
    stages.run("conformance", "cargo xtask conformance", || conformance::run(&[]));
    let released = flags::Compat { no_broker: !full, write: None, bin_dir: None };
    let repeat = if full { "cargo xtask compat" } else { "cargo xtask compat --no-broker" };
    stages.run("compat", repeat, || compat::run(&released));
    stages.run("replay", "cargo xtask replay", || replay::run(&[]));
    let compaction = || replay_compaction::run(&[]);
    stages.run("compaction", "cargo xtask replay-compaction", compaction);
}
