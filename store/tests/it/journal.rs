//! The commit journal: what a replay restores, and what it must leave alone.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_recovery::journal::JournalOutcome::{self, Conflict, Repaired, Restored};
use alluvium_store::log_manager::tasks::{Clock, ManualClock, SystemClock};
use alluvium_store::log_manager::{self, BrokerConfig, LogManager};
use alluvium_store::record_format::Offset;
use alluvium_store::{Config, ErrorKind, Log, Record, Store, read_partition};
use tempfile::TempDir;

use crate::gaps::{reopen, segment};
use crate::support::{edit, killed, small_segments};

const JOURNALS: [&str; 2] = ["alluvium-journal-0", "alluvium-journal-1"];

type Loss<'a> = &'a dyn Fn(&TempDir);
type Removal<'a> = &'a dyn Fn(&Store, &Log);

fn value(number: u64) -> String {
    format!("{number:x>4000}")
}

fn append(log: &Log, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        log.append([Record::new((number % 2).to_string(), value(number))]).unwrap();
    }
}

fn numbers(log: &Log) -> Vec<u64> {
    let number = |it: &str| it.trim_start_matches('x').parse().unwrap();
    log.records(..).map(|record| number(record.unwrap().value_str().unwrap())).collect()
}

/// Returns a store whose log has ten records in three segments, all in the journal.
fn filled(config: Config) -> (TempDir, Store, Log) {
    let dir = tempfile::tempdir().unwrap();
    // With a running clock, the store would checkpoint its idle journal on a slow machine.
    let clock = Arc::new(ManualClock::new(SystemClock.now()));
    let store = Store::options().clock(clock).open(&dir).unwrap();
    let log = store.log_with("log", small_segments(config)).unwrap();
    append(&log, 0..10);
    (dir, store, log)
}

fn journal_in_use(dir: &TempDir) -> PathBuf {
    let paths = JOURNALS.map(|name| dir.path().join(name));
    paths.into_iter().find(|path| fs::read(path).unwrap().starts_with(b"ALVJ")).unwrap()
}

fn findings(store: &Store) -> Vec<(JournalOutcome, i64, i64)> {
    let found = &store.recovery_report().dirs[0].journal.findings;
    found.iter().map(|it| (it.outcome, it.offsets.start.get(), it.offsets.end.get())).collect()
}

fn quarantined(store: &Store, dir: &str) -> Vec<Vec<u8>> {
    let files = store.recovery_report().quarantined();
    files
        .map(|(_, it)| fs::read(store.path().join(dir).join(it.name.to_string())).unwrap())
        .collect()
}

#[test]
fn a_replay_restores_whatever_a_power_failure_takes() {
    // On a slow machine, the cleaner would run between two copies.
    let (_dir, store, _log) = filled(Config::compacted().set("min.compaction.lag.ms", i64::MAX));
    let losses: [(Loss<'_>, _); 7] = [
        (&|_| {}, None),
        (&|dir| edit(segment(dir, 8), |bytes| bytes.truncate(5000)), Some((9, 10))),
        (&|dir| edit(segment(dir, 4), |bytes| bytes[512..1024].fill(0)), Some((4, 5))),
        (&|dir| edit(segment(dir, 4), |bytes| bytes[17..21].fill(0)), Some((4, 5))),
        (&|dir| fs::remove_file(segment(dir, 8)).unwrap(), Some((8, 10))),
        (&|dir| edit(dir.path().join("log-0/alluvium-config.properties"), Vec::clear), None),
        (&|dir| fs::remove_dir_all(dir.path().join("log-0")).unwrap(), Some((0, 10))),
    ];
    for (lose, restored) in losses {
        let dir = killed(&store);
        lose(&dir);
        let read = read_partition(dir.path().join("log-0"), ..).map(Iterator::count);
        assert_eq!(
            read.map_err(|it| it.kind()),
            restored.map_or(Ok(10), |_| Err(ErrorKind::Corrupt))
        );
        let (store, log) = reopen(&dir);
        assert_eq!(findings(&store), Vec::from_iter(restored.map(|it| (Restored, it.0, it.1))));
        assert_eq!(numbers(&log), (0..10).collect::<Vec<_>>());
        assert!(log.raw().config().cleanup_policy().compacts());
        assert!(store.health().is_healthy() && quarantined(&store, "log-0").is_empty());
    }
}

#[test]
fn every_writer_replays_the_journal_first() {
    let (_dir, store, _log) = filled(Config::new());
    let [standalone, managed] = [(); 2].map(|()| killed(&store));
    for dir in [&standalone, &managed] {
        edit(segment(dir, 8), Vec::clear);
    }
    let log = log_manager::Log::options().open(standalone.path().join("log-0")).unwrap();
    assert_eq!(log.log_end_offset().get(), 10);
    log.truncate_to(Offset::new(9)).unwrap();
    drop(log);
    assert_eq!(numbers(&reopen(&standalone).1), (0..9).collect::<Vec<_>>());
    let config = BrokerConfig::builder().log_dirs(vec![managed.path().into()]).build().unwrap();
    let manager = LogManager::start(config).unwrap();
    assert_eq!(manager.log(&manager.partitions()[0]).unwrap().log_end_offset().get(), 10);
    assert!(JOURNALS.iter().all(|name| !managed.path().join(name).exists()));
}

#[test]
fn a_replay_brings_no_removed_record_back() {
    let removals: [(Config, Removal<'_>); 5] = [
        (Config::new(), &|_, log| assert!(log.raw().truncate_to(Offset::new(5)).unwrap())),
        (Config::new(), &|store, _| {
            store.log_with("log", small_segments(Config::new().retention_bytes(1))).unwrap();
            store.run_maintenance().unwrap();
        }),
        (Config::compacted(), &|store, _| store.run_maintenance().unwrap()),
        (Config::new(), &|store, _| store.delete_log("log").unwrap()),
        (Config::new(), &|store, _| {
            store.delete_log("log").unwrap();
            append(&store.log("log").unwrap(), 50..52);
        }),
    ];
    for (config, remove) in removals {
        let (_dir, store, log) = filled(config);
        remove(&store, &log);
        let names = store.log_names();
        let expected: Vec<_> = names.iter().map(|it| numbers(&store.log(it).unwrap())).collect();
        assert!(expected.iter().all(|kept| kept.len() < 10));
        let dir = killed(&store);
        let store = Store::open(&dir).unwrap();
        assert_eq!((store.log_names(), findings(&store)), (names.clone(), Vec::new()));
        assert!(names.iter().map(|it| numbers(&store.log(it).unwrap())).eq(expected));
    }
}

#[test]
fn a_replay_keeps_a_later_config() {
    let (_dir, store, _log) = filled(Config::new().retention_bytes(1 << 30));
    store.log_with("log", Config::new()).unwrap();
    let crashed = killed(&store);
    assert_eq!(reopen(&crashed).1.raw().config().retention_bytes(), None);
}

#[test]
fn corrupt_bytes_are_repaired_and_quarantined() {
    let (_dir, store, _log) = filled(Config::new());
    for at in [7, 9, 13, 16, 18, 100] {
        let dir = killed(&store);
        // The CRC depends on the time, and a byte that becomes zero is a torn write.
        edit(segment(&dir, 4), |bytes| bytes[at] = (bytes[at] ^ 0x41).max(1));
        let corrupt = fs::read(segment(&dir, 4)).unwrap();
        let (store, log) = reopen(&dir);
        assert_eq!((findings(&store), numbers(&log)), (vec![(Repaired, 4, 5)], (0..10).collect()));
        assert_eq!(quarantined(&store, "log-0"), [&corrupt[..corrupt.len() / 4]]);
    }
}

#[test]
fn a_segment_that_another_program_changed_is_kept_with_the_journals_copy() {
    let (_dir, store, _log) = filled(Config::new());
    let journaled = fs::read(segment(store.path(), 8)).unwrap();
    // An earlier release ignores the journal. It loses the last segment's records and appends.
    for (others, is_closed) in [(70..73, false), (70..73, true), (0..0, true)] {
        let (dir, hidden) = (killed(&store), tempfile::tempdir().unwrap());
        for name in JOURNALS {
            fs::copy(dir.path().join(name), hidden.path().join(name)).unwrap();
            fs::remove_file(dir.path().join(name)).unwrap();
        }
        edit(segment(&dir, 8), Vec::clear);
        let (other, log) = reopen(&dir);
        append(&log, others.clone());
        let dir = if is_closed { dir } else { killed(&other) };
        drop((other, log));
        testkit::copy_dir(hidden.path(), dir.path(), |_| true);
        let (store, log) = reopen(&dir);
        assert_eq!(findings(&store), [(Conflict, 8, 10)]);
        assert_eq!(numbers(&log), (0..8).chain(others).collect::<Vec<_>>());
        assert_eq!(quarantined(&store, "log-0"), [&*journaled]);
    }
}

#[test]
fn the_batches_of_a_log_that_is_gone_are_kept_next_to_it() {
    let (dir, store, log) = filled(Config::new());
    drop((store, log));
    let (store, log) = reopen(&dir);
    append(&log, [10]);
    let dir = killed(&store);
    fs::remove_dir_all(dir.path().join("log-0")).unwrap();
    let store = Store::open(&dir).unwrap();
    assert_eq!(findings(&store), [(Conflict, 10, 11)]);
    assert!(quarantined(&store, "")[0].ends_with(b"x10\0"));
}

#[test]
fn a_torn_last_write_is_not_corruption_but_an_earlier_one_is() {
    let (_dir, store, _log) = filled(Config::new());
    for (number, expected) in [(9, None), (8, Some(8..9))] {
        let dir = killed(&store);
        edit(segment(&dir, 8), Vec::clear);
        edit(journal_in_use(&dir), |bytes| {
            let text = format!("xx{number}");
            let at = bytes.windows(3).position(|it| it == text.as_bytes()).unwrap();
            bytes[at] = 0;
        });
        let (store, log) = reopen(&dir);
        let is_corrupt = !store.recovery_report().dirs[0].journal.corrupt_files.is_empty();
        assert_eq!((is_corrupt, log.end_offset()), (expected.is_some(), 18 - number));
        let unreadable = Vec::from_iter(expected.map(|offsets| ("log".to_owned(), offsets)));
        assert_eq!(store.health().unreadable_offsets, unreadable);
    }
}

#[test]
fn a_journal_of_an_unknown_version_is_refused_and_kept() {
    let (_dir, store, _log) = filled(Config::new());
    let dir = killed(&store);
    edit(journal_in_use(&dir), |bytes| bytes[7] = 2);
    let error = Store::open(&dir).unwrap_err().to_string();
    assert!(error.contains("alluvium-journal") && error.contains("version 2"), "{error}");
    edit(journal_in_use(&dir), |bytes| bytes[7] = 1);
    assert_eq!(numbers(&reopen(&dir).1).len(), 10);
}

#[test]
fn the_journal_is_bounded_over_many_laps_and_gone_after_a_close() {
    let dir = tempfile::tempdir().unwrap();
    let size = || JOURNALS.map(|it| fs::metadata(dir.path().join(it)).map_or(0, |it| it.len()));
    let store = Store::open(&dir).unwrap();
    assert_eq!(size(), [0; 2]);
    let log = store.log("log").unwrap();
    assert_eq!(size(), [256 << 10; 2]);
    for round in 0..200 {
        // Every tenth append is too large for the journal.
        let bytes = if round % 10 == 9 { 300_000 } else { 60_000 };
        log.append([Record::unkeyed(vec![round; bytes])]).unwrap();
        assert_eq!(log.raw().durable_offset().get(), i64::from(round) + 1);
    }
    assert!(size().iter().all(|bytes| *bytes <= 2 << 20), "{:?}", size());
    let crashed = killed(&store);
    assert_eq!(reopen(&crashed).1.records(..).count(), 200);
    store.close().unwrap();
    assert_eq!(size(), [0; 2]);
}

#[test]
fn many_logs_close_cleanly_and_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    for number in 0..50 {
        let log = store.log(&format!("log{number}")).unwrap();
        let mut aborted = log.transaction();
        aborted.append([Record::unkeyed("aborted")]).unwrap();
        append(&log, [number]);
    }
    let crashed = killed(&store);
    drop(store);
    for (dir, was_clean) in [(&dir, true), (&crashed, false), (&crashed, true)] {
        let store = Store::open(dir).unwrap();
        let report = &store.recovery_report().dirs[0];
        assert_eq!(report.was_clean, was_clean);
        for (_, loaded) in &report.loaded {
            assert!(loaded.warnings.is_empty() && loaded.recovered.is_empty() == was_clean);
        }
        for number in 0..50 {
            let log = store.log(&format!("log{number}")).unwrap();
            assert_eq!((numbers(&log), log.raw().leader_epochs().len()), (vec![number], 1));
        }
    }
}

#[test]
fn a_close_touches_no_file_of_a_log_that_did_not_change() {
    let (dir, store, log) = filled(Config::new());
    drop((store, log));
    let modified = || {
        let files = fs::read_dir(dir.path().join("log-0")).unwrap().map(|it| it.unwrap().path());
        let paths = files.chain([dir.path().join("log-0")]);
        paths.map(|it| (it.metadata().unwrap().modified().unwrap(), it)).collect::<Vec<_>>()
    };
    let before = modified();
    for _ in 0..2 {
        let (store, log) = reopen(&dir);
        assert!(store.recovery_report().dirs[0].was_clean);
        assert_eq!(numbers(&log).len(), 10);
        store.close().unwrap();
    }
    assert_eq!(modified(), before);
}
