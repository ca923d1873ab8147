//! `alluvium residency` reports cached pages without changing the cache.

use std::fs::{self, File};
use std::path::Path;

use alluvium_segment::page_cache;
use serde_json::Value;
use tempfile::TempDir;

use crate::disk::scratch_on_disk;
use crate::process::run;

const LOG: &str = "t-0/00000000000000000000.log";

/// Pages of the log, of 4 KiB.
const PAGES: u64 = 64;

/// Creates an uncached log of zeros. Returns `None` on an in-memory file system.
fn cold() -> Option<TempDir> {
    alluvium_platform::seccomp::allow_cache_queries();
    let dir = scratch_on_disk(&[(LOG, &vec![0; 4096 * usize::try_from(PAGES).unwrap()])]);
    let file = File::open(dir.path().join(LOG)).unwrap();
    file.sync_all().unwrap();
    page_cache::drop_pages(&file, &(0..4096 * PAGES)).unwrap();
    let left = page_cache::residency(&file, 0..4096 * PAGES).unwrap().resident_count();
    (left == 0).then_some(dir)
}

fn objects(dir: &Path, args: &[&str]) -> Vec<Value> {
    run(dir, &[&["residency", "--json"][..], args].concat()).exits(0).objects()
}

#[test]
fn a_log_that_was_just_written_is_in_memory() {
    let dir = scratch_on_disk(&[(LOG, &[1; 10_000]), ("t-0/00000000000000000000.index", &[0; 8])]);
    let lines = objects(dir.path(), &["t-0"]);
    assert_eq!((&lines[0]["pages"], &lines[0]["resident_pages"]), (&3.into(), &3.into()));
    assert_eq!(lines[0]["resident"], serde_json::json!([[0, 3]]));
    let total = &lines[1]["total"];
    assert_eq!(total["segments"], 1);
    assert_eq!(total["logs"]["resident_bytes"], 10_000, "the last page counts as far as the file");
    assert_eq!(total["indexes"]["resident_pages"], 1);
    let text = run(dir.path(), &["residency", "."]);
    text.assert_stdout("100 %");
    text.assert_stdout("[███]\n");
    assert!(text.text().ends_with("9.7 KiB of 9.7 KiB of logs in memory, 1 segment\n"));
}

#[test]
fn the_strip_shows_where_the_pages_are_and_asking_brings_none() {
    let Some(dir) = cold() else { return };
    for _ in 0..2 {
        let lines = objects(dir.path(), &["."]);
        assert_eq!(lines[0]["resident_pages"], 0);
    }
    // Read ahead of one page may bring a few more.
    let file = File::open(dir.path().join(LOG)).unwrap();
    let mut page = [0; 4096];
    std::os::unix::fs::FileExt::read_exact_at(&file, &mut page, 4096 * (PAGES - 1)).unwrap();
    let lines = objects(dir.path(), &["."]);
    let resident = lines[0]["resident_pages"].as_u64().unwrap();
    assert!((1..PAGES).contains(&resident), "{resident}");
    let text = run(dir.path(), &["residency", "--width", "8", "t-0"]);
    let strip = text.text().split('[').nth(1).unwrap().split(']').next().unwrap();
    assert_eq!(strip.chars().count(), 8);
    assert!(strip.starts_with('·') && !strip.ends_with('·'), "{strip}");
}

#[test]
fn residency_accepts_an_empty_log_and_rejects_a_non_kafka_directory() {
    let dir = scratch_on_disk(&[(LOG, b""), ("x/y", b"")]);
    run(dir.path(), &["residency", "t-0"]).exits(0).assert_stdout("[]\n");
    assert_eq!(run(dir.path(), &["residency", "x"]).code, Some(2));
    assert_eq!(run(dir.path(), &["residency", "--width", "0", "t-0"]).code, Some(2));
    fs::remove_file(dir.path().join(LOG)).unwrap();
    fs::create_dir(dir.path().join(LOG)).unwrap();
    assert!(run(dir.path(), &["residency", "."]).code.is_some());
}
