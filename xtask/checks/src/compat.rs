//! `compat`: checks that the data of each release still opens.
//!
//! A fixture holds directories that a release wrote, each with the release's own description of
//! its contents. The check opens the directories and compares the descriptions.

mod broker;
mod cli;
mod format3;
mod format4;
mod format5;
mod format6;
mod format7;
mod format8;
mod logs;
mod store_workload;
mod stores;
mod tally;
mod workload;

use std::path::{self, Path, PathBuf};
use std::{panic, thread};

use anyhow::Result;
use fs_err as fs;
use xtask::release::{RELEASES, Release};
use xtask::{flags, workspace};
use xtask_rig::kafka::Kafka;
use xtask_rig::tally::{Tally, same_text};

use self::tally::ReleaseTally;
use crate::conformance::Alluvium;
use crate::golden::pack;

/// Runs the checks, or writes a new fixture with `--write`.
pub(crate) fn run(flags: &flags::Compat) -> Result<()> {
    if let Some(dir) = &flags.write_in {
        if dir.ends_with(format4::workload::MANY_KILLED) {
            return format4::workload::write_until_killed(dir);
        }
        return format3::workload::write_until_killed(dir);
    }
    let executable = |name| match &flags.bin_dir {
        Some(dir) => Ok(path::absolute(dir.join(name))?),
        None => workspace::build_executable(name),
    };
    let cli = executable("alluvium")?;
    let work = path::absolute(workspace::scratch().join("compat"))?;
    if let Some(fixture) = &flags.write {
        // Backup runs record the path of their source, which must not name the checkout.
        let work = tempfile::tempdir()?;
        return write(&work.path().join("fixture"), fixture, &cli, &executable("alluvium-broker")?);
    }
    let alluvium = Alluvium::at(cli);
    let broker = if flags.no_broker {
        None
    } else {
        Some((executable("alluvium-broker")?, Kafka::ready()?))
    };
    let check = |it: &Release| check(it, &work.join(it.commit), &alluvium, broker.as_ref());
    thread::scope(|scope| {
        let threads = RELEASES.each_ref().map(|it| (it, scope.spawn(move || check(it))));
        let mut total = Tally::default();
        for (Release { format, commit, .. }, thread) in threads {
            let tally = thread.join().unwrap_or_else(|payload| panic::resume_unwind(payload))?;
            println!("format {format}, written by {commit}: {} checks", tally.checks());
            total = total.merge(&tally);
        }
        total.finish()
    })
}

fn check(
    release: &Release,
    work: &Path,
    alluvium: &Alluvium,
    broker: Option<&(PathBuf, Kafka)>,
) -> Result<Tally> {
    pack::unpack(&release.dir().join("data.tar.zst"), work)?;
    let mut tally = ReleaseTally { format: release.format, counts: Tally::default() };
    logs::check(work, release.format, alluvium, &mut tally);
    tally.check("broker, verify", cli::verify(alluvium, &work.join("broker")));
    if release.format >= 8 {
        format8::check(work, alluvium, &mut tally);
    }
    if release.format >= 7 {
        format7::check(work, alluvium, &mut tally);
    }
    if release.format >= 6 {
        format6::check(work, alluvium, &mut tally);
    }
    if release.format >= 5 {
        format5::check(work, alluvium, &mut tally);
    }
    if release.format >= 4 {
        format4::check(work, alluvium, &mut tally);
    }
    if release.format >= 3 {
        format3::check(work, alluvium, &mut tally);
    }
    if release.format >= 2 {
        stores::check(work, alluvium, &mut tally);
        tally.check("group offsets", broker::check_stored_offsets(work, alluvium));
    }
    if let Some((broker, kafka)) = broker {
        tally.check("broker", broker::check(work, broker, kafka));
    } else {
        tally.counts.skip("broker", "--no-broker was given");
    }
    Ok(tally.counts)
}

fn write(work: &Path, fixture: &Path, cli: &Path, broker: &Path) -> Result<()> {
    let alluvium = &Alluvium::at(cli.into());
    // A released fixture must never be replaced by the output of newer code.
    fs::create_dir(fixture)?;
    workspace::empty_dir(work)?;
    logs::write(work, alluvium)?;
    store_workload::write(work, alluvium)?;
    stores::record_all(work, alluvium)?;
    format3::workload::write(work, alluvium)?;
    format3::record_all(work, alluvium)?;
    format4::workload::write(work, cli)?;
    format4::record_all(work)?;
    format5::write(work, alluvium)?;
    format6::write(work, broker)?;
    format7::write(work)?;
    format8::write(work)?;
    broker::write(work, broker, alluvium)?;
    pack::pack(work, &fixture.join("data.tar.zst"))
}

fn read(path: &Path) -> Result<String> {
    Ok(fs::read_to_string(path)?)
}

/// Stores the description of `dir` next to it.
fn record(dir: &Path, description: &str) -> Result<()> {
    let path = dir.with_extension("txt");
    Ok(fs::write(&path, description)?)
}

/// Compares a description of `dir` with the stored one.
fn compare(dir: &Path, description: &str) -> Result<()> {
    same_text(description.as_bytes(), read(&dir.with_extension("txt"))?.as_bytes())
}
