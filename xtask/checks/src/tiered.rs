//! `tiered`: checks tiered storage against Kafka with Aiven's plugin, and on a loopback S3 server.

mod backups;
mod cli;
mod client;
mod faults;
mod fixture;
pub(crate) mod interop;
mod kills;
mod proxy;
mod s3;
mod scale;

use std::path::{self, Path};
use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};
use xtask::{flags, workspace};
use xtask_rig::tally::Tally;

use self::fixture::Fixture;
use self::s3::S3;

/// A claim and the function that checks it.
type Check = (&'static str, fn(&mut Fixture<'_>) -> Result<()>);

/// The part that runs Kafka.
const KAFKA: &str = "kafka";

const S3_PARTS: [(&str, &[Check]); 4] = [
    ("faults", faults::CHECKS),
    ("backup", backups::CHECKS),
    ("kills", kills::CHECKS),
    ("scale", scale::CHECKS),
];

/// Runs the selected parts and prints `N passed, M failed`.
pub(crate) fn run(flags: &flags::Tiered) -> Result<()> {
    let known: Vec<_> = [KAFKA].into_iter().chain(S3_PARTS.map(|it| it.0)).collect();
    let only = flags.only.clone().unwrap_or_else(|| known.join(","));
    let selected: Vec<_> = only.split(',').map(str::trim).collect();
    for name in &selected {
        ensure!(known.contains(name), "unknown part `{name}`; the parts are {}", known.join(", "));
    }
    let bin = path::absolute(if let Some(dir) = &flags.bin_dir {
        dir.clone()
    } else {
        workspace::build_with_all_features("alluvium", "tiered_log")?;
        workspace::build_with_all_features("alluvium-broker", "tiered_log")?.with_file_name("")
    })?;
    thread::scope(|scope| {
        let kafka = scope.spawn(|| {
            let mut tally = Tally::default();
            if selected.contains(&KAFKA)
                && let Err(error) = interop::run(&bin, &mut tally)
            {
                tally.check("the Kafka cluster starts", Err(error));
            }
            tally
        });
        let mut tally = Tally::default();
        if selected != [KAFKA]
            && let Err(error) = run_on_s3(&bin, &selected, &mut tally)
        {
            tally.check("the S3 server starts", Err(error));
        }
        tally.merge(&kafka.join().expect("no check panics")).finish()
    })
}

fn run_on_s3(bin: &Path, selected: &[&str], tally: &mut Tally) -> Result<()> {
    let dir = path::absolute(workspace::scratch().join("tiered"))?;
    workspace::empty_dir(&dir)?;
    let s3 = S3::start(&dir)?;
    for (part, checks) in S3_PARTS.into_iter().filter(|it| selected.contains(&it.0)) {
        for (index, (claim, check)) in checks.iter().enumerate() {
            report(tally, part, claim, || {
                let mut fixture = Fixture::new(&s3, bin, dir.join(format!("{part}-{index}")))?;
                check(&mut fixture)?;
                fixture.check_output()
            });
        }
    }
    Ok(())
}

pub(crate) fn report(
    tally: &mut Tally,
    part: &str,
    claim: &str,
    check: impl FnOnce() -> Result<()>,
) {
    let start = Instant::now();
    let result = check().inspect(|()| {
        println!("ok {:>5.1} s  {part}: {claim}", start.elapsed().as_secs_f64());
    });
    tally.check(&format!("{part}: {claim}"), result);
}
