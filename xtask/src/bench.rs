//! `bench`: measures each operation against a minimal baseline in the same process.

mod append;
mod batches;
mod commit;
mod compact;
mod crc_pass;
mod growing;
mod io_count;
mod iterate;
mod leader;
mod log_dir;
mod lookup;
mod outcome;
mod pair;
mod random;
mod read;
mod recover;
mod rolls;
#[cfg(target_os = "linux")]
mod serve;
mod store;
mod verify;
mod vs_kafka;
mod walk;
mod workers;

use anyhow::{Result, bail};

use self::pair::{Bench, Outcome};
use crate::{flags, workspace};

/// Runs the benchmarks in a release build.
///
/// # Errors
///
/// Fails if a benchmark's validation is inactive or, with `--strict`, if a target is missed.
pub(crate) fn run(flags: &flags::Bench) -> Result<()> {
    if cfg!(debug_assertions) {
        return again_in_release(flags);
    }
    if !flags.json {
        println!("{}", Outcome::HEAD);
    }
    let only = flags.only.as_deref().unwrap_or_default();
    let mut below = 0;
    let mut report = |outcome: &Outcome| {
        below += usize::from(!outcome.reached());
        println!("{}", if flags.json { outcome.json() } else { outcome.line() });
    };
    if flags.vs_kafka {
        vs_kafka::run(only, &mut report)?;
    } else {
        let bench = Bench::new(flags.slices.unwrap_or(pair::MIN_ROUNDS));
        for (name, run) in GROUPS.into_iter().flatten().filter(|(name, _)| name.contains(only)) {
            report(&run(&bench, name)?);
        }
    }
    if below > 0 && flags.strict {
        bail!("{below} targets missed");
    }
    Ok(())
}

type Run = fn(&Bench, &'static str) -> Result<Outcome>;

/// The benchmarks of each module, lowest layer first.
const GROUPS: [&[(&str, Run)]; 13] = [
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
    #[cfg(not(target_os = "linux"))]
    &[],
];

fn again_in_release(flags: &flags::Bench) -> Result<()> {
    let mut again = workspace::cargo();
    again.args(["run", "--release", "--quiet", "--package", "xtask", "--", "bench"]);
    let switches =
        [(flags.vs_kafka, "--vs-kafka"), (flags.json, "--json"), (flags.strict, "--strict")];
    again.args(switches.into_iter().filter_map(|(is_on, name)| is_on.then_some(name)));
    if let Some(only) = &flags.only {
        again.args(["--only", only]);
    }
    if let Some(slices) = flags.slices {
        again.args(["--slices", &slices.to_string()]);
    }
    workspace::run(&mut again)
}
