//! Runs the same programs on two builds of the crates, and compares the records that remain.
//!
//! The baseline is the last release's build of this executable. The arguments and the output of
//! `run` must therefore stay compatible with it.

mod compare;
mod execute;
mod program;
mod regressions;

use std::path::Path;

use anyhow::{Result, bail, ensure};

use compare::Builds;
use program::Program;

fn main() -> Result<()> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["run", dir, program, from, to] => {
            let program = serde_json::from_str(program)?;
            let run = |index| execute::run(Path::new(dir), &program, index);
            let results: Vec<_> = (from.parse()?..to.parse()?).map(run).collect::<Result<_>>()?;
            println!("{}", serde_json::to_string(&results)?);
            Ok(())
        }
        ["check", seed, count, subject, baseline] => {
            let count = count.parse()?;
            let random = (seed.parse()?..).take(count).map(Program::random);
            let programs = regressions::all().into_iter().chain(random);
            let losses = Builds { subject, baseline }.losses(programs)?;
            ensure!(losses.is_empty(), "{}", losses.join("\n"));
            println!("handover: {count} programs keep every record that the last release keeps");
            Ok(())
        }
        _ => bail!("usage: xtask-upgrades check SEED COUNT SUBJECT BASELINE"),
    }
}
