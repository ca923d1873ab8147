//! A standalone log outlasts a shortage at any system call of any operation.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_log_manager::hosting::{CheckpointKeeper, DirHealth, ShortagePolicy};
use alluvium_log_manager::tasks::{Clock, Inline, ManualClock, TaskKind};
use alluvium_log_manager::{
    AppendError, BrokerConfig, Durability, Isolation, Log, LogConfig, LogError, LogManager, NewLog,
};
use alluvium_record_format::{LeaderEpoch, Offset, Timestamp, TxnOutcome};
use alluvium_recovery::TopicPartition;
use alluvium_segment::platform::Shortage;
use alluvium_segment::{IoCall, IoVerdict};

use crate::batches::{NOW, batch, marker, sequenced, transactional};
use crate::disk::{Disk, append, append_marker, append_records, bases, is_about, try_append};

const EMFILE: i32 = 24;
const ENOSPC: i32 = 28;

type Operation = fn(&Log) -> Result<(), LogError>;

/// The operations that change nothing if they fail.
const ATOMIC: [(&str, Operation); 4] = [
    ("append", |log| log_error(try_append(log, &batch(&[(None, NOW.get())])))),
    ("append and roll", |log| log_error(try_append(log, &batch(&[(None, NOW.get()); 40])))),
    ("abort", |log| log_error(append_marker(log, &marker(7, TxnOutcome::Abort)))),
    ("delete records", |log| log.delete_records(Some(Offset::new(1))).map(drop)),
];

/// The operations that are repeated if they fail.
const REPEATABLE: [(&str, Operation); 8] = [
    ("flush", |log| log.flush(true)),
    ("roll", |log| log.roll().map(drop)),
    ("roll twice", |log| log.roll().and_then(|_| log.roll()).map(drop)),
    ("truncate the active segment", |log| log.truncate_to(Offset::new(5)).map(drop)),
    ("truncate two segments", |log| log.truncate_to(Offset::new(1)).map(drop)),
    ("truncate an epoch", |log| {
        log.assign_epoch(LeaderEpoch::new(4), log.log_end_offset())?;
        log.truncate_to(log.log_end_offset()).map(drop)
    }),
    ("restart", |log| log.truncate_fully_and_start_at(Offset::new(2), None)),
    ("retention", |log| {
        // The config is in effect even if a shortage delays its write.
        drop(log.alter_config(log.config().to_builder().retention_bytes(Some(0)).build().unwrap()));
        log.delete_old_segments().map(drop)
    }),
];

fn log_error<T>(result: Result<T, AppendError>) -> Result<(), LogError> {
    match result {
        Ok(_) => Ok(()),
        Err(AppendError::Log { source, .. }) => Err(source),
        Err(error) => panic!("{error:?}"),
    }
}

/// Returns a log with three segments, whose last record is in an open transaction.
fn filled() -> (Disk, Log) {
    // The sweeps open hundreds of logs, and would spend their time in fsync.
    let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let disk = Disk::on(root, |config| config.internal_segment_bytes(Some(600)));
    let log = disk.options().durability(Durability::GroupCommit).open(disk.dir()).unwrap();
    for offset in 0..5 {
        if offset == 2 || offset == 4 {
            log.roll().unwrap();
        }
        append(&log, &sequenced(8, offset, &[NOW.get()]));
    }
    append(&log, &transactional(7, 0));
    log.advance_high_watermark().unwrap();
    disk.tasks.run_due();
    (disk, log)
}

/// Fails the call with this number, and with `persists` all later ones. Returns whether it came.
fn inject(disk: &Disk, errno: i32, mut number: usize, persists: bool) -> Arc<AtomicBool> {
    let is_reached = Arc::new(AtomicBool::new(false));
    let reached = Arc::clone(&is_reached);
    disk.faults.set(move |call| {
        let can_fail = match call {
            IoCall::Open { create, .. } => errno == EMFILE || *create,
            IoCall::Sync { .. } | IoCall::SyncDir { .. } | IoCall::Read { .. } => false,
            _ => errno == ENOSPC,
        };
        if !can_fail || (reached.load(Ordering::Relaxed) && !persists) {
            return IoVerdict::Proceed;
        }
        if number > 0 {
            number -= 1;
            return IoVerdict::Proceed;
        }
        reached.store(true, Ordering::Relaxed);
        IoVerdict::Fail(io::Error::from_raw_os_error(errno))
    });
    is_reached
}

fn run_timers(disk: &Disk) {
    for _ in 0..3 {
        disk.clock.advance_ms(2_000);
        disk.tasks.run_due();
    }
}

/// Returns what a consumer and a follower can observe.
fn observed(log: &Log) -> String {
    log.advance_high_watermark().unwrap();
    let records =
        log.reader(alluvium_log_manager::ReadOptions::new().isolation(Isolation::TxnCommitted));
    let offsets: Vec<_> = records.into_iter().map(|record| record.unwrap().offset).collect();
    let bounds = [log.log_start_offset(), log.last_stable_offset(), log.log_end_offset()];
    format!("{offsets:?} {bounds:?} {:?} {:?}", bases(log), log.leader_epochs())
}

/// Appends once more, and returns the state before and after a restart, with the file names.
fn outcome(disk: &Disk, log: Log) -> (String, String, Vec<String>) {
    append(&log, &batch(&[(None, NOW.get())]));
    log.flush(true).unwrap();
    run_timers(disk);
    assert_eq!(log.recovery_point(), log.log_end_offset());
    let (before, mut names) = (observed(&log), disk.names());
    // A failed roll can leave the indexes of an empty segment for later.
    names.retain(|name| !name.ends_with("index") || name.ends_with("txnindex"));
    assert!(log.close().unwrap().clean);
    drop(log);
    (before, observed(&disk.open_unclean()), names)
}

fn sweep(name: &str, operation: Operation, is_atomic: bool) {
    let (disk, log) = filled();
    operation(&log).unwrap();
    let expected = outcome(&disk, log);
    let mut faults = 0;
    for (errno, persists) in [(ENOSPC, false), (ENOSPC, true), (EMFILE, true)] {
        for number in 0.. {
            let case = format!("{name}: error {errno} at call {number}, persists: {persists}");
            let (disk, log) = filled();
            let bounds = |log: &Log| (log.log_start_offset(), log.log_end_offset());
            let (before, is_reached) = (bounds(&log), inject(&disk, errno, number, persists));
            let result = operation(&log);
            run_timers(&disk);
            disk.faults.clear();
            if let Err(error) = result {
                assert!(
                    Shortage::of(&error).is_some() && !error.must_reopen(),
                    "{case}: {error:?}"
                );
                assert!(!is_atomic || bounds(&log) == before, "{case}");
                operation(&log).expect(&case);
            }
            run_timers(&disk);
            let failing: Vec<_> = log.tasks().all().into_iter().flat_map(|it| it.failing).collect();
            assert_eq!(failing, [""; 0], "{case}");
            assert_eq!(outcome(&disk, log), expected, "{case}");
            if !is_reached.load(Ordering::Relaxed) {
                break;
            }
            faults += 1;
        }
    }
    assert!(faults > 0, "{name}");
}

#[test]
fn a_failed_append_changes_nothing_and_its_retry_succeeds() {
    for (name, operation) in ATOMIC {
        sweep(name, operation, true);
    }
}

#[test]
fn a_repeated_operation_gives_the_result_of_an_undisturbed_one() {
    for (name, operation) in REPEATABLE {
        sweep(name, operation, false);
    }
}

#[test]
fn closing_during_a_shortage_keeps_every_record() {
    let (_disk, log) = filled();
    let expected = observed(&log);
    for errno in [ENOSPC, EMFILE] {
        for number in 0.. {
            let (disk, log) = filled();
            let is_reached = inject(&disk, errno, number, true);
            log.close().unwrap();
            drop(log);
            disk.faults.clear();
            assert_eq!(observed(&disk.open_unclean()), expected, "error {errno} at call {number}");
            if !is_reached.load(Ordering::Relaxed) {
                break;
            }
        }
    }
}

#[test]
fn an_interrupted_truncation_completes_before_the_next_append() {
    let (disk, log) = filled();
    disk.faults.fail_once(ErrorKind::StorageFull, |call| matches!(call, IoCall::SetLen { .. }));
    assert!(log.truncate_to(Offset::new(1)).unwrap_err().is_storage_full());
    let appended = append(&log, &sequenced(8, 1, &[NOW.get()]));
    assert_eq!((appended.first_offset, appended.is_duplicate), (Some(Offset::new(1)), false));
    assert_eq!(bases(&disk.reopen(log)), [0]);
}

#[test]
fn an_aborted_transaction_stays_hidden_until_its_index_entry_is_written() {
    let (disk, log) = filled();
    disk.faults.set(|call| {
        if is_about(call, "txnindex") {
            return IoVerdict::Fail(ErrorKind::QuotaExceeded.into());
        }
        IoVerdict::Proceed
    });
    append_marker(&log, &marker(7, TxnOutcome::Abort)).unwrap();
    log.advance_high_watermark().unwrap();
    run_timers(&disk);
    assert_eq!((log.last_stable_offset().get(), log.recovery_point().get()), (5, 4));
    let failure = log.tasks().status(TaskKind::Flush).last_failure.unwrap();
    assert_eq!((&*failure.subject, failure.shortage), ("orders-0", Some(Shortage::Quota)));

    disk.faults.clear();
    run_timers(&disk);
    assert_eq!((log.last_stable_offset().get(), log.recovery_point().get()), (7, 7));
}

#[test]
fn a_sync_that_reports_a_full_disk_is_fatal() {
    let (disk, log) = filled();
    disk.faults.fail_once(ErrorKind::StorageFull, |call| matches!(call, IoCall::Sync { .. }));
    let error = log_error(try_append(&log, &batch(&[(None, NOW.get())]))).unwrap_err();
    assert!(error.must_reopen() && error.is_storage_full(), "{error:?}");
    assert!(log.flush(true).unwrap_err().must_reopen());
}

#[test]
fn failing_over_applies_to_a_full_disk_but_not_to_descriptors() {
    for (errno, is_offline) in [(ENOSPC, true), (EMFILE, false)] {
        let disk = Disk::new();
        let health = DirHealth::with_policy(disk.dir(), ShortagePolicy::FailOver);
        let log = disk.options().health(health.clone()).open(disk.dir()).unwrap();
        append(&log, &batch(&[(None, NOW.get())]));
        inject(&disk, errno, 0, true);
        assert_eq!(log.flush(true).unwrap_err().must_reopen(), is_offline);
        assert_eq!(health.failure().is_some(), is_offline);
    }
}

#[test]
fn an_inline_executor_does_not_spin_on_a_shortage() {
    let disk = Disk::new();
    let log = disk.options().background(Arc::new(Inline::default())).open(disk.dir()).unwrap();
    append(&log, &batch(&[(None, NOW.get())]));
    disk.faults.set(|call| match call {
        IoCall::Open { create: false, .. } => IoVerdict::Fail(io::Error::from_raw_os_error(EMFILE)),
        _ => IoVerdict::Proceed,
    });
    log.roll().unwrap();
    assert_eq!(log.recovery_point(), Offset::new(0));
    disk.faults.clear();
    log.flush(true).unwrap();
    assert_eq!(log.recovery_point(), Offset::new(1));
}

#[test]
fn a_checkpoint_keeper_remembers_the_log_start_offset() {
    let disk = Disk::new();
    let open = || {
        let log_dir = disk.dir().parent().unwrap().to_path_buf();
        let keeper = CheckpointKeeper::new(log_dir, TopicPartition::new("orders", 0));
        disk.options().offset_keeper(Arc::new(keeper)).open(disk.dir()).unwrap()
    };
    let log = open();
    append_records(&log, 5);
    log.advance_high_watermark().unwrap();
    log.delete_records(Some(Offset::new(3))).unwrap();
    // As after a kill, nothing more is saved.
    log.hosting().abandon();
    drop(log);

    let log = open();
    assert_eq!(log.log_start_offset(), Offset::new(3));
    log.truncate_to(Offset::new(2)).unwrap();
    append(&log, &batch(&[(None, NOW.get())]));
    drop(log);
    assert_eq!(open().log_start_offset(), Offset::new(2));

    std::fs::remove_dir_all(disk.dir()).unwrap();
    assert_eq!(open().log_end_offset(), Offset::new(0), "a new log inherits nothing");
}

/// A wall clock that can step, with timers that do not.
#[derive(Debug)]
struct SteppingClock {
    wall: ManualClock,
    monotonic: ManualClock,
}

impl Clock for SteppingClock {
    fn now(&self) -> Timestamp {
        self.wall.now()
    }

    fn monotonic_ms(&self) -> i64 {
        self.monotonic.now().get()
    }
}

#[test]
fn a_step_of_the_wall_clock_neither_delays_nor_hastens_a_timer() {
    for step_ms in [-3_600_000, 3_600_000] {
        let dir = tempfile::tempdir().unwrap();
        let (wall, monotonic) = (ManualClock::new(NOW), ManualClock::default());
        let clock = Arc::new(SteppingClock { wall, monotonic });
        let config = BrokerConfig::builder().log_dirs(vec![dir.path().into()]).build().unwrap();
        let limited = LogConfig::builder().retention_bytes(Some(0)).build().unwrap();
        let options = LogManager::options(config).topic("t", limited);
        let (manager, _) = options.clock(Arc::clone(&clock) as _).start().unwrap();
        let log = manager.get_or_create(&TopicPartition::new("t", 0), &NewLog::new()).unwrap();
        append(&log, &batch(&[(None, NOW.get())]));
        log.advance_high_watermark().unwrap();

        clock.wall.advance_ms(step_ms);
        assert_eq!(manager.tick(), 0);
        clock.monotonic.advance_ms(30_000);
        manager.tick();
        assert_eq!(log.log_start_offset(), Offset::new(1));
    }
}
