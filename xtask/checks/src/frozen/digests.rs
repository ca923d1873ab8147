//! Compares the frozen files with `SHA256SUMS`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use sha2::{Digest, Sha256};
use xtask::workspace;

use super::upgrade_steps::{HEADING, UpgradeSteps};

/// Checks that no file was edited, added or deleted, except a program that an upgrade step names.
pub(super) fn check(frozen: &Path, steps: &UpgradeSteps) -> Result<()> {
    let mut listed = BTreeMap::new();
    for line in fs::read_to_string(frozen.join("SHA256SUMS"))?.lines() {
        let (digest, file) = line.split_once("  ").context("a line has no file name")?;
        listed.insert(file.to_owned(), digest.to_owned());
    }
    let mut found = BTreeMap::new();
    for dir in ["names", "programs"] {
        for path in workspace::entries(&frozen.join(dir))? {
            let digest = Sha256::digest(fs::read(&path)?);
            found.insert(format!("{dir}/{}", workspace::name(&path)), format!("{digest:x}"));
        }
    }
    let is_announced =
        |file: &str| file.strip_prefix("programs/").is_some_and(|it| steps.mention(it));
    let files = listed.keys().chain(found.keys());
    let changed: BTreeSet<_> =
        files.filter(|it| listed.get(*it) != found.get(*it) && !is_announced(it)).collect();
    ensure!(
        changed.is_empty(),
        "{changed:?} in xtask/frozen differ from SHA256SUMS; restore a list of names, and name a \
         program's file in backticks under `{HEADING}` in a changelog"
    );
    Ok(())
}

#[test]
fn a_changed_program_needs_an_upgrade_step_and_a_list_never_changes() {
    const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    for file in ["names/list.txt", "programs/a.rs"].map(path) {
        fs::create_dir(file.parent().unwrap()).unwrap();
        fs::write(file, "").unwrap();
    }
    let sums = format!("{EMPTY}  names/list.txt\n{EMPTY}  programs/a.rs\n");
    fs::write(path("SHA256SUMS"), sums).unwrap();
    let passes = || {
        let changelogs = ["", "\n## 2\n### Upgrade steps\n`a.rs`, `list.txt`"];
        changelogs.map(|it| check(dir.path(), &UpgradeSteps::of(&[it])).is_ok())
    };
    assert_eq!(passes(), [true, true]);
    fs::write(path("programs/a.rs"), "edited").unwrap();
    assert_eq!(passes(), [false, true]);
    fs::remove_file(path("programs/a.rs")).unwrap();
    assert_eq!(passes(), [false, true]);
    fs::write(path("names/list.txt"), "edited").unwrap();
    assert_eq!(passes(), [false, false]);
}
