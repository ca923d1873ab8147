//! `compat`: checks that data and names from release 0.1.0 still work.
//!
//! The fixture holds directories that the release wrote, each with a description of its contents
//! taken before shutdown. The check opens the directories and compares the descriptions.

mod broker;
mod logs;
mod names;
mod workload;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::golden::pack;
use crate::tally::{Tally, same_text};
use crate::{flags, workspace};

/// The commit of release 0.1.0, which is the baseline for the API and for the data.
pub(crate) const RELEASE: &str = "5075ebe";

const FIXTURE: &str = "xtask/golden/alluvium-0.1.0";

/// Runs the checks, or writes a new fixture with `--write`.
pub(crate) fn run(flags: &flags::Compat) -> Result<()> {
    let work = workspace::scratch().join("compat");
    if let Some(fixture) = &flags.write {
        return write(&work, fixture);
    }
    let fixture = workspace::root().join(FIXTURE);
    pack::unpack(&fixture.join("data.tar.zst"), &work)?;
    let mut tally = Tally::default();
    names::check(&fixture, &mut tally)?;
    logs::check(&work, &mut tally);
    if flags.no_broker {
        tally.skip("broker", "--no-broker was given");
    } else {
        tally.check("broker", broker::check(&work));
        tally.check("broker flags", names::check_broker_flags(&fixture));
    }
    tally.finish()
}

fn write(work: &Path, fixture: &Path) -> Result<()> {
    // A released fixture must never be replaced by the output of newer code.
    fs::create_dir(fixture).with_context(|| format!("cannot create {}", fixture.display()))?;
    workspace::empty_dir(work)?;
    logs::write(work)?;
    broker::write(work)?;
    names::write(fixture)?;
    pack::pack(work, &fixture.join("data.tar.zst"))
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Stores the description of `dir` next to it.
fn record(dir: &Path, description: &str) -> Result<()> {
    let path = dir.with_extension("txt");
    fs::write(&path, description).with_context(|| format!("cannot write {}", path.display()))
}

/// Compares a description of `dir` with the stored one.
fn compare(dir: &Path, description: &str) -> Result<()> {
    same_text(description.as_bytes(), read(&dir.with_extension("txt"))?.as_bytes())
}
