//! Log deletion concurrent with reads, flushes and shutdown.

use std::io::ErrorKind;
use std::sync::Arc;

use alluvium_log_manager::tasks::Scheduler;
use alluvium_log_manager::{Isolation, LogError, LogManager, ManagerError, NewLog};
use alluvium_record_format::Offset;
use alluvium_segment::{IoCall, IoVerdict};

use crate::batches::{NOW, batch};
use crate::cluster::{Cluster, t};
use crate::disk::{append, append_records, bytes_of, try_append};
use crate::manager::{make, with_logs};

#[test]
fn deletion_is_delayed_and_does_not_affect_readers() {
    let (cluster, manager) = with_logs(1, 1);
    let log = manager.log(&t(0)).unwrap();
    let slice = log.read(Offset::new(0), 1000, Isolation::LogEnd, true).unwrap().slice.unwrap();
    manager.delete(&t(0)).unwrap();
    assert!(matches!(manager.log(&t(0)), Err(ManagerError::Unknown { .. })));
    assert!(try_append(&log, &batch(&[(None, NOW.get())])).is_err());
    assert_eq!(cluster.read("d1/recovery-point-offset-checkpoint"), "0\n0\n");
    // The partition can be recreated immediately.
    make(&manager, &t(0));
    cluster.clock.advance_ms(999);
    manager.tick();
    assert_eq!(cluster.list("d1").iter().filter(|it| it.ends_with("-delete")).count(), 1);
    cluster.clock.advance_ms(1);
    manager.tick();
    assert_eq!(cluster.list("d1").iter().filter(|it| it.ends_with("-delete")).count(), 0);
    assert_eq!(bytes_of(&slice).len(), 69);
}

/// The flush scheduled by a roll runs after the directory was renamed or removed.
#[test]
fn flushing_a_deleted_log_is_not_a_disk_fault() {
    for is_gone in [false, true] {
        let (cluster, manager) = with_logs(1, 2);
        let log = manager.log(&t(0)).unwrap();
        log.roll().unwrap();
        manager.delete(&t(0)).unwrap();
        if is_gone {
            cluster.clock.advance_ms(1000);
            manager.tick();
            assert!(!cluster.list("d1").iter().any(|name| name.ends_with("-delete")));
        }
        cluster.tasks.run_due();
        let flushed = log.flush(false);
        assert!(matches!(flushed, Err(LogError::Closed { .. })), "gone: {is_gone}: {flushed:?}");
        assert_eq!(manager.offline_dirs(), [], "gone: {is_gone}");
        append(&manager.log(&t(1)).unwrap(), &batch(&[(None, NOW.get())]));
        assert!(manager.stop(None).unwrap().dirs[0].is_clean, "gone: {is_gone}");
    }
}

/// Background threads delete files that a reader still holds, and shutdown joins those threads.
#[test]
fn shutdown_with_no_file_delete_delay_does_not_hang() {
    let cluster = Cluster::new(1);
    let defaults = cluster.config().log_defaults().to_builder();
    let defaults = defaults.file_delete_delay_ms(0).retention_bytes(Some(0)).build().unwrap();
    let config = cluster.config().to_builder().log_defaults(defaults).build().unwrap();
    let options = LogManager::options(config).background(Arc::new(Scheduler::start(2).unwrap()));
    let (manager, _) = options.start().unwrap();
    let slices = [0, 1].map(|number| {
        make(&manager, &t(number));
        let log = manager.log(&t(number)).unwrap();
        log.read(Offset::new(0), 1000, Isolation::LogEnd, true).unwrap().slice.unwrap()
    });
    assert_eq!(manager.log(&t(0)).unwrap().delete_old_segments().unwrap(), 1);
    manager.delete(&t(1)).unwrap();
    manager.tick();
    assert!(manager.stop(None).unwrap().dirs[0].is_clean);
    drop(manager);
    assert!(!cluster.list("d1").iter().any(|name| name.starts_with("t-1")));
    for slice in slices {
        let file = Arc::downgrade(slice.file());
        assert_eq!(bytes_of(&slice).len(), 69);
        drop(slice);
        assert!(file.upgrade().is_none(), "the descriptor is still open");
    }
}

/// overlayfs refuses to rename a directory from its lower layer.
#[test]
fn a_log_that_cannot_be_renamed_is_whole_or_deleted_after_a_failure_at_any_call() {
    for limit in 0.. {
        let (cluster, manager) = with_logs(1, 2);
        let mut calls = 0..limit;
        cluster.faults.set(move |call| match call {
            _ if calls.next().is_none() => IoVerdict::Fail(ErrorKind::Other.into()),
            IoCall::Rename { from, .. } if from.is_dir() => {
                IoVerdict::Fail(ErrorKind::CrossesDevices.into())
            }
            _ => IoVerdict::Proceed,
        });
        let old = manager.log(&t(0)).unwrap();
        let is_deleted = manager.delete(&t(0)).is_ok();
        cluster.faults.clear();
        if is_deleted {
            // The delayed removal must not touch a new log of the same name.
            make(&manager, &t(0));
            cluster.clock.advance_ms(1000);
            manager.tick();
            assert_eq!(manager.offline_dirs(), []);
        }
        drop((old, manager));
        let (manager, _) = cluster.start();
        let end = |number| manager.log(&t(number)).ok().map(|log| log.log_end_offset().get());
        assert!(end(0) == Some(1) || !(is_deleted || cluster.path("d1/t-0").exists()), "{limit}");
        assert_eq!(end(1), Some(1));
        if is_deleted {
            return assert!(limit > 10);
        }
        assert!(limit < 200, "the deletion never succeeds");
    }
}

#[test]
fn a_write_to_a_full_disk_takes_the_space_of_a_deleted_log() {
    let test = "log_deletion::a_write_to_a_full_disk_takes_the_space_of_a_deleted_log";
    if testkit::child::delegate_on("tmpfs", "size=2m", test) {
        return;
    }
    let cluster = Cluster::new(1);
    let (manager, _) = cluster.start();
    let [deleted, kept] = [0, 1].map(|it| manager.get_or_create(&t(it), &NewLog::new()).unwrap());
    let large = batch(&[(Some(&vec![7; 200_000]), NOW.get())]);
    append(&deleted, &large);
    manager.delete(&t(0)).unwrap();
    testkit::fill_disk(&cluster.path("filler"));

    append_records(&kept, 1);
    assert!(testkit::names(deleted.dir().path()).is_empty());
    assert!(manager.stop(None).unwrap().dirs[0].is_clean);
}

/// The logs load in directory order, so each of them takes a turn at having the expired files.
#[test]
fn startup_and_shutdown_on_a_full_disk_take_the_expired_files_of_any_log() {
    let test =
        "log_deletion::startup_and_shutdown_on_a_full_disk_take_the_expired_files_of_any_log";
    if testkit::child::delegate_on("tmpfs", "size=2m", test) {
        return;
    }
    for (expired, is_crash) in [(0, true), (1, true), (0, false)] {
        let (cluster, manager) = Cluster::started(1);
        let logs = [0, 1].map(|it| manager.get_or_create(&t(it), &NewLog::new()).unwrap());
        append(&logs[expired], &batch(&[(Some(&vec![7; 200_000]), NOW.get())]));
        let start = logs[expired].roll().unwrap();
        for log in &logs {
            append_records(log, 1);
        }
        logs[expired].advance_high_watermark().unwrap();
        logs[expired].delete_records(Some(start)).unwrap();
        logs[expired].delete_old_segments().unwrap();
        let file = logs[expired].dir().path().join("00000000000000000000.log.deleted");
        assert!(file.exists());
        if !is_crash {
            testkit::fill_disk(&cluster.path("filler"));
            assert!(manager.stop(None).unwrap().dirs[0].is_clean);
        }
        drop((logs, manager));
        testkit::fill_disk(&cluster.path("filler"));

        let (manager, report) = cluster.start();
        assert!(report.dirs[0].not_loaded.is_empty() && report.dirs[0].missing_offsets.is_empty());
        assert_eq!(manager.log(&t(0)).unwrap().log_end_offset().get(), [2, 1][expired]);
        assert!(!file.exists());
    }
}
