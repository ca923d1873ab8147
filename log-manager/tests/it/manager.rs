//! The log manager with several logs and log directories.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;

use alluvium_log_manager::append::ErrorCode;
use alluvium_log_manager::config::CleanupPolicy;
use alluvium_log_manager::{LogConfig, LogManager, ManagerError, NewLog};
use alluvium_record_format::{Offset, Uuid};
use alluvium_recovery::TopicPartition;
use alluvium_segment::{DirLock, IoCall};

use crate::batches::{NOW, batch};
use crate::cluster::{Cluster, MARKER, stop_dirs, t};
use crate::disk::{append, append_records, is_about, read, try_append};
use crate::log_moves::copy_all;

/// Makes a log and appends one record.
pub(crate) fn make(manager: &LogManager, partition: &TopicPartition) {
    let log = manager.get_or_create(partition, &NewLog::new().is_new()).unwrap();
    append(&log, &batch(&[(None, NOW.get())]));
    log.advance_high_watermark().unwrap();
}

/// Starts on `dirs` log directories and makes partitions `0..logs` with one record each.
pub(crate) fn with_logs(dirs: usize, logs: i32) -> (Cluster, LogManager) {
    let (cluster, manager) = Cluster::started(dirs);
    for number in 0..logs {
        make(&manager, &t(number));
    }
    (cluster, manager)
}

/// Without an fsync of the parent directory, a power failure could lose a fully flushed log.
#[test]
fn the_directory_of_a_new_log_is_durable_before_it_is_used() {
    let (cluster, manager) = Cluster::started(1);
    cluster.faults.calls.lock().unwrap().clear();
    manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
    assert_eq!(cluster.faults.calls.lock().unwrap().first().unwrap(), "sync-dir");
}

#[test]
fn new_logs_are_placed_on_the_first_disk_with_the_fewest_logs() {
    let (cluster, manager) = with_logs(3, 7);
    let dirs = |number| manager.dir_of(&t(number)).unwrap();
    for (number, dir) in
        [(0, "d1"), (1, "d2"), (2, "d3"), (3, "d1"), (4, "d2"), (5, "d3"), (6, "d1")]
    {
        assert_eq!(dirs(number), cluster.path(dir), "{number}");
    }
    let chosen = NewLog::new().is_new().dir(cluster.path("d3"));
    manager.get_or_create(&t(9), &chosen).unwrap();
    assert_eq!(dirs(9), cluster.path("d3"));
}

#[test]
fn a_clean_shutdown_needs_no_recovery() {
    let (cluster, manager) = with_logs(2, 4);
    let stopped = manager.stop(Some(42)).unwrap();
    assert!(stopped.dirs.iter().all(|dir| dir.is_clean), "{stopped:?}");
    assert_eq!(cluster.read("d1/.kafka_cleanshutdown"), r#"{"version":0,"brokerEpoch":42}"#);
    assert_eq!(cluster.read("d1/recovery-point-offset-checkpoint"), "0\n2\nt 0 1\nt 2 1\n");
    drop(manager);
    let (manager, report) = cluster.start();
    assert!(report.dirs.iter().all(|dir| dir.was_clean && dir.loaded.len() == 2));
    assert!(report.dirs.iter().flat_map(|dir| &dir.loaded).all(|(_, it)| it.recovered.is_empty()));
    assert!(!cluster.list("d1").contains(&MARKER.to_owned()), "a crash from now on is unclean");
    for number in 0..4 {
        let log = manager.log(&t(number)).unwrap();
        assert_eq!((log.log_end_offset(), log.high_watermark()), (Offset::new(1), Offset::new(1)));
    }
}

/// The clean-shutdown marker is removed before loading, and written only after a complete shutdown.
#[test]
fn a_directory_in_which_anything_failed_gets_no_marker() {
    let (cluster, manager) = with_logs(2, 2);
    let d1 = cluster.path("d1");
    let first = d1.clone();
    cluster.faults.fail_all(ErrorKind::StorageFull, move |call| {
        matches!(call, IoCall::Sync { path, .. }
            if path.starts_with(&first) && is_about(call, "log"))
    });
    assert_eq!(stop_dirs(&manager), [false, true]);
    assert!(!cluster.list("d1").contains(&MARKER.to_owned()));
    assert!(cluster.list("d2").contains(&MARKER.to_owned()));
    drop(manager);
    cluster.faults.clear();
    let (manager, report) = cluster.start();
    assert_eq!(report.dirs.iter().map(|dir| dir.was_clean).collect::<Vec<_>>(), [false, true]);
    assert_eq!(manager.log(&t(0)).unwrap().log_end_offset(), Offset::new(1));
}

/// A stale clean-shutdown marker must not hide a later crash.
#[test]
fn a_crash_after_startup_triggers_recovery() {
    let (cluster, manager) = with_logs(1, 1);
    manager.stop(None).unwrap();
    drop(manager);
    // Simulate a crash.
    drop(cluster.start());
    let (manager, report) = cluster.start();
    assert!(!report.dirs[0].was_clean);
    assert_eq!(manager.log(&t(0)).unwrap().log_end_offset(), Offset::new(1));
}

/// The clean-shutdown marker cannot be deleted.
#[test]
fn a_marker_that_stays_takes_its_directory_offline() {
    let (cluster, manager) = Cluster::started(2);
    manager.stop(None).unwrap();
    drop(manager);
    let d2 = cluster.path("d2");
    cluster.faults.fail_all(
        ErrorKind::PermissionDenied,
        move |call| matches!(call, IoCall::Remove { path, .. } if path.starts_with(&d2)),
    );
    let (manager, report) = cluster.start();
    assert!(report.dirs[0].failure.is_none() && report.dirs[1].failure.is_some());
    assert_eq!(manager.live_dirs(), [cluster.path("d1")]);
}

/// A log directory is replaced by a regular file. Its partitions must not be recreated elsewhere.
#[test]
fn one_bad_disk_takes_its_own_partitions_offline_and_no_others() {
    let (cluster, manager) = with_logs(3, 3);
    manager.stop(None).unwrap();
    drop(manager);
    fs::remove_dir_all(cluster.path("d2")).unwrap();
    fs::write(cluster.path("d2"), b"a file").unwrap();
    let (manager, report) = cluster.start();
    assert!(report.dirs[1].failure.is_some());
    assert_eq!(manager.live_dirs(), [cluster.path("d1"), cluster.path("d3")]);
    assert_eq!(manager.offline_dirs().len(), 1);
    append(&manager.log(&t(0)).unwrap(), &batch(&[(None, NOW.get())]));
    append(&manager.log(&t(2)).unwrap(), &batch(&[(None, NOW.get())]));
    // An existing partition may be in the offline directory. A new one cannot be.
    let error = manager.get_or_create(&t(1), &NewLog::new()).unwrap_err();
    assert_eq!(error.code(), ErrorCode::KafkaStorageError);
    manager.get_or_create(&t(7), &NewLog::new().is_new()).unwrap();
    assert_eq!(stop_dirs(&manager), [true, false, true]);
}

/// A file system is remounted read-only while online.
#[test]
fn a_disk_that_turns_read_only_goes_offline_at_the_first_append() {
    let (cluster, manager) = with_logs(2, 2);
    let d1 = cluster.path("d1");
    cluster.faults.fail_all(
        ErrorKind::ReadOnlyFilesystem,
        move |call| matches!(call, IoCall::Write { path, .. } if path.starts_with(&d1)),
    );
    let log = manager.log(&t(0)).unwrap();
    try_append(&log, &batch(&[(None, NOW.get())])).unwrap_err();
    let refused = manager.log(&t(0)).unwrap_err();
    assert!(matches!(refused, ManagerError::Offline { .. }), "{refused:?}");
    let again = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap_err();
    assert!(matches!(again, ManagerError::Offline { .. }), "{again:?}");
    append(&manager.log(&t(1)).unwrap(), &batch(&[(None, NOW.get())]));
    assert_eq!(stop_dirs(&manager), [false, true]);
}

/// Startup needs at least one usable log directory.
#[test]
fn startup_fails_without_a_usable_directory() {
    let cluster = Cluster::new(1);
    fs::write(cluster.path("d1"), b"a file").unwrap();
    assert!(matches!(cluster.try_start(), Err(ManagerError::AllOffline)));
}

/// A directory in which the log cannot be created is skipped.
#[test]
fn a_new_partition_falls_back_to_another_disk() {
    // Permissions do not apply to root.
    if rustix::process::geteuid().is_root() {
        let (cluster, manager) = Cluster::started(2);
        // Block the partition's path with a regular file.
        fs::write(cluster.path("d1/t-0"), b"").unwrap();
        let log = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
        assert_eq!(manager.dir_of(&t(0)).unwrap(), cluster.path("d2"));
        append(&log, &batch(&[(None, NOW.get())]));
        return;
    }
    let (cluster, manager) = Cluster::started(2);
    fs::set_permissions(cluster.path("d1"), fs::Permissions::from_mode(0o500)).unwrap();
    manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
    assert_eq!(manager.dir_of(&t(0)).unwrap(), cluster.path("d2"));
    fs::set_permissions(cluster.path("d1"), fs::Permissions::from_mode(0o700)).unwrap();
}

/// Kafka refuses to start if a directory is not named like a partition. The log manager reports it
/// and leaves it unchanged.
#[test]
fn every_valid_name_in_a_log_directory_is_recognized() {
    let cluster = Cluster::new(1);
    let id = "0123456789abcdef0123456789abcdef";
    let long = "x".repeat(249);
    let names = [
        "lost+found".to_owned(),
        ".snapshot".to_owned(),
        "a.b-c-0".to_owned(),
        format!("a-0.{id}-delete"),
        format!("a-0.{id}-future"),
        format!("b-0.{id}-stray"),
        format!("{long}-0"),
        "empty-3".to_owned(),
        "remote-log-index-cache".to_owned(),
        "__cluster_metadata-0".to_owned(),
    ];
    for name in &names {
        fs::create_dir_all(cluster.path("d1").join(name)).unwrap();
    }
    let (manager, report) = cluster.start();
    let mut foreign = report.dirs[0].foreign.clone();
    foreign.sort();
    assert_eq!(foreign, [".snapshot", "lost+found"]);
    assert_eq!(report.dirs[0].stray, [format!("b-0.{id}-stray")]);
    let mut served = manager.partitions();
    served.sort();
    let long = TopicPartition::new(&long, 0);
    assert_eq!(
        served,
        [TopicPartition::new("a.b-c", 0), TopicPartition::new("empty", 3), long.clone()]
    );
    let empty = manager.log(&TopicPartition::new("empty", 3)).unwrap();
    assert_eq!((empty.log_end_offset(), empty.segments().len()), (Offset::new(0), 1));
    manager.delete(&long).unwrap();
    let marked: Vec<_> = cluster.list("d1").into_iter().filter(|it| it.starts_with("xx")).collect();
    assert_eq!(marked.len(), 1);
    assert!(marked[0].ends_with("-delete") && marked[0].len() <= 255, "{}", marked[0]);
    cluster.clock.advance_ms(1000);
    manager.tick();
    let left = cluster.list("d1");
    assert!(!left.iter().any(|name| name.ends_with("-delete")), "{left:?}");
    assert!(left.contains(&format!("a-0.{id}-future")));
}

/// The log has corruption below its recovery point and a record below its start offset. Valid
/// checkpoints hide both.
#[test]
fn a_checkpoint_that_cannot_be_read_gives_the_safe_values() {
    let bad = ["0\n1\n", "0\n2\nt 0 3\n", "1\n1\nt 0 3\n", "0\n1\nt 0 x\n"];
    for text in bad {
        let (safe, count) = ([0, 0, 1], 3);
        assert_eq!(start_over_damage(Some(text)), (safe.map(Offset::new), count), "{text:?}");
    }
    for text in ["", "0\n"] {
        assert_eq!(start_over_damage(Some(text)), ([0, 0, 1].map(Offset::new), 0), "{text:?}");
    }
    assert_eq!(start_over_damage(None), ([1, 3, 4].map(Offset::new), 0), "as they were");
}

/// Writes and flushes four records, deletes the first and corrupts the second. Then replaces the
/// checkpoints and starts up uncleanly.
///
/// Returns the log start offset, high watermark and log end offset, and the number of unreadable
/// checkpoints.
fn start_over_damage(checkpoints: Option<&str>) -> ([Offset; 3], usize) {
    let (cluster, manager) = Cluster::started(1);
    let log = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
    append_records(&log, 3);
    log.roll().unwrap();
    append(&log, &batch(&[(None, NOW.get())]));
    log.update_high_watermark(Offset::new(3)).unwrap();
    log.delete_records(Some(Offset::new(1))).unwrap();
    manager.stop(None).unwrap();
    drop((manager, log));
    fs::remove_file(cluster.path("d1").join(MARKER)).unwrap();
    let path = cluster.path("d1/t-0/00000000000000000000.log");
    let in_the_second = fs::read(&path).unwrap().len() / 3 * 2 - 1;
    testkit::flip(&path, in_the_second, 1);
    for kind in ["recovery-point", "log-start", "replication"] {
        let path = cluster.path("d1").join(format!("{kind}-offset-checkpoint"));
        assert!(path.exists(), "{kind}");
        if let Some(text) = checkpoints {
            fs::write(path, text).unwrap();
        }
    }
    let (manager, report) = cluster.start();
    let log = manager.log(&t(0)).unwrap();
    let offsets = [log.log_start_offset(), log.high_watermark(), log.log_end_offset()];
    (offsets, report.dirs[0].bad_checkpoints.len())
}

/// Kafka accepts all of these forms.
#[test]
fn other_line_ends_and_spaces_in_a_checkpoint_count() {
    for text in ["0\n1\nt 0 1", "0\r\n1\r\nt 0 1\r\n", "0\n1\nt  0  1\n"] {
        let (cluster, manager) = with_logs(1, 1);
        manager.stop(None).unwrap();
        drop(manager);
        fs::write(cluster.path("d1/replication-offset-checkpoint"), text).unwrap();
        let (manager, report) = cluster.start();
        assert!(report.dirs[0].bad_checkpoints.is_empty(), "{text:?}");
        assert_eq!(manager.log(&t(0)).unwrap().high_watermark(), Offset::new(1), "{text:?}");
    }
}

#[test]
fn locked_and_duplicate_directories_are_rejected() {
    let mut cluster = Cluster::new(1);
    fs::create_dir(cluster.path("d1")).unwrap();
    let held = DirLock::acquire(&cluster.path("d1")).unwrap();
    assert!(matches!(cluster.try_start(), Err(ManagerError::Locked { .. })));
    drop(held);
    cluster.names = vec!["d1".to_owned(), "d1/../d1".to_owned()];
    assert!(matches!(
        cluster.try_start(),
        Err(ManagerError::SameDir { .. } | ManagerError::Locked { .. })
    ));
}

#[test]
fn a_partition_in_two_directories_is_refused() {
    let cluster = Cluster::new(2);
    for dir in ["d1", "d2"] {
        fs::create_dir_all(cluster.path(dir).join("t-0")).unwrap();
    }
    assert!(matches!(cluster.try_start(), Err(ManagerError::SamePartition { .. })));
}

#[test]
fn a_log_moves_to_another_disk_and_keeps_its_watermark() {
    let (cluster, manager) = with_logs(2, 1);
    let log = manager.log(&t(0)).unwrap();
    let future = manager.create_future(&t(0), cluster.path("d2")).unwrap();
    assert!(cluster.list("d2").iter().any(|name| name.ends_with("-future")));
    copy_all(&log, &future);
    cluster.faults.calls.lock().unwrap().clear();
    assert!(future.name().ends_with("-future"));
    let moved = manager.promote_future(&t(0)).unwrap();
    // The promoted log drops its `-future` name immediately.
    assert_eq!((moved.name(), future.name()), ("t-0", "t-0"));
    // The new name must be durable before the old one is removed, or a crash could lose the log.
    let calls = cluster.faults.calls.lock().unwrap().clone();
    let place = |found: &dyn Fn(&str) -> bool| calls.iter().position(|call| found(call)).unwrap();
    let gained = place(&|call| call == "rename t-0");
    let gone = place(&|call| call.ends_with("-delete"));
    assert!(calls[gained..gone].contains(&"sync-dir".to_owned()), "{calls:?}");
    assert_eq!(manager.dir_of(&t(0)).unwrap(), cluster.path("d2"));
    assert_eq!((moved.log_end_offset(), moved.high_watermark()), (Offset::new(1), Offset::new(1)));
    assert!(cluster.list("d2").contains(&"t-0".to_owned()));
    assert_eq!(cluster.read("d1/recovery-point-offset-checkpoint"), "0\n0\n");
    // Records that were durable in the source must be durable in the target.
    assert_eq!(moved.recovery_point(), Offset::new(1));
    append(&moved, &batch(&[(None, NOW.get())]));
    manager.stop(None).unwrap();
    drop((manager, moved, log, future));
    let (manager, _) = cluster.start();
    assert_eq!(read(&manager.log(&t(0)).unwrap(), 0).unwrap(), [(0, 0), (1, 1)]);
}

#[test]
fn a_log_of_another_topic_of_the_same_name_is_refused() {
    let (_cluster, manager) = Cluster::started(1);
    let id = |byte| NewLog::new().is_new().topic_id(Uuid::from_bytes([byte; 16]));
    manager.get_or_create(&t(0), &id(7)).unwrap();
    manager.get_or_create(&t(0), &id(7)).unwrap();
    let error = manager.get_or_create(&t(0), &id(8)).unwrap_err();
    assert_eq!(error.code(), ErrorCode::InconsistentTopicId);
}

#[test]
fn settings_of_a_topic_change_while_its_logs_are_in_use() {
    let (_cluster, manager) = with_logs(1, 1);
    let compacted = LogConfig::builder().cleanup_policy(CleanupPolicy::COMPACT).build().unwrap();
    manager.alter_topic_config("t", compacted).unwrap();
    let log = manager.log(&t(0)).unwrap();
    assert!(try_append(&log, &batch(&[(None, NOW.get())])).is_err(), "a key is needed now");
    let later = manager.get_or_create(&t(1), &NewLog::new().is_new()).unwrap();
    assert!(later.config().cleanup_policy().compacts());
    assert!(!manager.config().log_defaults().cleanup_policy().compacts());
}

/// The change arrives after the log has read its configuration but before it is registered.
#[test]
fn a_config_change_during_log_creation_is_applied() {
    let (cluster, manager) = Cluster::started(1);
    let compacted = LogConfig::builder().cleanup_policy(CleanupPolicy::COMPACT).build().unwrap();
    manager.get_or_create(&t(1), &NewLog::new()).unwrap();
    let beside = manager.clone();
    cluster.faults.watch(move |call| {
        if matches!(call, IoCall::Open { path, .. } if path.ends_with("t-0/leader-epoch-checkpoint")) {
            beside.alter_topic_config("t", compacted.clone()).unwrap();
        }
    });
    let log = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
    cluster.faults.clear();
    assert!(log.config().cleanup_policy().compacts());
}

/// This matches Kafka's scheduler with a period of 0.
#[test]
fn a_checkpoint_without_an_interval_is_written_once() {
    let cluster = Cluster::new(1);
    let config = cluster.config().to_builder().high_watermark_interval_ms(0).build().unwrap();
    let (manager, _) = LogManager::options(config).clock(cluster.clock.clone()).start().unwrap();
    make(&manager, &t(0));
    cluster.clock.advance_ms(30_000);
    manager.tick();
    assert_eq!(cluster.read("d1/replication-offset-checkpoint"), "0\n1\nt 0 1\n");
    make(&manager, &t(1));
    cluster.clock.advance_ms(1_000_000);
    manager.tick();
    assert_eq!(cluster.read("d1/replication-offset-checkpoint"), "0\n1\nt 0 1\n");
}

#[test]
fn ticks_write_checkpoints_and_run_retention_when_they_are_due() {
    let (cluster, manager) = with_logs(1, 1);
    let log = manager.log(&t(0)).unwrap();
    log.alter_config(LogConfig::builder().retention_ms(Some(1)).build().unwrap()).unwrap();
    log.flush(false).unwrap();
    assert_eq!(manager.tick(), 0);
    assert_eq!(cluster.read("d1/replication-offset-checkpoint"), "0\n0\n");
    cluster.clock.advance_ms(30_000);
    assert!(manager.tick() > 0);
    assert_eq!(cluster.read("d1/replication-offset-checkpoint"), "0\n1\nt 0 1\n");
    assert_eq!(cluster.read("d1/recovery-point-offset-checkpoint"), "0\n1\nt 0 1\n");
    assert_eq!(log.log_start_offset(), Offset::new(1));
}
