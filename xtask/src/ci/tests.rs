//! Checks the stage tables.

use super::*;

/// The checks that `ci --full` runs in release de766fc0, at their sizes there or larger.
const RELEASED: [&str; 45] = [
    "fmt --check --only rustfmt",
    "fmt --check --only taplo",
    "fmt --check --only typos",
    "deny --offline",
    "alerts",
    "layers",
    "conventions",
    "spec",
    "patches",
    "test all-features",
    "conformance",
    "replay",
    "replay-compaction",
    "compat",
    "lint",
    "docs",
    "schedules",
    "features",
    "fallbacks",
    "packaged",
    "schemas --check",
    "oracle",
    "live",
    "strace",
    "clients",
    "clients --soak 20",
    "cluster",
    "tiered",
    "drills",
    "cluster --faults 5",
    "cluster --faults 3 --native",
    "kill --budget 15",
    "shortages",
    "power-cut",
    "crash --budget 30 --kafka 80",
    "crash --store --budget 25",
    "crash --mutants",
    "inject --budget 30 --seed {3n+1}",
    "inject --budget 30 --seed {3n+2}",
    "lint-tools",
    "raft-example",
    "semver",
    "macos",
    "fuzz --budget 1800",
    "stages",
];

fn parse(task: &str) -> flags::XtaskCmd {
    let words = task.split(' ').map(Into::into).collect();
    flags::Xtask::from_vec(words).expect(task).subcommand
}

fn selected(task: &str) -> Result<Vec<Stage>> {
    let flags::XtaskCmd::Ci(flags) = parse(task) else { panic!("{task}") };
    Ok(select(&flags)?.concat())
}

#[test]
fn every_released_stage_is_in_the_gate_or_in_a_campaign() {
    let stages = selected("ci --full").unwrap();
    let tasks: BTreeSet<_> =
        stages.iter().map(|it| it.task.trim_end_matches(" --seed {n}")).collect();
    assert_eq!(BTreeSet::from(RELEASED).len(), RELEASED.len());
    assert_eq!(&BTreeSet::from(RELEASED) - &tasks, BTreeSet::new());
    for stage in stages {
        parse(&stage.task_with(u32::MAX));
    }
}

#[test]
fn no_stage_of_the_gate_takes_a_seed_or_stops_by_the_clock() {
    use flags::XtaskCmd as Cmd;
    for stage in GATE.concat() {
        let is_repeatable = match parse(stage.task) {
            Cmd::Crash(it) => it.traces.is_some() && !it.store,
            Cmd::Inject(it) => it.budget.is_none(),
            Cmd::Clients(_)
            | Cmd::Cluster(_)
            | Cmd::Fuzz(_)
            | Cmd::Kill(_)
            | Cmd::Live(_)
            | Cmd::Load(_)
            | Cmd::PowerCut(_)
            | Cmd::Shortages(_) => false,
            _ => true,
        };
        assert!(is_repeatable && stage.task_with(1) == stage.task_with(2), "{stage:?}");
    }
}

#[test]
fn stages_are_selected_by_name() {
    let stages = selected("ci --only spec,lint,test --skip lint").unwrap();
    assert_eq!(stages.iter().map(|it| it.name).collect::<Vec<_>>(), ["spec", "test"]);
    assert!(selected("ci --skip tests").unwrap_err().to_string().contains("unknown stage `tests`"));
}
