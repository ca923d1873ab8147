//! A standalone log persists its state, and shares a log directory safely with other programs.

use std::fs;
use std::io::ErrorKind;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::tasks::Inline;
use alluvium_log_manager::{
    BrokerConfig, Log, LogConfig, LogError, LogManager, ManagerError, NewLog,
};
use alluvium_record_format::Offset;
use alluvium_segment::IoCall;
use testkit::flip;

use crate::batches::{NOW, batch};
use crate::cluster::{Cluster, t};
use crate::disk::{Disk, append, is_about, read};

pub(crate) fn open(dir: &Path) -> Log {
    Log::open(dir, LogConfig::default()).unwrap()
}

/// Appends nine replicated records in three segments.
pub(crate) fn fill(log: &Log) {
    for index in 0..9 {
        if index == 3 || index == 6 {
            log.roll().unwrap();
        }
        append(log, &batch(&[(Some(b"key"), NOW.get())]));
    }
    log.advance_high_watermark().unwrap();
}

/// Returns the log start offset, high watermark and log end offset.
pub(crate) fn offsets(log: &Log) -> [i64; 3] {
    [log.log_start_offset(), log.high_watermark(), log.log_end_offset()].map(Offset::get)
}

fn closed_log(start: i64) -> (Cluster, PathBuf) {
    let cluster = Cluster::new(1);
    let dir = cluster.path("d1/t-0");
    let log = open(&dir);
    fill(&log);
    log.delete_records(Some(Offset::new(start))).unwrap();
    log.close().unwrap();
    (cluster, dir)
}

/// Two partitions with offsets `[1, 9, 9]`, shut down cleanly by a manager.
fn managed_logs() -> Cluster {
    let (cluster, manager) = Cluster::started(1);
    for number in 0..2 {
        let log = manager.get_or_create(&t(number), &NewLog::new()).unwrap();
        fill(&log);
        log.delete_records(Some(Offset::new(1))).unwrap();
    }
    manager.stop(None).unwrap();
    cluster
}

const OLDEST: &str = "00000000000000000000.log";

#[test]
fn close_then_open_restores_offsets_without_scanning() {
    let (cluster, dir) = closed_log(4);
    let log = open(&dir);
    assert_eq!(offsets(&log), [4, 9, 9]);
    assert_eq!(log.load_report().scanned_bytes(), 0);
    assert_eq!(log.load_report().warnings, []);
    assert_eq!(cluster.list("d1"), [".lock", "t-0"]);
}

#[test]
fn a_flipped_bit_in_a_closed_log_loses_nothing_even_without_a_state_file() {
    for has_state in [true, false] {
        let (_cluster, dir) = closed_log(0);
        if !has_state {
            fs::remove_file(dir.join(LogState::FILE_NAME)).unwrap();
        }
        flip(&dir.join(OLDEST), 66, 1);
        assert_eq!(read(&open(&dir), 8).unwrap(), [(8, 8)]);
    }
}

#[test]
fn a_corrupt_state_file_is_ignored() {
    let (_cluster, dir) = closed_log(4);
    let path = dir.join(LogState::FILE_NAME);
    let edited = fs::read_to_string(&path).unwrap().replace("offset=4", "offset=400");
    for content in [edited.as_bytes(), b"", &[0xff; 9000]] {
        fs::write(&path, content).unwrap();
        // The start file has the log start offset too.
        assert_eq!(offsets(&open(&dir)), [4, 9, 9]);
    }
}

#[test]
fn a_crash_keeps_deleted_records_deleted_and_recovers_only_the_tail() {
    let (_cluster, dir) = closed_log(0);
    let log = open(&dir);
    log.delete_records(Some(Offset::new(2))).unwrap();
    log.hosting().abandon();
    drop(log);
    let log = open(&dir);
    assert_eq!(offsets(&log), [2, 9, 9]);
    assert_eq!(log.load_report().recovered.len(), 1);
}

#[test]
fn offsets_are_lowered_before_a_truncation_changes_a_segment() {
    let disk = Disk::new();
    let log = disk.open_unclean();
    fill(&log);
    log.flush(false).unwrap();
    log.delete_records(Some(Offset::new(8))).unwrap();
    disk.faults.fail_once(ErrorKind::Other, |call| is_about(call, "log"));
    log.truncate_to(Offset::new(7)).unwrap_err();
    let state = String::from_utf8(disk.file(LogState::FILE_NAME)).unwrap();
    assert!(state.contains("point=7\nlog.start.offset=7\nhigh.watermark=7\n"), "{state}");
}

#[test]
fn state_is_saved_on_a_full_disk() {
    let disk = Disk::new();
    let log = disk.open_unclean();
    fill(&log);
    disk.faults.fail_all(ErrorKind::StorageFull, |call| {
        matches!(call, IoCall::Write { .. }) && is_about(call, "tmp")
    });
    log.delete_records(Some(Offset::new(4))).unwrap();
    drop(log);
    disk.faults.clear();
    assert_eq!(offsets(&disk.open_unclean()), [4, 9, 9]);
}

#[test]
fn drop_then_open_works_after_a_roll() {
    let (_cluster, dir) = closed_log(0);
    for round in 1..=20 {
        let log = open(&dir);
        assert_eq!(offsets(&log), [0, round * 9, round * 9]);
        fill(&log);
    }
}

#[test]
fn siblings_share_the_lock_but_not_a_clean_shutdown() {
    let cluster = managed_logs();
    let dirs = ["d1/t-0", "d1/t-1"].map(|name| cluster.path(name));
    let (first, second) = (open(&dirs[0]), open(&dirs[1]));
    Log::open(&dirs[0], LogConfig::default()).unwrap_err();
    cluster.try_start().unwrap_err();
    assert_eq!((offsets(&first), first.load_report().scanned_bytes()), ([1, 9, 9], 0));
    first.truncate_to(Offset::new(5)).unwrap();
    first.close().unwrap();
    drop((first, second));
    assert_eq!(cluster.read("d1/recovery-point-offset-checkpoint"), "0\n2\nt 0 5\nt 1 9\n");
    let (manager, report) = cluster.start();
    assert!(!report.dirs[0].was_clean);
    let scans = |number| manager.log(&t(number)).unwrap().load_report().recovered.len();
    assert_eq!([scans(0), scans(1)], [0, 1]);
}

#[test]
fn a_manager_adopts_standalone_state_durably() {
    let (cluster, dir) = closed_log(4);
    for _ in 0..2 {
        let (manager, _) = cluster.start();
        assert_eq!(offsets(&manager.log(&t(0)).unwrap()), [4, 9, 9]);
        assert!(!dir.join(LogState::FILE_NAME).exists());
    }
}

/// Kafka leaves the state file in place, which the test imitates by restoring it.
#[test]
fn state_that_another_program_outdated_is_not_trusted() {
    let open = |dir: &Path| {
        Log::options().copies(alluvium_log_manager::Copies::Replicated).open(dir).unwrap()
    };
    for has_checkpoints in [true, false] {
        let (cluster, dir) = closed_log(8);
        open(&dir).close().unwrap();
        let path = dir.join(LogState::FILE_NAME);
        let stale = fs::read(&path).unwrap();
        let manager = has_checkpoints.then(|| cluster.start().0);
        let log = manager.as_ref().map_or_else(|| open(&dir), |it| it.log(&t(0)).unwrap());
        log.truncate_fully_and_start_at(Offset::new(1), None).unwrap();
        fill(&log);
        drop((log, manager));
        fs::write(&path, stale).unwrap();
        let log = open(&dir);
        assert_eq!(read(&log, 1).unwrap()[0], (1, 1));
        assert_eq!(log.load_report().recovered.len(), 3);
    }
}

#[test]
fn a_recreated_partition_ignores_old_checkpoint_entries() {
    let cluster = managed_logs();
    fs::remove_dir_all(cluster.path("d1/t-0")).unwrap();
    assert_eq!(offsets(&open(&cluster.path("d1/t-0"))), [0, 0, 0]);
    assert_eq!(cluster.read("d1/log-start-offset-checkpoint"), "0\n1\nt 1 1\n");
}

#[test]
fn a_symlinked_partition_uses_the_lock_and_checkpoints_of_its_link() {
    let cluster = managed_logs();
    let (link, target) = (cluster.path("d1/t-0"), cluster.path("t-0"));
    alluvium_segment::Io::new().rename(&link, &target).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let broker = alluvium_segment::DirLock::acquire(&cluster.path("d1")).unwrap();
    assert!(matches!(Log::open(&link, LogConfig::default()), Err(LogError::Lock { .. })));
    drop(broker);
    assert_eq!(offsets(&open(&link)), [1, 9, 9]);
}

#[test]
fn any_directory_name_works_except_in_a_managed_log_directory() {
    let cluster = managed_logs();
    for name in ["my events-0", "events"] {
        fill(&open(&cluster.path(name)));
        assert_eq!(offsets(&open(&cluster.path(name))), [0, 9, 9]);
        let inside = cluster.path("d1").join(name);
        Log::open(&inside, LogConfig::default()).unwrap_err();
        assert!(!inside.exists());
    }
}

#[test]
fn a_manager_without_log_dirs_does_not_start() {
    for keys in [&[][..], &[("logs.dirs", "data")]] {
        let (config, _) = BrokerConfig::from_properties(keys.iter().copied()).unwrap();
        let refused = LogManager::start(config).unwrap_err();
        assert!(matches!(refused, ManagerError::NoLogDirs), "{refused}");
    }
}

#[test]
fn an_executor_without_timers_ticks_once() {
    let cluster = Cluster::new(2);
    let options = LogManager::options(cluster.config()).background(Arc::new(Inline::default()));
    let (manager, _) = options.start().unwrap();
    let log = manager.get_or_create(&t(0), &NewLog::new()).unwrap();
    fill(&log);
    manager.tick_in_background(1);
    Arc::new(manager.scrubber(NonZeroU64::MIN)).tick_in_background(1);
    assert_eq!(offsets(&log), [0, 9, 9]);
    manager.stop(None).unwrap();
}

#[test]
fn a_manager_restarts_after_shutdown_or_drop_with_an_offline_disk() {
    let cluster = Cluster::new(2);
    for round in 0..20 {
        let manager = LogManager::start(cluster.config()).unwrap();
        manager.tick_in_background(1);
        let log = manager.get_or_create(&t(0), &NewLog::new()).unwrap();
        assert_eq!(log.log_end_offset().get(), round * 9);
        fill(&log);
        drop((log.hosting().dir_failed(LogError::NotDeletable), log));
        if round % 2 == 0 {
            manager.log(&t(0)).unwrap_err();
        }
        if round % 4 < 2 {
            manager.stop(None).unwrap();
        }
    }
}

#[test]
fn quarantined_data_is_reported_and_moves_with_its_log() {
    let cluster = Cluster::new(2);
    fill(&cluster.start().0.get_or_create(&t(0), &NewLog::new()).unwrap());
    flip(&cluster.path("d1/t-0").join(OLDEST), 66, 1);
    let (manager, report) = cluster.start();
    assert_eq!(report.quarantined().count(), 3);
    assert_eq!(manager.log(&t(0)).unwrap().load_report().quarantined().count(), 3);
    manager.create_future(&t(0), cluster.path("d2")).unwrap();
    manager.promote_future(&t(0)).unwrap();
    for (_, file) in report.quarantined() {
        let copy = cluster.path("d2/t-0").join(file.name.to_string());
        assert_eq!(fs::metadata(copy).unwrap().len(), file.bytes);
    }
}

#[test]
fn a_lost_or_corrupt_derived_file_keeps_the_disk_online() {
    let names = managed_logs().list("d1/t-0");
    let derived = names.iter().filter(|name| name.rsplit('.').next() != Some("log"));
    for (name, is_lost) in derived.flat_map(|name| [(name, true), (name, false)]) {
        let cluster = managed_logs();
        let path = cluster.path("d1/t-0").join(name);
        if is_lost { fs::remove_file(path) } else { fs::write(path, [0xff; 25]) }.unwrap();
        let (manager, _) = cluster.start();
        let log = manager.log(&t(0)).expect(name);
        assert_eq!(read(&log, 4).expect(name)[0], (4, 4));
        log.truncate_to(Offset::new(2)).expect(name);
        assert!(manager.stop(None).unwrap().dirs[0].is_clean, "{name}");
    }
}

/// Leaves `t-0` filled, with the checkpoint entry of a compacted partition.
fn create_compacted_topic(cluster: &Cluster, manager: LogManager) {
    fill(&manager.get_or_create(&t(0), &NewLog::new()).unwrap());
    manager.stop(None).unwrap();
    drop(manager);
    fs::write(cluster.path("d1/cleaner-offset-checkpoint"), "0\n1\nt 0 6\n").unwrap();
}

#[test]
fn a_log_that_joins_a_compacted_topic_keeps_its_keys_under_the_manager() {
    let cluster = Cluster::new(1);
    let config = |key, value| LogConfig::from_properties([(key, value)]).unwrap();
    let start = || cluster.options().topic("t", config("cleanup.policy", "compact")).start();
    create_compacted_topic(&cluster, start().unwrap().0);

    let log = Log::open(cluster.path("d1/t-1"), config("min.compaction.lag.ms", "5000")).unwrap();
    assert!(!log.config().cleanup_policy().deletes());
    fill(&log);
    drop(log);
    assert_eq!(start().unwrap().0.log(&t(1)).unwrap().config().min_compaction_lag_ms(), 5000);
}

#[test]
fn a_limit_of_a_log_that_joins_a_compacted_topic_does_not_apply_under_the_manager() {
    let (time, lag) = ("retention.ms", "min.compaction.lag.ms");
    for (opened, altered, expected_lag_ms) in [
        (&[(time, "1000")][..], None, 0),
        (&[(time, "1000")], Some("604800000"), 0),
        (&[(time, "2592000000")], None, 0),
        (&[(time, "1000"), (lag, "5000")], None, 5000),
    ] {
        let cluster = Cluster::new(1);
        let declared = LogConfig::from_properties([("cleanup.policy", "compact,delete")]).unwrap();
        let start = || cluster.options().topic("t", declared.clone()).start().unwrap().0;
        create_compacted_topic(&cluster, start());

        let config = LogConfig::from_properties(opened.iter().copied()).unwrap();
        let log = Log::open(cluster.path("d1/t-1"), config).unwrap();
        log.alter_config(altered.map(|it| (time, Some(it)))).unwrap();
        fill(&log);
        drop(log);
        let config = start().log(&t(1)).unwrap().config();
        let found = (config.retention_ms(), config.min_compaction_lag_ms());
        assert_eq!(found, (None, expected_lag_ms), "{opened:?}, then {altered:?}");
    }
}
