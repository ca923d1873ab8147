//! A store knows which compacted segments it should have.

use std::fs;
use std::path::Path;

use alluvium_cleaner::{CleanOptions, Cleaner, CleanerConfig, Offline};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::evidence::Ledger;
use alluvium_segment::{DirLock, FilePool, Io, PartitionDir, Segment, SegmentConfig};
use alluvium_store::{Config, Log, Record, Store};
use tempfile::TempDir;

use crate::gaps::{
    copy, expect_losses, killed, lost, record, remove, reopen, segment, shorten, survey_dir,
    survey_log,
};

/// Returns a store whose log has compacted segments at 0, 4, 8 and 12, and ends at 18.
fn compacted() -> (TempDir, Store, Log) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    let log = store.log_with("log", Config::compacted().segment_bytes(1 << 20)).unwrap();
    for key in 0..18 {
        log.append([Record::new(key.to_string(), vec![7; 250_000])]).unwrap();
    }
    store.run_maintenance().unwrap();
    (dir, store, log)
}

#[test]
fn a_compacted_segment_can_be_restored_or_given_up() {
    let (dir, store, log) = compacted();
    let crashed = killed(&store);
    drop((store, log));
    let bytes = fs::read(segment(&dir, 4)).unwrap();
    for dir in [&dir, &crashed] {
        remove(dir, 4);
        assert_eq!(survey_dir(dir).1, [(4, 8)]);
        let (store, log) = reopen(dir);
        assert_eq!(
            store.health().to_string(),
            "log `log`: offsets 4..8 cannot be read; restore them and reopen, or call `Log::accept_missing`"
        );
        assert_eq!(lost(&log.append_if_latest("5", None, [record(5)]).unwrap_err()), 4..8);
    }
    fs::write(segment(&dir, 4), bytes).unwrap();
    expect_losses(&dir, 0, &[]);
    reopen(&crashed).1.accept_missing(4..8).unwrap();
    assert_eq!(survey_log(&reopen(&crashed).1), ((0..4).chain(8..18).collect(), vec![]));
}

/// Returns a closed store that starts at 3, and has a surplus segment inside the one at 0.
fn with_surplus_below_start() -> TempDir {
    let (dir, store, log) = compacted();
    log.trim(3).unwrap();
    drop((store, log));
    let bytes = fs::read(segment(&dir, 0)).unwrap();
    fs::write(segment(&dir, 2), bytes.chunks(bytes.len() / 4).nth(2).unwrap()).unwrap();
    dir
}

#[test]
fn a_surplus_segment_below_the_start_deletes_no_record() {
    let dir = with_surplus_below_start();
    for _ in 0..2 {
        let (store, log) = reopen(&dir);
        drop(store.run_maintenance());
        assert_eq!(log.raw().delete_old_segments().unwrap(), 0);
        let error = log.get(3).unwrap_err().to_string();
        assert!(error.contains("00000000000000000002.log"), "{error}");
        assert!(!store.health().is_healthy());
    }
    remove(&dir, 2);
    assert_eq!(survey_log(&reopen(&dir).1), ((3..18).collect(), vec![]));
}

#[test]
fn a_surplus_segment_does_not_replace_a_lost_first_segment() {
    let dir = with_surplus_below_start();
    remove(&dir, 0);
    for _ in 0..2 {
        let (store, log) = reopen(&dir);
        assert!(!store.health().is_healthy());
        assert_eq!(lost(&log.latest("3").unwrap_err()).end, 4);
    }
}

#[test]
fn truncating_compacted_segments_raises_no_alarm() {
    let (_dir, store, log) = compacted();
    log.raw().truncate_to(Offset::new(6)).unwrap();
    for key in (6..18).step_by(3) {
        log.append((key..key + 3).map(record)).unwrap();
    }
    log.raw().roll().unwrap();
    assert!(store.health().is_healthy());
    expect_losses(&killed(&store), 0, &[]);
}

#[test]
fn offline_compaction_raises_no_alarm_and_hides_no_loss() {
    let compact = |store: &Path| {
        let (lock, pool) = (DirLock::acquire(store).unwrap(), FilePool::for_this_process());
        let dir = PartitionDir::open(&store.join("log-0"), &lock, &pool).unwrap();
        let open = |base| Segment::open(&dir, base, SegmentConfig::default()).unwrap();
        let segments: Vec<_> = dir.base_offsets().unwrap().into_iter().map(open).collect();
        let options = CleanOptions::new(Offset::new(0), Offset::new(21), Timestamp::new(1 << 50));
        Cleaner::new(CleanerConfig::new()).clean(&segments, &options.compacted(true), &mut Offline)
    };
    let (dir, store, log) = compacted();
    store.log_with("log", Config::new()).unwrap();
    for key in [5, 15, 20] {
        log.append([record(key)]).unwrap();
    }
    log.raw().roll().unwrap();
    drop((store, log));
    let harmed = tempfile::tempdir().unwrap();
    copy(dir.path(), harmed.path());
    shorten(&harmed, 8, 3);
    compact(harmed.path()).unwrap_err();
    assert_eq!(survey_log(&reopen(&harmed).1).1, [(8, 12)]);
    compact(dir.path()).unwrap();
    let expected = ((0..21).filter(|it| it % 10 != 5).collect(), vec![]);
    assert_eq!(survey_dir(&dir), expected);
    assert_eq!(survey_log(&reopen(&dir).1), expected);
}

/// Recovery counts the gap that compaction has left before a lost tail as part of the loss.
#[test]
fn accepting_the_missing_offsets_of_a_table_restores_its_health() {
    let fill = |log: &Log, count: u8| {
        for row in 0..count {
            // Compaction removes the last record of each segment.
            let key = if row % 4 == 3 || row > 11 { 99 } else { row };
            log.append([Record::new([key], vec![7; 250_000])]).unwrap();
        }
    };
    let source = tempfile::tempdir().unwrap();
    let store = Store::open(&source).unwrap();
    fill(&store.log_with("log", Config::compacted().segment_bytes(1 << 20)).unwrap(), 18);
    store.run_maintenance().and_then(|()| store.close()).unwrap();
    let losses = [&[4, 8, 12, 16][..], &[12, 16], &[16], &[4, 12, 16], &[0, 8, 12, 16], &[8]];
    for case @ (bases, is_listed) in losses.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let dir = tempfile::tempdir().unwrap();
        testkit::copy_dir(source.path(), dir.path(), |_| true);
        for base in bases {
            fs::remove_file(segment(&dir, *base)).unwrap();
        }
        let (io, path) = (Io::new(), dir.path().join("log-0"));
        let mut ledger = Ledger::read(&io, &path).unwrap();
        ledger.manifest.retain(|_| is_listed);
        ledger.write(&io, &path).unwrap();
        let (store, log) = reopen(&dir);
        fill(&log, 18);
        drop(store.run_maintenance());
        let missing = log.missing_offsets().unwrap();
        assert_eq!(missing.iter().any(|it| it.contains(&17)), bases.contains(&16), "{case:?}");
        for range in missing.into_iter().rev() {
            assert!(!store.health().is_healthy(), "{case:?}");
            log.accept_missing(range).unwrap();
        }
        let check = |store: &Store| assert_eq!(store.health().to_string(), "healthy", "{case:?}");
        check(&store);
        // This repeats the compaction that the loss has failed.
        store.run_maintenance().unwrap();
        check(&store);
        drop((store, log));
        for _ in 0..2 {
            let (store, _) = reopen(&dir);
            check(&store);
            store.run_maintenance().unwrap();
            check(&store);
        }
    }
}

/// A restore allows gaps up to the log end, and compaction later widens the accepted one.
#[test]
fn a_lost_tail_is_missing_until_it_is_accepted_and_never_afterwards() {
    let fill = |store: &Store, keys: &[u8]| {
        let log = store.log_with("log", Config::compacted().segment_bytes(1 << 20)).unwrap();
        for key in keys {
            log.append([Record::new([*key], vec![7; 250_000])]).unwrap();
        }
        store.run_maintenance().unwrap();
    };
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    fill(&store, &(0..10).collect::<Vec<_>>());
    store.close().unwrap();
    crate::tables::allow_untracked_compaction(dir.path(), 10);
    for base in [4, 8] {
        fs::remove_file(segment(&dir, base)).unwrap();
    }
    let (store, log) = reopen(&dir);
    assert_eq!(log.missing_offsets().unwrap(), [4..8, 8..10]);
    log.accept_missing(4..10).unwrap();
    (0..3).for_each(|_| fill(&store, &[99; 13]));
    drop((store, log));
    assert_eq!(reopen(&dir).0.health().to_string(), "healthy");
}
