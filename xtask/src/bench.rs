//! `bench`: measures each operation against a minimal baseline in the same process.

mod append;
mod batches;
pub(crate) mod broker;
pub(crate) mod cluster;
#[cfg(target_os = "linux")]
mod cold;
mod commit;
mod compact;
mod compressed;
mod contest;
pub(crate) mod corpus;
mod crc_pass;
mod growing;
mod io_count;
mod iterate;
mod leader;
mod limit;
mod log_dir;
mod lookup;
mod outcome;
mod pair;
mod random;
mod read;
mod recover;
mod results;
mod rolls;
mod scale;
mod search;
#[cfg(target_os = "linux")]
mod serve;
mod store;
mod tail;
mod tuning;
pub(crate) mod units;
mod verify;
mod vs_kafka;
mod vs_peers;
mod walk;
mod workers;

use std::path::PathBuf;

use anyhow::Result;

use self::pair::{Bench, Outcome};
use self::results::Results;
use crate::{flags, workspace};

/// Runs the benchmarks in a release build.
///
/// # Errors
///
/// Fails after the last benchmark if any failed or, with `--strict`, missed its target.
pub(crate) fn run(flags: &flags::Bench) -> Result<()> {
    if let Some(result) = search::run_as_cli() {
        return result;
    }
    if let Some(results) = &flags.report {
        let mut report = workspace::command(build_tool("report", "dev")?);
        return workspace::run(report.arg(std::path::absolute(results)?).arg("docs/reference"));
    }
    if flags.micro {
        return run_criterion(flags);
    }
    if cfg!(debug_assertions) && !flags.smoke {
        let mut again = workspace::cargo();
        again.args(["run", "--profile=bench", "--quiet", "--package", "xtask", "--"]);
        again.current_dir(std::env::current_dir()?);
        return workspace::run(again.args(std::env::args_os().skip(1)));
    }
    let bench = if flags.smoke { Bench::smoke() } else { Bench::new(flags.slices.unwrap_or(0)) };
    let mut results = Results::create(flags)?;
    if flags.all || flags.vs_kafka {
        vs_kafka::run(&bench, &mut results)?;
    }
    if flags.all || flags.vs_peers {
        vs_peers::run(&bench, &mut results)?;
    }
    if flags.all {
        broker::run(&bench, &mut results)?;
    }
    if flags.all || !(flags.vs_kafka || flags.vs_peers) {
        for (name, run) in GROUPS.iter().copied().flatten() {
            results.measure(name, || run(&bench, name))?;
        }
    }
    results.finish()
}

/// Runs every benchmark target that uses criterion. The other targets take different arguments.
fn run_criterion(flags: &flags::Bench) -> Result<()> {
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

type Run = fn(&Bench, &'static str) -> Result<Outcome>;

/// The benchmarks of each module, lowest layer first.
const GROUPS: &[&[(&str, Run)]] = &[
    walk::BENCHES,
    iterate::BENCHES,
    lookup::BENCHES,
    append::BENCHES,
    verify::BENCHES,
    leader::BENCHES,
    read::BENCHES,
    commit::BENCHES,
    recover::BENCHES,
    rolls::BENCHES,
    compact::BENCHES,
    #[cfg(target_os = "linux")]
    serve::BENCHES,
    store::BENCHES,
    compressed::BENCHES,
    #[cfg(target_os = "linux")]
    cold::BENCHES,
    tail::BENCHES,
    tuning::BENCHES,
    search::BENCHES,
    // Last, because deleting many files slows down inode allocation on ext4.
    scale::BENCHES,
];

/// Builds the separate workspace `xtask/NAME` and returns its executable.
fn build_tool(name: &str, profile: &str) -> Result<PathBuf> {
    let (mut cargo, target) = (workspace::cargo(), workspace::target().join(name));
    cargo.args(["build", "--quiet", "--profile", profile, "--target-dir"]).arg(&target);
    workspace::run(cargo.arg("--manifest-path").arg(format!("xtask/{name}/Cargo.toml")))?;
    let dir = if profile == "dev" { "debug" } else { profile };
    Ok(target.join(dir).join(format!("alluvium-{name}")))
}
