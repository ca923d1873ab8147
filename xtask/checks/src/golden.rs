//! `golden`: regenerates the committed fixtures with a real Kafka.

mod check;
mod disk;
mod legacy;
pub(crate) mod pack;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err as fs;

pub(crate) use self::disk::make as make_disk;
use xtask::workspace;
use xtask_rig::kafka::{self, Kafka};

/// The seed of the committed disk.
const SEED: u64 = 1;

/// The archives that `conformance` reads, without `.tar.zst`.
const DISKS: [&str; 2] = ["disk", "legacy"];

/// All sets.
const SETS: [&str; 4] = ["disk", "legacy", "traces", "compaction"];

/// The table of config values that Kafka accepts and rejects.
const SETTINGS: &str = "log-manager/node/tests/golden/4.4.0/settings.tsv";

/// Regenerates and replaces all fixtures. With `check`, compares their deterministic parts instead.
pub(crate) fn run(check: bool) -> Result<()> {
    let kafka = Kafka::ready()?;
    let work = workspace::scratch().join("golden");
    workspace::empty_dir(&work)?;
    driven(&kafka, "harness.Traces", &work.join("traces"))?;
    driven(&kafka, "harness.Cleanings", &work.join("compaction"))?;
    legacy::make(&kafka, &work.join("legacy"))?;
    disk::make(&kafka, SEED, &work)?;
    println!("golden: harness.Settings");
    let (settings, answers) = (workspace::root().join(SETTINGS), work.join("settings.tsv"));
    workspace::run(kafka.java("harness.Settings").arg(&settings).arg(&answers))?;
    if check {
        return check::compare(&work);
    }
    fs::copy(&answers, &settings)?;
    for set in SETS {
        let file = packed(set);
        pack::pack(&work.join(set), &file)?;
        let bytes = fs::metadata(&file).with_context(|| format!("no {}", file.display()))?.len();
        println!("golden: {} is {} KiB", file.display(), bytes / 1024);
    }
    Ok(())
}

/// Generates a fixture with a harness class that needs no broker.
fn driven(kafka: &Kafka, main: &str, out: &Path) -> Result<()> {
    println!("golden: {main}");
    workspace::run(kafka.java(main).arg(SEED.to_string()).arg(out))
}

/// Unpacks the fixtures for `conformance` and returns their directories.
pub(crate) fn unpacked() -> Result<Vec<PathBuf>> {
    DISKS.into_iter().map(unpack).collect()
}

/// Unpacks the fixtures for `replay` and returns their directories.
pub(crate) fn traces() -> Result<Vec<PathBuf>> {
    workspace::entries(&unpack("traces")?)
}

/// Unpacks one of the [`SETS`] and returns its directory.
pub(crate) fn unpack(set: &str) -> Result<PathBuf> {
    let dir = workspace::scratch().join("golden-unpacked").join(set);
    pack::unpack(&packed(set), &dir).map(|()| dir)
}

fn packed(set: &str) -> PathBuf {
    let dir = workspace::root().join("xtask/golden").join(kafka::VERSION);
    dir.join(Path::new(set).with_extension("tar.zst"))
}
