//! The output and effects of `alluvium compact`.

use std::fs;
use std::path::Path;

use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord, Timestamp};
use tempfile::TempDir;

use crate::disk::{self, metadata, state_but_lock, write_metadata};
use crate::fixture::patched;
use crate::process::{Run, run};

/// A copy of the clean disk, relabelled as a `ZooKeeper` broker's because it has no metadata log.
fn copy() -> TempDir {
    let dir = disk::copy("disk/clean");
    fs::write(dir.path().join("meta.properties"), "version=0\nbroker.id=1\n").unwrap();
    dir
}

fn compact(dir: &Path, args: &[&str]) -> Run {
    let policy = ["--set", "cleanup.policy=compact"];
    run(dir, &[&["compact", "--now", "1900000000000"], &policy[..], args].concat())
}

/// Returns the latest value and offset of each key.
fn newest(dir: &Path, partition: &str) -> Vec<String> {
    let args = ["dump", "--format", "jsonl", "--isolation", "read_committed", partition];
    let dumped = run(dir, &args).exits(0);
    let key = |line: &str| line.split("\"key\":").nth(1)?.split(',').next().map(str::to_owned);
    let mut newest = std::collections::BTreeMap::new();
    for line in dumped.text().lines().skip(1) {
        newest.insert(key(line), line.to_owned());
    }
    newest.into_values().collect()
}

#[test]
fn a_dry_run_changes_nothing_and_explains_the_range() {
    let dir = copy();
    let before = state_but_lock(dir.path());
    let run = compact(dir.path(), &["--dry-run", "--explain", "plain-0"]).exits(0);
    run.assert_stdout("no cleaner checkpoint");
    run.assert_stdout("the active segment begins there");
    run.assert_stdout("would keep");
    assert!(state_but_lock(dir.path()) == before, "no byte changes");
    assert!(!dir.path().join(".lock").exists());
}

#[test]
fn a_run_keeps_the_newest_record_of_every_key_and_moves_the_checkpoint() {
    let dir = copy();
    let before = newest(dir.path(), "transactions-0");
    let args = ["--set", "delete.retention.ms=0", "transactions-0"];
    compact(dir.path(), &args).exits(0).assert_stdout("131 B of 524 B");
    let keyed = |lines: &[String]| -> Vec<String> {
        lines.iter().filter(|line| !line.contains("\"key\":null")).cloned().collect()
    };
    assert_eq!(keyed(&newest(dir.path(), "transactions-0")), keyed(&before));
    let checkpoint = fs::read_to_string(dir.path().join("cleaner-offset-checkpoint")).unwrap();
    assert!(checkpoint.contains("transactions 0 4"), "{checkpoint}");
    run(dir.path(), &["verify", "."]).exits(0);
    compact(dir.path(), &args).assert_stdout("nothing to clean");
}

#[test]
fn corruption_exits_with_1_and_leaves_the_partition() {
    let dir = copy();
    let log = dir.path().join("plain-0/00000000000000000000.log");
    testkit::flip(&log, 100, 1);
    let before = state_but_lock(dir.path());
    compact(dir.path(), &["plain-0"]).exits(1).assert_stderr("00000000000000000000.log");
    assert!(state_but_lock(dir.path()) == before, "no byte changes");
}

#[test]
fn an_interrupted_change_is_left_for_recovery() {
    let dir = copy();
    let swap = dir.path().join("plain-0/00000000000000000000.log.swap");
    fs::write(&swap, b"").unwrap();
    compact(dir.path(), &["plain-0"]).exits(2).assert_stderr("run alluvium recover first");
}

/// The clean disk, with a metadata log in which the topic `transactions` has these settings.
fn with_settings(settings: &[(&str, &str)]) -> TempDir {
    let of_topic: Vec<_> =
        settings.iter().map(|(key, value)| ("transactions", *key, *value)).collect();
    let dir = copy();
    write_metadata(dir.path(), &metadata(&["transactions"], &of_topic));
    dir
}

#[test]
fn topic_config_comes_from_the_metadata_log_and_set_overrides_it() {
    let compacted = ("cleanup.policy", "compact");
    let args = ["--dry-run", "--explain", "transactions-0"];
    let dir = with_settings(&[compacted, ("delete.retention.ms", "0")]);
    let now = compact(dir.path(), &args);
    assert!(now.text().contains("131 B of 524 B"), "{}{}", now.text(), now.stderr);

    let ten_years = "315360000000";
    let dir = with_settings(&[compacted, ("min.compaction.lag.ms", ten_years)]);
    let young = compact(dir.path(), &args).exits(0);
    young.assert_stdout("nothing to clean, clean up to 0");
    let why = "up to 0: records there are younger than min.compaction.lag.ms, 315360000000";
    young.assert_stdout(why);
    let set = [&["--set", "min.compaction.lag.ms=0"][..], &args].concat();
    assert!(compact(dir.path(), &set).text().contains("dirty from 0 up to 4"));
}

#[test]
fn the_report_shows_whether_a_broker_would_clean_by_ratio_or_by_age() {
    let dir = copy();
    let explain = |args: &[&str]| {
        let all = [&["--dry-run", "--explain"][..], args, &["transactions-0"]].concat();
        compact(dir.path(), &all).text().to_owned()
    };
    let text = explain(&[]);
    assert!(
        text.contains("dirty ratio 1.00, above min.cleanable.dirty.ratio 0.5: a broker cleans")
    );
    assert!(!text.contains("max.compaction.lag.ms"), "{text}");
    let text = explain(&[
        "--set",
        "min.cleanable.dirty.ratio=1.0",
        "--set",
        "max.compaction.lag.ms=86400000",
    ]);
    assert!(text.contains("not above min.cleanable.dirty.ratio 1: a broker waits"), "{text}");
    assert!(text.contains("late for max.compaction.lag.ms, 86400000: a broker cleans"), "{text}");
}

#[test]
fn a_topic_that_is_known_not_to_be_compacted_is_refused() {
    let dir = with_settings(&[("retention.ms", "1")]);
    let before = state_but_lock(dir.path());
    fs::write(dir.path().join("server"), "num.partitions=1\n").unwrap();
    run(dir.path(), &["compact", "transactions-0"]).exits(2).assert_stderr("cleanup.policy");
    let refused = run(dir.path(), &["compact", "--config=server", "transactions-0"]).exits(2);
    refused.assert_stderr("its topic is not compacted");
    fs::remove_file(dir.path().join("server")).unwrap();
    assert!(state_but_lock(dir.path()) == before, "no byte changes");
    let forced = ["--dry-run", "--set", "cleanup.policy=compact", "transactions-0"];
    assert_eq!(compact(dir.path(), &forced).code, Some(0));
}

#[test]
fn a_log_directory_is_refused_as_by_every_command_for_one_partition() {
    let dir = copy();
    compact(dir.path(), &["."]).exits(2).assert_stderr("partition");
}

#[test]
fn a_batch_below_its_segment_exits_with_1_and_changes_no_byte() {
    // 1.2 MB of ten records: each segment is a group of its own, or all are one.
    let value = vec![b'v'; 120_000];
    let records = |base: i64, count: i64| {
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(base)));
        for offset in base..base + count {
            let key = format!("key {offset}");
            builder.append(&SimpleRecord::new().key(key.as_bytes()).value(&value)).unwrap();
        }
        builder.finish().unwrap().to_vec()
    };
    let dir = disk::scratch(&[
        ("t-0/00000000000000000000.log", &records(0, 10)),
        ("t-0/00000000000000000010.log", &[records(5, 1), records(10, 10)].concat()),
        ("t-0/00000000000000000020.log", &records(20, 1)),
    ]);
    let before = state_but_lock(dir.path());
    for bytes in ["segment.bytes=1048576", "segment.bytes=1073741824"] {
        let run = compact(dir.path(), &["--set", bytes, "t-0"]).exits(1);
        let named =
            run.stderr.contains("00000000000000000010.log") && run.stderr.contains("byte 0");
        assert!(named, "{}", run.stderr);
        assert!(state_but_lock(dir.path()) == before, "no byte changes");
    }
}

#[test]
fn memory_beyond_all_bounds_and_a_time_before_1970_are_wrong_usage() {
    let dir = copy();
    let before = state_but_lock(dir.path());
    let bad = ["--map-bytes=18446744073709551615", "--map-bytes=1099511627776", "--map-bytes=0"];
    for arg in bad {
        compact(dir.path(), &[arg, "plain-0"]).exits(2).assert_stderr("--map-bytes");
    }
    run(dir.path(), &["compact", "--now=-1", "plain-0"]).exits(2).assert_stderr("--now");
    assert!(state_but_lock(dir.path()) == before, "no byte changes");
}

#[test]
fn a_batch_that_cannot_be_rewritten_is_corrupt() {
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    for key in [b"k", b"a", b"k"] {
        let record = SimpleRecord::new().timestamp(Timestamp::new(7)).key(key).value(b"v");
        builder.append(&record).unwrap();
    }
    // The second record gets the offset of the third.
    let batch = patched(builder.finish().unwrap().to_vec(), 61 + 9 + 3, &[4]);
    let dir = disk::scratch(&[
        ("t-0/00000000000000000000.log", &batch),
        ("t-0/00000000000000000003.log", &[]),
    ]);
    let before = state_but_lock(dir.path());
    compact(dir.path(), &["t-0"]).exits(1).assert_stderr("byte 0: offset 2 is not greater");
    // The indexes that were missing are there now.
    let mut after = state_but_lock(dir.path());
    after.retain(|(name, _)| !name.to_string_lossy().ends_with("index"));
    assert!(after == before, "no byte of a log changes, and no file is left");
}

#[test]
fn a_corrupt_transaction_index_does_not_change_the_result() {
    let (dir, intact, name) = (copy(), copy(), "transactions-0/00000000000000000000");
    fs::write(dir.path().join(format!("{name}.txnindex")), [0xff; 34]).unwrap();
    let [found, right] = [&dir, &intact].map(|dir| {
        compact(dir.path(), &["transactions-0"]).exits(0);
        ["log", "txnindex"].map(|it| fs::read(dir.path().join(format!("{name}.{it}"))).ok())
    });
    assert_eq!(found, right);
}
