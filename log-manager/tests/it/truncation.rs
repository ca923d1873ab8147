//! Log truncation.

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use alluvium_log_manager::append::ErrorCode;
use alluvium_log_manager::hosting::{DirHealth, LogState, OffsetKeeper};
use alluvium_log_manager::{Isolation, LogError, NewLog, OffsetQuery};
use alluvium_record_format::{LeaderEpoch, Offset, Timestamp, TxnOutcome};
use alluvium_recovery::{FileError, replace_file};
use alluvium_segment::{Io, IoCall, IoVerdict};
use testkit::at_offset;

use crate::batches::{NOW, batch, l3, marker, transactional};
use crate::cluster::{Cluster, t};
use crate::disk::{
    Disk, append, append_marker, append_records, append_segments, bases, follow,
    follow_three_segments, is_about, read, read_as,
};

/// The target offset is inside a batch or in a gap.
#[test]
fn truncation_removes_a_whole_batch_and_the_log_ends_at_the_target() {
    let [first, second, third] = l3();
    for batches in [vec![&first, &second, &third], vec![&first, &third]] {
        let (disk, log) = Disk::with_log();
        for each in batches {
            follow(&log, each);
        }
        assert!(log.truncate_to(Offset::new(4)).unwrap());
        assert_eq!(log.log_end_offset(), Offset::new(4));
        assert_eq!(log.size_bytes(), 118);
        assert_eq!(disk.file("00000000000000000000.log"), first);
        assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(0)));
        // The maximum timestamp is recomputed, and the indexes accept further entries.
        let found = log.offset_for(OffsetQuery::MaxTimestamp).unwrap().unwrap();
        assert_eq!(found.timestamp, Some(Timestamp::new(1002)));
        follow(&log, &at_offset(second.clone(), 4));
        assert_eq!(read(&log, 3).unwrap(), [(4, 6)]);
        assert_eq!(bases(&log), [0]);
    }
}

/// That error would make a consumer reset its offset. The read bound is past the new log end until
/// the truncation is durable.
#[test]
fn a_read_during_truncation_is_not_out_of_range() {
    for isolation in [Isolation::HighWatermark, Isolation::TxnCommitted] {
        let (disk, log) = Disk::with_log();
        append_records(&log, 3);
        append(&log, &transactional(7, 0));
        append(&log, &batch(&[(None, NOW.get())]));
        // After a restart, the high watermark's file position is unknown.
        let log = disk.reopen(log);
        log.update_high_watermark(Offset::new(4)).unwrap();
        let reader = log.clone();
        let found: Arc<Mutex<Vec<_>>> = Arc::default();
        let during = Arc::clone(&found);
        disk.faults.watch(move |call| {
            if matches!(call, IoCall::Sync { .. } | IoCall::SyncDir { .. })
                && reader.log_end_offset() < reader.high_watermark()
            {
                let read = read_as(&reader, 0, isolation);
                during.lock().unwrap().push(read.map_err(|error| error.code()));
            }
        });
        assert!(log.truncate_to(Offset::new(1)).unwrap());
        disk.faults.clear();
        let found = found.lock().unwrap();
        assert!(!found.is_empty(), "the cut is synced");
        let is_kept = |read: &Vec<(i64, i64)>| read.is_empty() || *read == [(0, 0)];
        assert!(found.iter().all(|read| read.as_ref().is_ok_and(is_kept)), "{found:?}");
        assert_eq!(read_as(&log, 0, isolation).unwrap(), [(0, 0)]);
    }
}

/// A roll schedules a flush up to an offset that is then truncated, and appended again while the
/// flush runs.
#[test]
fn a_stale_flush_does_not_mark_new_appends_durable() {
    let (disk, log) = Disk::with_log();
    append_records(&log, 3);
    disk.tasks.run_due();
    log.roll().unwrap();
    assert!(log.truncate_to(Offset::new(2)).unwrap());
    let (writer, appended) = (log.clone(), Arc::new(Mutex::new(0)));
    let count = Arc::clone(&appended);
    disk.faults.watch(move |call| {
        let is_log = matches!(call, IoCall::Sync { .. }) && is_about(call, "log");
        if matches!(call, IoCall::Sync { .. } | IoCall::SyncDir { .. }) && !is_log {
            append(&writer, &batch(&[(None, NOW.get())]));
            *count.lock().unwrap() += 1;
        }
    });
    disk.tasks.run_due();
    disk.faults.clear();
    assert_ne!(*appended.lock().unwrap(), 0, "something is synced behind the log");
    assert_eq!(log.log_end_offset(), Offset::new(2 + *appended.lock().unwrap()));
    assert_eq!((log.recovery_point(), log.durable_offset()), (Offset::new(2), Offset::new(2)));
}

/// Simulates a crash before each rename. The remaining segments must be contiguous.
#[test]
fn an_interrupted_truncation_leaves_no_gap() {
    let segments = 6;
    for (is_all, stops) in [(false, 5), (true, 6)] {
        for left in 0..stops {
            let (disk, log) = Disk::with_log();
            append_segments(&log, segments);
            log.flush(true).unwrap();
            let mut renames = 0;
            disk.faults.set(move |call| match call {
                IoCall::Rename { to, .. } if to.to_string_lossy().ends_with(".log.deleted") => {
                    renames += 1;
                    if renames > left { fail() } else { IoVerdict::Proceed }
                }
                IoCall::SetLen { .. } if renames > left => fail(),
                _ => IoVerdict::Proceed,
            });
            let cut = if is_all {
                log.truncate_fully_and_start_at(Offset::new(0), None)
            } else {
                log.truncate_to(Offset::new(1)).map(|_| ())
            };
            assert!(cut.is_err(), "{left}");
            drop(log);
            disk.faults.clear();
            let log = disk.open_unclean();
            let end = log.log_end_offset().get();
            let found = (0..end).map(|offset| read(&log, offset).unwrap()[0].0);
            assert!(found.eq(0..end), "{is_all} {left}: no hole below {end}");
            assert!(end >= 1, "{is_all} {left}: the oldest go last");
        }
    }
}

/// In this order, a power failure always leaves a prefix of the log.
#[test]
fn segments_are_deleted_newest_first_and_each_deletion_is_synced() {
    let (disk, log) = Disk::with_log();
    append_segments(&log, 4);
    log.flush(true).unwrap();
    disk.faults.take_calls();
    assert!(log.truncate_to(Offset::new(1)).unwrap());
    let made = disk.faults.take_calls();
    let of_logs = made.iter().filter(|call| *call == "sync-dir" || call.ends_with(".log.deleted"));
    let expected =
        [4, 3, 2].map(|base| [format!("rename {base:020}.log.deleted"), "sync-dir".to_owned()]);
    assert!(of_logs.eq(expected.as_flattened()), "{made:?}");
}

fn fail() -> IoVerdict {
    IoVerdict::Fail(std::io::ErrorKind::Other.into())
}

/// The leader epochs are removed too.
#[test]
fn truncation_to_0_leaves_an_empty_log() {
    let (_disk, log) = Disk::with_three_batches();
    assert!(log.truncate_to(Offset::new(0)).unwrap());
    assert_eq!((log.log_end_offset(), log.size_bytes()), (Offset::new(0), 0));
    assert_eq!(log.latest_epoch(), None);
}

/// The log end offset must not move forward.
#[test]
fn truncation_at_or_past_the_end_removes_nothing() {
    let (_disk, log) = Disk::with_three_batches();
    for target in [9, 100] {
        assert!(!log.truncate_to(Offset::new(target)).unwrap());
        assert_eq!((log.log_end_offset(), log.size_bytes()), (Offset::new(9), 354));
    }
}

/// An epoch can start at the log end offset without having any records.
#[test]
fn truncation_at_or_past_the_end_still_trims_epochs() {
    let (disk, log) = Disk::with_log();
    let mut batch = at_offset(batch(&[(None, 1), (None, 2)]), 27);
    batch[12..16].copy_from_slice(&19_i32.to_be_bytes());
    log.append_as_follower(&batch, LeaderEpoch::new(19)).unwrap();
    for (epoch, target) in [(20, 29), (24, 30)] {
        log.assign_epoch(LeaderEpoch::new(epoch), Offset::new(29)).unwrap();
        assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(epoch)));
        log.truncate_to(Offset::new(target)).unwrap();
        assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(19)));
        assert_eq!(log.log_end_offset(), Offset::new(29));
        disk.tasks.run_due();
        assert_eq!(disk.file("leader-epoch-checkpoint"), b"0\n1\n19 27\n");
    }
}

#[test]
fn truncation_below_the_first_segment_restarts_the_log() {
    let (_disk, log) = Disk::with_log();
    follow(&log, &at_offset(l3()[0].clone(), 100));
    log.roll().unwrap();
    log.update_high_watermark(Offset::new(103)).unwrap();
    log.increment_log_start_offset(Offset::new(103)).unwrap();
    log.delete_old_segments().unwrap();
    assert_eq!(bases(&log), [103]);
    assert!(log.truncate_to(Offset::new(50)).unwrap());
    assert_eq!(bases(&log), [50]);
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset::new(50), Offset::new(50)));
    assert_eq!(log.high_watermark(), Offset::new(50));
}

#[test]
fn later_segments_are_deleted_with_their_snapshots() {
    let (disk, log) = Disk::with_log();
    follow_three_segments(&log);
    assert_eq!(bases(&log), [0, 3, 6, 9]);
    log.truncate_to(Offset::new(4)).unwrap();
    assert_eq!(bases(&log), [0, 3]);
    disk.clock.advance_ms(1000);
    disk.tasks.run_due();
    let left: Vec<_> = disk
        .names()
        .into_iter()
        .filter(|name| {
            name.starts_with("00000000000000000006") || name.starts_with("00000000000000000009")
        })
        .collect();
    assert_eq!(left, [""; 0]);
}

/// Otherwise a power failure could mix truncated records with those appended afterwards.
#[test]
fn a_truncation_is_durable_before_anything_is_appended() {
    let (disk, log) = Disk::with_log();
    append_records(&log, 3);
    log.roll().unwrap();
    append(&log, &batch(&[(None, NOW.get())]));
    disk.faults.take_calls();
    log.truncate_to(Offset::new(2)).unwrap();
    let made = disk.faults.take_calls();
    let renamed = made.iter().rposition(|call| call.starts_with("rename")).unwrap();
    let cut = made.iter().position(|call| call == "sync 00000000000000000000.log").unwrap();
    let named = made.iter().rposition(|call| call == "sync-dir").unwrap();
    assert!(renamed < named && named < cut, "{made:?}");

    log.truncate_fully_and_start_at(Offset::new(1), None).unwrap();
    assert!(disk.faults.take_calls().contains(&"sync-dir".to_owned()));
}

/// Otherwise a truncated epoch could reappear and cover records that a follower appended in an
/// earlier epoch.
#[test]
fn truncation_removes_epochs_from_their_checkpoint_before_returning() {
    let (disk, log) = Disk::with_log();
    for base in [0, 3] {
        follow(&log, &at_offset(l3()[0].clone(), base));
    }
    let epochs = || disk.file("leader-epoch-checkpoint");
    for target in [6, 3] {
        log.assign_epoch(LeaderEpoch::new(7), Offset::new(target)).unwrap();
        disk.tasks.run_due();
        assert!(epochs().ends_with(format!("7 {target}\n").as_bytes()), "{target}");
        disk.faults.calls.lock().unwrap().clear();
        log.truncate_to(Offset::new(target)).unwrap();
        assert_eq!(epochs(), b"0\n1\n0 0\n", "{target}");
        let calls = disk.faults.calls.lock().unwrap();
        let at = |wanted: &str| calls.iter().rposition(|call| call == wanted).unwrap();
        assert!(at("rename leader-epoch-checkpoint") < at("sync-dir"), "{calls:?}");
    }
    log.truncate_fully_and_start_at(Offset::new(9), None).unwrap();
    assert_eq!(epochs(), b"0\n0\n");
}

/// Otherwise the abort entry could reappear after a commit marker replaced the abort marker.
#[test]
fn truncation_removes_transaction_index_entries_before_returning() {
    let (disk, log) = Disk::with_log();
    append(&log, &transactional(1, 0));
    append_marker(&log, &marker(1, TxnOutcome::Abort)).unwrap();
    log.flush(false).unwrap();
    disk.faults.calls.lock().unwrap().clear();
    log.truncate_to(Offset::new(1)).unwrap();
    let calls = disk.faults.calls.lock().unwrap();
    assert!(calls.contains(&"sync 00000000000000000000.txnindex".to_owned()), "{calls:?}");
}

/// A keeper that records each offset with the log file's length at that time, and optionally fails.
#[derive(Debug)]
struct Keeper {
    log: PathBuf,
    told: Mutex<Vec<(i64, u64)>>,
    fails: bool,
}

impl Keeper {
    fn of(disk: &Disk, fails: bool) -> Arc<Self> {
        let log = disk.dir().join("00000000000000000000.log");
        Arc::new(Self { log, told: Mutex::default(), fails })
    }
}

impl OffsetKeeper for Keeper {
    fn lower(&self, offset: Offset) -> Result<(), FileError> {
        let len = fs::metadata(&self.log).unwrap().len();
        self.told.lock().unwrap().push((offset.get(), len));
        // There is no such directory.
        if self.fails { replace_file(&Io::new(), &self.log.join("kept"), b"") } else { Ok(()) }
    }
}

/// Truncation can zero part of a block before the new length is durable. After a power failure,
/// recovery must start early enough to find those zeros.
#[test]
fn a_lowered_recovery_point_is_checkpointed_before_truncation() {
    let disk = Disk::new();
    let keeper = Keeper::of(&disk, false);
    let kept: Arc<dyn OffsetKeeper> = Arc::<Keeper>::clone(&keeper);
    let log = disk
        .options()
        .state(LogState { clean: true, ..LogState::default() })
        .offset_keeper(kept)
        .open(disk.dir())
        .unwrap();
    let told = || std::mem::take(&mut *keeper.told.lock().unwrap());
    follow(&log, &l3().concat());
    log.truncate_to(Offset::new(6)).unwrap();
    assert_eq!(told(), [], "nothing was durable yet");
    log.flush(false).unwrap();
    log.truncate_to(Offset::new(6)).unwrap();
    assert_eq!(told(), [], "nothing is cut");
    log.truncate_to(Offset::new(4)).unwrap();
    assert_eq!(told(), [(4, 236)], "the file still has both batches");
    assert_eq!((log.size_bytes(), log.recovery_point()), (118, Offset::new(4)));
    log.flush(false).unwrap();
    log.truncate_fully_and_start_at(Offset::new(1), None).unwrap();
    assert_eq!(told(), [(1, 118)]);
}

#[test]
fn truncation_fails_if_the_recovery_point_cannot_be_lowered() {
    let disk = Disk::new();
    let keeper = Keeper::of(&disk, true);
    let log = disk
        .options()
        .state(LogState { clean: true, ..LogState::default() })
        .offset_keeper(keeper)
        .open(disk.dir())
        .unwrap();
    follow(&log, &l3()[0]);
    log.flush(false).unwrap();
    let refused = log.truncate_to(Offset::new(0)).unwrap_err();
    assert!(matches!(refused, LogError::Offline { .. }), "{refused:?}");
    assert_eq!(refused.code(), ErrorCode::KafkaStorageError);
    assert_eq!(disk.file("00000000000000000000.log"), l3()[0]);
}

/// Here recovery itself truncates the log below the stored recovery point.
#[test]
fn opening_fails_if_the_recovery_point_cannot_be_lowered() {
    let disk = Disk::new();
    let [first, second, _] = l3();
    let torn = [&first[..], &second[..50]].concat();
    for fails in [false, true] {
        disk.put(&[("00000000000000000000.log", &torn)]);
        let keeper = Keeper::of(&disk, fails);
        let kept: Arc<dyn OffsetKeeper> = Arc::<Keeper>::clone(&keeper);
        let health = DirHealth::new(disk.dir().parent().unwrap());
        let options = disk
            .options()
            .state(LogState { recovery_point: Offset::new(6), ..LogState::default() })
            .offset_keeper(kept);
        let opened = options.health(health.clone()).open(disk.dir());
        assert_eq!(*keeper.told.lock().unwrap(), [(3, 118)], "the file is cut by then");
        assert_eq!(health.failure().is_some(), fails);
        match opened {
            Ok(log) => assert_eq!((fails, log.recovery_point()), (false, Offset::new(3))),
            Err(error) => assert!(matches!(error, LogError::Offline { .. }), "{error:?}"),
        }
    }
}

/// A checkpoint write covers all logs of the directory and costs two fsyncs.
#[test]
fn a_truncation_through_the_manager_writes_the_checkpoint_once() {
    let (cluster, manager) = Cluster::started(1);
    let log = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
    append_records(&log, 3);
    log.flush(false).unwrap();
    manager.write_checkpoints();
    let written = || {
        let calls = cluster.faults.take_calls();
        let renamed = "rename recovery-point-offset-checkpoint";
        calls.iter().filter(|call| *call == renamed).count()
    };
    written();
    manager.truncate_to(&t(0), Offset::new(2)).unwrap();
    assert_eq!(written(), 1);
    manager.truncate_fully_and_start_at(&t(0), Offset::new(1), None).unwrap();
    assert_eq!(written(), 1);
    assert_eq!(cluster.read("d1/recovery-point-offset-checkpoint"), "0\n1\nt 0 1\n");
    // The stored recovery point is already lower.
    manager.truncate_fully_and_start_at(&t(0), Offset::new(7), None).unwrap();
    assert_eq!(cluster.read("d1/recovery-point-offset-checkpoint"), "0\n1\nt 0 1\n");
}

/// A follower may truncate the log directly instead of through the manager.
#[test]
fn a_truncation_of_a_log_lowers_its_recovery_point_in_the_checkpoint_and_no_other() {
    let (cluster, manager) = Cluster::started(1);
    let checkpoint = || cluster.read("d1/recovery-point-offset-checkpoint");
    for number in [0, 1] {
        let log = manager.get_or_create(&t(number), &NewLog::new().is_new()).unwrap();
        append_records(&log, 2);
        log.flush(false).unwrap();
    }
    manager.write_checkpoints();
    assert_eq!(checkpoint(), "0\n2\nt 0 2\nt 1 2\n");
    manager.log(&t(0)).unwrap().truncate_to(Offset::new(1)).unwrap();
    assert_eq!(checkpoint(), "0\n2\nt 0 1\nt 1 2\n");
    drop(manager);
    // The same holds for entries loaded at startup.
    let (manager, _) = cluster.start();
    manager.log(&t(1)).unwrap().truncate_to(Offset::new(0)).unwrap();
    assert_eq!(checkpoint(), "0\n2\nt 0 1\nt 1 0\n");
}

/// Kafka loses this timestamp unless it was accessed since startup, and time lookups then fail.
#[test]
fn emptying_the_time_index_keeps_the_maximum_timestamp() {
    let (disk, log) = Disk::with_log();
    let [first, second] = [NOW.get() - 9, NOW.get() - 5];
    append(&log, &batch(&[(None, first)]));
    append(&log, &batch(&[(None, second)]));
    let log = disk.reopen(log);
    assert!(log.truncate_to(Offset::new(1)).unwrap());
    let found = |time| log.offset_for(OffsetQuery::AtOrAfter(Timestamp::new(time))).unwrap();
    assert_eq!(found(first).map(|found| found.offset), Some(Offset::new(0)));
    assert_eq!(found(second), None);
    log.roll().unwrap();
    let times = disk.file("00000000000000000000.timeindex");
    assert_eq!(times, [first.to_be_bytes().as_slice(), &[0; 4]].concat());
}
