//! Lost segments are reported, and valid gaps are not.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use alluvium_segment::files::RECOVERY_POINTS;
use alluvium_store::log_manager::read::MissingOffsets;
use alluvium_store::{Config, Error, ErrorKind, Log, Record, Result, Store, read_partition};
use tempfile::TempDir;

use crate::support::small_segments;

/// Four of these fill a segment.
pub(crate) fn record(key: u64) -> Record<'static> {
    Record::new(key.to_string(), vec![7; 4000]).timestamp(time(key))
}

fn time(second: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1000 + second)
}

/// Returns a store whose log has segments at 0, 4, 8, 12 and 16, and ends at 18.
pub(crate) fn filled(config: Config) -> (TempDir, Store, Log) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    let log = store.log_with("log", small_segments(config)).unwrap();
    for key in 0..18 {
        log.append([record(key)]).unwrap();
    }
    (dir, store, log)
}

pub(crate) fn closed(config: Config) -> TempDir {
    filled(config).0
}

pub(crate) fn reopen(dir: impl AsRef<Path>) -> (Store, Log) {
    let store = Store::open(dir).unwrap();
    let log = store.log("log").unwrap();
    (store, log)
}

pub(crate) fn segment(dir: impl AsRef<Path>, base: u64) -> PathBuf {
    dir.as_ref().join(format!("log-0/{base:020}.log"))
}

pub(crate) fn remove(dir: impl AsRef<Path>, base: u64) {
    fs::remove_file(segment(&dir, base)).unwrap();
    for extension in ["index", "timeindex", "txnindex", "snapshot"] {
        drop(fs::remove_file(segment(&dir, base).with_extension(extension)));
    }
}

/// Keeps `quarters` of a segment's four batches.
pub(crate) fn shorten(dir: impl AsRef<Path>, base: u64, quarters: u64) {
    let file = fs::File::options().write(true).open(segment(dir, base)).unwrap();
    file.set_len(file.metadata().unwrap().len() / 4 * quarters).unwrap();
}

/// Removes the files that earlier releases do not write.
fn remove_new_files(dir: impl AsRef<Path>) {
    for name in MissingOffsets::FILE_NAMES.into_iter().chain(["alluvium-durable-offset"]) {
        drop(fs::remove_file(dir.as_ref().join("log-0").join(name)));
    }
}

/// Copies an open store, which gives the state after a kill that follows a checkpoint. Before that,
/// the journal would restore lost records.
pub(crate) fn copy(from: &Path, to: &Path) {
    testkit::copy_dir(from, to, |name| name != ".lock" && name != "alluvium-reserve");
    alluvium_recovery::journal::replay(&alluvium_recovery::Io::new(), to).unwrap();
}

pub(crate) fn killed(store: &Store) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    copy(store.path(), dir.path());
    dir
}

#[track_caller]
pub(crate) fn lost(error: &Error) -> Range<u64> {
    assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}");
    let range = error.missing_offsets().unwrap_or_else(|| panic!("{error}"));
    assert!(error.to_string().contains(&format!("resume at offset {}", range.end)), "{error}");
    range
}

/// Reads everything, resuming after each loss. Returns the offsets read and the losses.
pub(crate) fn survey<I: Iterator<Item = Result<alluvium_store::StoredRecord>>>(
    read: impl Fn(Option<u64>) -> I,
) -> (Vec<u64>, Vec<(u64, u64)>) {
    let (mut offsets, mut losses, mut from) = (Vec::new(), Vec::new(), None);
    loop {
        let push = |record: Result<_>| {
            record.map(|it: alluvium_store::StoredRecord| offsets.push(it.offset))
        };
        let Err(error) = read(from).try_for_each(push) else { return (offsets, losses) };
        let range = lost(&error);
        assert!(Some(range.end) > from, "{error}");
        from = Some(range.end);
        losses.push((range.start, range.end));
    }
}

pub(crate) fn survey_log(log: &Log) -> (Vec<u64>, Vec<(u64, u64)>) {
    survey(|from| from.map_or_else(|| log.records(..), |from| log.records(from..)))
}

pub(crate) fn survey_dir(dir: impl AsRef<Path>) -> (Vec<u64>, Vec<(u64, u64)>) {
    let dir = dir.as_ref().join("log-0");
    survey(|from| {
        from.map_or_else(|| read_partition(&dir, ..), |from| read_partition(&dir, from..)).unwrap()
    })
}

/// Checks that every way of reading reports exactly `losses`, also after a second reopen.
#[track_caller]
pub(crate) fn expect_losses(dir: &TempDir, start: u64, losses: &[(u64, u64)]) {
    let is_kept = |offset: &u64| losses.iter().all(|(from, to)| !(from..to).contains(&offset));
    for end in [18, 19] {
        let expected = ((start..end).filter(is_kept).collect::<Vec<_>>(), losses.to_vec());
        assert_eq!(survey_dir(dir), expected);
        let (store, log) = reopen(dir);
        assert_eq!((survey_log(&log), log.start_offset()), (expected, start));
        let ranges: Vec<_> = losses.iter().map(|&(from, to)| from..to).collect();
        assert_eq!(log.missing_offsets().unwrap(), ranges);
        for range in ranges {
            assert_eq!(lost(&log.get(range.end - 1).unwrap_err()), range);
            assert_eq!(lost(&log.scan(range.start.., |_| {}).unwrap_err()), range);
            assert_eq!(lost(&log.tail(range.start).next().unwrap().unwrap_err()), range);
            assert_eq!(lost(&log.offset_at(time(range.start)).unwrap_err()), range);
            assert_eq!(log.offset_at(time(17)).unwrap(), 17);
        }
        let first = losses.first().map_or(end, |loss| loss.0);
        assert_eq!(log.records(start..first).map(Result::unwrap).count() as u64, first - start);
        let backups = tempfile::tempdir().unwrap();
        let backup = store.backup(backups.path().join("copy")).map_err(|error| lost(&error).start);
        assert_eq!(backup.err(), losses.first().map(|loss| loss.0));
        assert!(!backups.path().join("copy.partial").exists());
        assert_eq!(log.append([record(end)]).unwrap(), end);
    }
}

#[test]
fn every_kind_of_lost_segment_is_reported_with_or_without_the_new_files() {
    type Harm = fn(&Path);
    let cases: [(Harm, &[(u64, u64)]); 7] = [
        (|dir| remove(dir, 8), &[(8, 12)]),
        (|dir| fs::remove_file(segment(dir, 8)).unwrap(), &[(8, 12)]),
        (|dir| shorten(dir, 8, 0), &[(8, 12)]),
        (|dir| shorten(dir, 12, 3), &[(15, 16)]),
        (|dir| remove(dir, 0), &[(0, 4)]),
        (|dir| shorten(dir, 0, 0), &[(0, 4)]),
        (
            |dir| {
                remove(dir, 0);
                shorten(dir, 4, 2);
                shorten(dir, 8, 0);
                remove(dir, 12);
            },
            &[(0, 4), (6, 16)],
        ),
    ];
    let source = closed(Config::new());
    for (harm, losses) in cases {
        for is_old in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            copy(source.path(), dir.path());
            if is_old {
                remove_new_files(&dir);
            }
            harm(dir.path());
            expect_losses(&dir, 0, losses);
        }
    }
}

#[test]
fn a_store_that_never_closed_reports_its_losses_at_open() {
    let (_dir, store, _log) = filled(Config::new());
    for (base, is_old) in [(0, false), (12, false), (8, true)] {
        let dir = killed_without_segment(&store, base, is_old, 0);
        let report = Store::open(&dir).unwrap().recovery_report().dirs[0].missing_offsets.clone();
        assert!(matches!(&report[..], [missing] if missing.was_flushed), "{report:?}");
        expect_losses(&dir, 0, &[(base, base + 4)]);
    }
}

#[test]
fn a_read_reports_a_lost_segment_that_recovery_does_not_scan() {
    let (_dir, store, _log) = filled(Config::new());
    for (base, is_old) in [(0, false), (12, false), (8, true)] {
        let dir = killed_without_segment(&store, base, is_old, 16);
        expect_losses(&dir, 0, &[(base, base + 4)]);
    }
}

/// Sets the recovery point, because the store's own depends on whether its timer has fired.
fn killed_without_segment(store: &Store, base: u64, is_old: bool, recovery_point: u64) -> TempDir {
    let dir = killed(store);
    let checkpoint = dir.path().join(RECOVERY_POINTS);
    fs::write(checkpoint, format!("0\n1\nlog 0 {recovery_point}\n")).unwrap();
    if is_old {
        remove_new_files(&dir);
    }
    remove(&dir, base);
    dir
}

#[test]
fn records_that_a_power_failure_lost_before_their_sync_raise_no_alarm() {
    let (_dir, store, log) = filled(Config::new());
    log.raw().flush(false).unwrap();
    let (dir, synced) = (tempfile::tempdir().unwrap(), killed(&store));
    for key in 18..26 {
        log.append([record(key)]).unwrap();
    }
    copy(store.path(), dir.path());
    copy(&synced.path().join("log-0"), &dir.path().join("log-0"));
    let expected = ((0..18).chain(20..26).collect::<Vec<_>>(), Vec::new());
    assert_eq!(survey_dir(&dir), expected);
    let torn = tempfile::tempdir().unwrap();
    copy(dir.path(), torn.path());
    fs::write(torn.path().join("log-0/alluvium.checkpointed-start"), [0; 52]).unwrap();
    // A hole could hide a transaction marker, so recovery ends the log there.
    assert_eq!(survey_log(&reopen(&torn).1), ((0..18).collect(), Vec::new()));
    let (store, log) = reopen(&dir);
    assert_eq!(survey_log(&log), ((0..18).collect(), Vec::new()));
    let report = store.recovery_report();
    assert!(report.dirs[0].missing_offsets.is_empty() && report.quarantined().count() > 0);
    assert!(store.health().is_healthy());
}

#[test]
fn a_segment_lost_while_the_store_is_open_is_reported() {
    let dir = closed(Config::new());
    let (store, log) = reopen(&dir);
    remove(&dir, 4);
    log.get(12).unwrap();
    shorten(&dir, 12, 1);
    assert_eq!(survey_log(&log).1, [(4, 8), (13, 16)]);
    let backups = tempfile::tempdir().unwrap();
    assert_eq!(lost(&store.backup(backups.path().join("copy")).unwrap_err()), 4..8);
}

#[test]
fn a_deleted_active_segment_is_reported_and_receives_no_more_records() {
    let dir = closed(Config::new());
    let store = crate::support::open_busy(&dir);
    let log = store.log("log").unwrap();
    fs::remove_file(segment(&dir, 16)).unwrap();
    assert!(!store.health().is_healthy());
    crate::support::eventually(|| segment(&dir, 18).exists());
    log.append([record(18)]).unwrap();
    drop((log, store));
    assert_eq!(survey_log(&reopen(&dir).1), ((0..16).chain([18]).collect(), vec![(16, 18)]));
}

#[test]
fn retention_raises_no_alarm_and_ends_one() {
    let dir = closed(Config::new());
    remove(&dir, 0);
    let (store, log) = reopen(&dir);
    assert_eq!(survey_log(&log).1, [(0, 4)]);
    let epochs = "log-0/leader-epoch-checkpoint";
    let stale = fs::read(dir.path().join(epochs)).unwrap();
    store.log_with("log", small_segments(Config::new()).retention_bytes(40_000)).unwrap();
    store.run_maintenance().unwrap();
    assert_eq!(survey_log(&log), ((8..18).collect(), Vec::new()));
    let crashed = killed(&store);
    fs::write(crashed.path().join(epochs), stale).unwrap();
    expect_losses(&crashed, 8, &[]);
    drop((store, log));
    remove(&dir, 8);
    expect_losses(&dir, 8, &[(8, 12)]);
}

#[test]
fn retention_by_a_program_that_ignores_the_start_file_raises_no_alarm() {
    let (dir, store, log) = filled(Config::new().retention_bytes(40_000));
    let path = dir.path().join("log-0").join(MissingOffsets::FILE_NAMES[1]);
    let stale = fs::read(&path).unwrap();
    store.run_maintenance().unwrap();
    drop((store, log));
    fs::write(path, stale).unwrap();
    expect_losses(&dir, 8, &[]);
}

#[test]
fn an_accepted_loss_stays_accepted_and_hides_no_later_one() {
    let dir = closed(Config::new());
    remove(&dir, 0);
    remove(&dir, 8);
    let (store, log) = reopen(&dir);
    log.accept_missing(0..4).unwrap();
    log.accept_missing(8..12).unwrap();
    let backup = tempfile::tempdir().unwrap();
    store.backup(&backup).unwrap();
    drop((store, log));
    for dir in [&dir, &backup] {
        assert_eq!(survey_log(&reopen(dir).1), ((4..8).chain(12..18).collect(), Vec::new()));
        shorten(dir, 12, 1);
        assert_eq!(survey_dir(dir).1, [(13, 16)]);
    }
}

#[test]
fn a_formerly_compacted_log_raises_no_alarm() {
    // Overwriting key 3 leaves a gap that looks exactly like a truncated segment.
    for (overwritten, is_old) in [(3, false), (3, true), (5, true)] {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(&dir).unwrap();
        let log = store.log_with("log", small_segments(Config::compacted())).unwrap();
        for key in (0..8).chain([3, overwritten]).chain(10..18) {
            log.append([record(key)]).unwrap();
        }
        store.run_maintenance().unwrap();
        store.log_with("log", small_segments(Config::new())).unwrap();
        let expected = survey_log(&log);
        assert!(!expected.0.contains(&3) && expected.1.is_empty(), "{expected:?}");
        drop((store, log));
        if is_old {
            remove_new_files(&dir);
        }
        if !is_old || overwritten == 5 {
            fs::remove_file(dir.path().join("cleaner-offset-checkpoint")).unwrap();
        }
        assert_eq!(survey_dir(&dir), expected);
        let backup = tempfile::tempdir().unwrap();
        reopen(&dir).0.backup(&backup).unwrap();
        assert_eq!(survey_log(&reopen(&backup).1), expected);
    }
}

#[test]
fn a_transaction_whose_marker_is_lost_is_not_taken_for_committed() {
    let (dir, store, log) = filled(Config::new());
    let mut committed = log.transaction();
    committed.append([record(18)]).unwrap();
    committed.commit().unwrap();
    let mut aborted = log.transaction();
    assert_eq!(aborted.append([record(20)]).unwrap(), 20);
    log.raw().roll().unwrap();
    log.append([record(21)]).unwrap();
    aborted.abort().unwrap();
    log.raw().roll().unwrap();
    let mut later = log.transaction();
    later.append([record(23)]).unwrap();
    later.commit().unwrap();
    drop((store, log));
    // The marker has the current time, so it starts a new segment.
    remove(&dir, 21);
    remove(&dir, 22);
    let expected = ((0..19).chain([23]).collect(), vec![(20, 21), (21, 23)]);
    assert_eq!(survey_dir(&dir), expected);
    assert_eq!(survey_log(&reopen(&dir).1), expected);
}

#[test]
fn a_transaction_whose_commit_is_lost_with_the_tail_is_not_taken_for_aborted() {
    let (dir, store, log) = filled(Config::new());
    let mut committed = log.transaction();
    assert_eq!(committed.append([record(18)]).unwrap(), 18);
    log.raw().roll().unwrap();
    committed.commit().unwrap();
    drop((store, log));
    remove(&dir, 19);
    let (_store, log) = reopen(&dir);
    assert_eq!(log.get(18).unwrap_err().missing_offsets(), Some(18..19));
    assert_eq!(log.records(17..19).last().unwrap().unwrap_err().missing_offsets(), Some(18..19));
}

#[test]
fn a_backup_leaves_the_partial_directory_of_another_alone() {
    let (_dir, store, _log) = filled(Config::new());
    let backups = tempfile::tempdir().unwrap();
    let (copy, partial) = (backups.path().join("copy"), backups.path().join("copy.partial"));
    fs::create_dir_all(partial.join("log-0")).unwrap();
    store.backup(&copy).unwrap_err();
    store.backup(&copy).unwrap_err();
    assert!(partial.join("log-0").exists());
}

#[test]
fn a_lost_tail_is_reported_and_its_offsets_are_not_reused() {
    let (source, store, log) = filled(Config::new());
    let crashed = killed(&store);
    drop((store, log));
    for dir in [source, crashed] {
        remove(&dir, 16);
        shorten(&dir, 12, 2);
        for end in [18, 19] {
            let (_store, log) = reopen(&dir);
            assert_eq!(survey_log(&log), ((0..14).chain(18..end).collect(), vec![(14, 18)]));
            assert_eq!(log.append([record(end)]).unwrap(), end);
        }
    }
}

#[test]
fn a_compacted_log_reports_the_losses_that_the_cleaner_has_not_reached() {
    for (base, end) in [(4, 8), (16, 18)] {
        let dir = closed(Config::new());
        remove(&dir, base);
        let (store, log) = reopen(&dir);
        store.log_with("log", small_segments(Config::compacted())).unwrap();
        let error = store.run_maintenance().unwrap_err().to_string();
        assert!(error.contains(&format!("offsets {base}..{end} of log-0 are missing")), "{error}");
        assert_eq!(survey_log(&log).1, [(base, end)]);
        assert_eq!(lost(&store.backup(tempfile::tempdir().unwrap()).unwrap_err()), base..end);
        assert_eq!(survey_dir(&dir).1, [(base, end)]);
        log.accept_missing(base..end).unwrap();
        store.run_maintenance().unwrap();
    }
}

#[test]
fn a_lost_partition_directory_is_reported_until_the_log_is_deleted() {
    let dir = closed(Config::new());
    fs::remove_dir_all(dir.path().join("log-0")).unwrap();
    for _ in 0..2 {
        let (store, log) = reopen(&dir);
        assert_eq!((survey_log(&log).1, log.end_offset()), (vec![(0, 18)], 18));
        let health = store.health().to_string();
        let (config, loss) = health.split_once('\n').unwrap();
        assert!(config.contains("has no alluvium-config.properties"), "{config}");
        assert_eq!(
            loss,
            "log `log`: offsets 0..18 cannot be read; restore them and reopen, or call `Log::accept_missing`"
        );
    }
    Store::open(&dir).unwrap().delete_log("log").unwrap();
    assert_eq!(Store::open(&dir).unwrap().log_names(), [""; 0]);
}

#[test]
fn a_crash_hides_no_lost_partition_directory_and_revives_no_deleted_log() {
    let original = closed(Config::new());
    let (store, _log) = reopen(&original);
    let dir = killed(&store);
    fs::remove_dir_all(dir.path().join("log-0")).unwrap();
    assert_eq!(survey_log(&reopen(&dir).1).1, [(0, 18)]);

    // The process died after the rename that deletes the log, and again right after the startup.
    let dir = killed(&store);
    let deleted = dir.path().join(format!("log-0.{}-delete", "0".repeat(32)));
    copy(&dir.path().join("log-0"), &deleted);
    fs::remove_dir_all(dir.path().join("log-0")).unwrap();
    let again = killed(&Store::open(&dir).unwrap());
    assert!(!deleted.exists());
    assert_eq!(Store::open(&again).unwrap().log_names(), [""; 0]);
}

#[test]
fn accepting_a_torn_or_vanished_segment_restores_reads_backups_and_health() {
    for (is_torn, offsets) in [(true, 6..8), (false, 4..8)] {
        let dir = closed(Config::new());
        if is_torn {
            let file = fs::File::options().write(true).open(segment(&dir, 4)).unwrap();
            file.set_len(10_000).unwrap();
        }
        let (store, log) = reopen(&dir);
        if !is_torn {
            remove(&dir, 4);
        }
        assert_eq!(store.health().unreadable_offsets, [("log".to_owned(), offsets.clone())]);
        assert_eq!(log.get(offsets.start).unwrap_err().kind(), ErrorKind::Corrupt);
        log.accept_missing(offsets.clone()).unwrap();
        let expected = ((0..offsets.start).chain(8..18).collect(), vec![]);
        assert_eq!(survey_log(&log), expected);
        assert!(store.health().is_healthy());
        let backup = tempfile::tempdir().unwrap();
        store.backup(&backup).unwrap();
        assert_eq!(survey_log(&reopen(&backup).1), expected);
    }
}
