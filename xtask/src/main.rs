//! Repository tasks, one module per subcommand. See `cargo xtask --help`.
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool")]

use std::process::ExitCode;

mod alerts;
mod allocations;
mod background;
mod bench;
mod ci;
mod clients;
mod cluster;
mod compat;
mod conformance;
mod crash;
mod demo;
mod deny;
mod docs;
mod example_broker;
mod features;
mod flags;
mod fmt;
mod fuzz;
mod golden;
mod house;
mod inject;
mod kafka;
mod kill;
mod ktls;
mod layers;
mod lint;
mod live;
mod load;
mod many;
mod mutants;
mod oracle;
mod packaged;
mod patch;
mod portable;
mod power_cut;
mod proof;
mod replay;
mod replay_compaction;
mod schedules;
mod schemas;
mod semver;
mod shortages;
mod simulate;
mod spec;
mod stage;
mod strace;
mod tally;
mod tiered;
mod tools;
mod workspace;

fn main() -> ExitCode {
    let flags = flags::Xtask::from_env_or_exit();
    match run(flags.subcommand) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: flags::XtaskCmd) -> anyhow::Result<()> {
    use flags::XtaskCmd as Cmd;
    match command {
        Cmd::Ci(ci) => ci::run(&ci),
        Cmd::Demo(demo) => demo::run(&demo),
        Cmd::Fmt(fmt) => fmt::run(fmt.check),
        Cmd::Lint(_) => lint::run(),
        Cmd::LintTools(_) => lint::tools(),
        Cmd::Docs(_) => docs::run(),
        Cmd::Layers(_) => layers::run(),
        Cmd::House(_) => house::run(),
        Cmd::Patches(_) => ci::check_patches(),
        Cmd::Alerts(_) => alerts::run(),
        Cmd::Spec(_) => spec::run(),
        Cmd::Schemas(flags) => schemas::run(flags.check),
        Cmd::Features(_) => features::run(),
        Cmd::Fallbacks(_) => portable::fallbacks(),
        Cmd::Macos(_) => portable::macos(),
        Cmd::Packaged(_) => packaged::run(),
        Cmd::Deny(deny) => deny::run(deny.advisories),
        Cmd::Compat(compat) => compat::run(&compat),
        Cmd::Semver(semver) => semver::run(&semver),
        Cmd::Schedules(schedules) => schedules::run(&schedules),
        Cmd::Simulate(simulate) => simulate::run(&simulate),
        Cmd::Mutants(mutants) => mutants::run(&mutants),
        Cmd::Golden(golden) => golden::run(golden.check),
        Cmd::Oracle(oracle) => oracle::run(&oracle),
        Cmd::Bench(bench) => bench::run(&bench),
        Cmd::Crash(crash) => crash::run(&crash),
        Cmd::Fuzz(fuzz) => fuzz::run(&fuzz),
        Cmd::Inject(inject) => inject::run(&inject),
        Cmd::Kill(kill) => kill::run(&kill),
        Cmd::PowerCut(flags) => power_cut::run(&flags),
        Cmd::Shortages(flags) => shortages::run(&flags),
        Cmd::Ktls(_) => ktls::run(),
        Cmd::Strace(strace) => strace::run(strace.mib),
        Cmd::Clients(clients) => clients::run(&clients),
        Cmd::Cluster(cluster) => cluster::run(&cluster),
        Cmd::Tiered(tiered) => tiered::run(&tiered),
        Cmd::Replay(replay) => replay::run(&replay.dirs),
        Cmd::ReplayCompaction(replay) => replay_compaction::run(&replay.dirs),
        Cmd::ManyPartitions(many) => many::run(&many),
        Cmd::Live(live) => live::run(live.runs.unwrap_or(live::SHORT_RUNS)),
        Cmd::Load(load) => load::run(load.seconds.unwrap_or(20)),
        Cmd::Conformance(conformance) => conformance::run(&conformance.dirs),
    }
}
