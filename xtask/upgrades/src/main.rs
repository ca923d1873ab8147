//! Runs the same programs on several builds of the crates, and compares the records that remain.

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
        [mode @ ("check" | "find"), seed, count, subject, ref releases @ ..] => {
            let (builds, count) = (Builds { subject, releases }, count.parse()?);
            let seeds = (seed.parse()?..).take(count);
            let random = builds.losses(seeds.map(Program::random))?;
            let known = builds.losses(regressions::all())?;
            if mode == "find" {
                ensure!(known.len() == regressions::all().len(), "found only {known:#?}");
                ensure!(!random.is_empty(), "no random program loses a record");
                let (known, random) = (known.len(), random.len());
                println!("handover: {known} known and {random} random programs lose records");
            } else {
                let losses = [known, random].concat();
                ensure!(losses.is_empty(), "{}", losses.join("\n"));
                println!("handover: {count} programs keep every record that a release keeps");
            }
            Ok(())
        }
        _ => bail!("usage: xtask-upgrades check|find SEED COUNT SUBJECT RELEASE..."),
    }
}
