//! `alluvium reindex`: which indexes it rebuilds and which it keeps.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use testkit::{at_offset, three_batches};

use crate::disk::{clean, copy, scratch, state};
use crate::process::run;

const LOG: &str = "t-0/00000000000000000000.log";

#[test]
fn reindex_replaces_what_a_rebuild_would_not_give() {
    let dir = copy("disk/clean");
    let index = dir.path().join("transactions-0/00000000000000000004.index");
    let sound = fs::read(&index).unwrap();
    let before = fs::read(index.with_extension("timeindex")).unwrap();
    let mut bytes = sound.clone();
    bytes[7] ^= 1;
    fs::write(&index, &bytes).unwrap();
    // The interval with which the golden topic was made.
    let interval = (64..=4096).step_by(16).map(|bytes| format!("index.interval.bytes={bytes}"));
    let setting = interval.into_iter().find(|setting| {
        let dry = run(&clean(), &["reindex", "--dry-run", "--set", setting, "transactions-0"]);
        dry.text().ends_with("no changes needed\n")
    });
    let setting = setting.expect("an interval that gives the golden indexes");
    let args = ["reindex", "--set", &setting, "transactions-0"];
    let dry = run(dir.path(), &[&args[..], &["--dry-run"]].concat());
    assert_eq!(
        dry.text(),
        "would rebuild the offset index of transactions-0/00000000000000000004.log\n"
    );
    assert_eq!(fs::read(&index).unwrap(), bytes);

    run(dir.path(), &args).exits(0);
    assert_eq!(fs::read(&index).unwrap(), sound);
    assert_eq!(fs::read(index.with_extension("timeindex")).unwrap(), before);
    assert_eq!(run(dir.path(), &["verify", "transactions-0"]).code, Some(0));
}

/// A rebuild stops at the first corrupt header.
#[test]
fn reindex_leaves_the_indexes_of_a_corrupt_log_alone() {
    let batch = |number: i64| at_offset(three_batches()[..118].to_vec(), 3 * number);
    let log: Vec<u8> = (0..50).flat_map(batch).collect();
    let dir = scratch(&[(LOG, &log), ("t-0/00000000000000000150.log", &batch(50))]);
    let args = ["reindex", "--set", "index.interval.bytes=100", "t-0"];
    assert_eq!(run(dir.path(), &args).code, Some(0));
    let whole = state(dir.path());
    let index = |dir: &TempDir| fs::read(dir.path().join(LOG).with_extension("index")).unwrap();
    assert_eq!(index(&dir).len(), 49 * 8);

    let mut damaged = log.clone();
    damaged[118 + 11] ^= 1;
    fs::write(dir.path().join(LOG), &damaged).unwrap();
    for more in [&["--dry-run"][..], &[]] {
        let left = run(dir.path(), &[&args[..], more].concat()).exits(1);
        assert_eq!(left.text(), format!("skipped the indexes of {LOG}: the segment is corrupt\n"));
        left.assert_stderr("00000000000000000000.log: byte ");
    }
    let changed = state(dir.path()).into_iter().filter(|file| !whole.contains(file));
    assert_eq!(changed.map(|(name, _)| name).collect::<Vec<_>>(), [Path::new(LOG)]);
    run(dir.path(), &["lookup", "t-0", "--offset", "149"]).exits(0);

    // A partial index is better than none.
    for extension in ["index", "timeindex"] {
        fs::remove_file(dir.path().join(LOG).with_extension(extension)).unwrap();
    }
    let made = run(dir.path(), &args).exits(1);
    assert!(made.text().starts_with("rebuilt offset and time index of "), "{}", made.text());
}
