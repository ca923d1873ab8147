//! The tasks that check Alluvium, one module per subcommand. `cargo xtask` builds and starts this.
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "a command-line tool")]

mod clients;
mod cluster;
mod compat;
mod conformance;
mod crash;
mod damage;
mod drills;
mod entry_points;
mod file_systems;
mod frozen;
mod fuzz;
mod golden;
mod inject;
mod kill;
mod live;
mod load;
mod oracle;
mod power_cut;
mod replay;
mod replay_compaction;
mod schemas;
mod store_calls;
mod test_data;
mod tiered;

use xtask::flags::XtaskCmd as Cmd;

fn main() -> std::process::ExitCode {
    xtask::main(|command| match command {
        Cmd::Clients(flags) => clients::run(&flags),
        Cmd::Cluster(flags) => cluster::run(&flags),
        Cmd::Compat(flags) => compat::run(&flags),
        Cmd::Conformance(flags) => conformance::run(&flags.dirs),
        Cmd::Crash(flags) => crash::run(&flags),
        Cmd::Damage(flags) => damage::run(&flags),
        Cmd::Drills(flags) if flags.doctor => drills::startup::run(),
        Cmd::Drills(flags) => drills::run(flags.only.as_deref()),
        Cmd::FileSystems(flags) => file_systems::run(&flags),
        Cmd::Frozen(flags) => frozen::run(&flags),
        Cmd::Fuzz(flags) => fuzz::run(&flags),
        Cmd::Golden(flags) => golden::run(flags.check),
        Cmd::Inject(flags) => inject::run(&flags),
        Cmd::Kill(flags) => kill::run(&flags),
        Cmd::Live(flags) => live::run(flags.runs.unwrap_or(live::SHORT_RUNS)),
        Cmd::Load(flags) => load::run(flags.seconds.unwrap_or(20)),
        Cmd::Oracle(flags) => oracle::run(&flags),
        Cmd::PowerCut(flags) => power_cut::run(&flags),
        Cmd::Replay(flags) => replay::run(&flags.dirs),
        Cmd::ReplayCompaction(flags) => replay_compaction::run(&flags.dirs),
        Cmd::Schemas(flags) => schemas::run(flags.check),
        Cmd::Tiered(flags) => tiered::run(&flags),
        _ => anyhow::bail!("this task is not a check; run it with `cargo xtask`"),
    })
}
