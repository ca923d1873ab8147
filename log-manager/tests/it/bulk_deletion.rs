//! Bulk segment deletion by retention, and its safety under power failure.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use alluvium_log_manager::{Isolation, Log, LogConfig, LogError, LogManager, NewLog};
use alluvium_record_format::Offset;
use alluvium_segment::{Io, IoCall, IoVerdict};

use crate::batches::{NOW, batch};
use crate::cluster::{Cluster, t};
use crate::disk::{append, append_segments, bases, position, read};

const COUNT: i64 = 8;

/// Creates a log with eight deletable one-record segments and an empty active segment.
fn eight() -> (Cluster, LogManager, Log) {
    let (cluster, manager) = Cluster::started(1);
    let log = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
    fill(&log);
    (cluster, manager, log)
}

/// Appends eight segments and makes them all eligible for deletion.
fn fill(log: &Log) {
    append_segments(log, COUNT);
    log.flush(true).unwrap();
    log.update_high_watermark(log.log_end_offset()).unwrap();
    log.alter_config(keep(Some(0))).unwrap();
}

fn keep(retention_bytes: Option<u64>) -> LogConfig {
    let config = LogConfig::builder().segment_index_bytes(1024).retention_ms(None);
    config.retention_bytes(retention_bytes).build().unwrap()
}

#[test]
fn bulk_deletion_persists_the_log_start_first_and_syncs_once() {
    let (cluster, manager, log) = eight();
    cluster.faults.take_calls();
    assert_eq!(log.delete_old_segments().unwrap(), 8);
    let calls = cluster.faults.take_calls();
    let kept = position(&calls, "rename log-start-offset-checkpoint");
    assert_eq!(calls[kept + 1], "sync-dir", "{calls:?}");
    assert_eq!(calls[kept + 2], "rename 00000000000000000000.log.deleted", "{calls:?}");
    let syncs = calls.iter().filter(|call| *call == "sync-dir").count();
    assert_eq!((syncs, calls.last().unwrap().as_str()), (2, "sync-dir"), "{calls:?}");
    assert_eq!(cluster.read("d1/log-start-offset-checkpoint"), "0\n1\nt 0 8\n");
    manager.write_checkpoints();
    assert_eq!(cluster.read("d1/log-start-offset-checkpoint"), "0\n0\n", "it begins there now");
}

/// The segments stay listed until the directory is fsynced, so a concurrent checkpoint still
/// includes the log start offset.
#[test]
fn segments_stay_listed_until_their_deletion_is_durable() {
    let (cluster, manager, log) = eight();
    let (seen, beside) = (Arc::new(Mutex::new(Vec::new())), manager.clone());
    let (told, mut is_first) = (Arc::clone(&seen), true);
    cluster.faults.set(move |call| {
        let is_names = matches!(call, IoCall::SyncDir { path, .. } if path.ends_with("t-0"));
        if is_names && std::mem::take(&mut is_first) {
            let log = beside.log(&t(0)).unwrap();
            *told.lock().unwrap() = vec![bases(&log)[0], log.log_start_offset().get()];
        }
        IoVerdict::Proceed
    });
    log.delete_old_segments().unwrap();
    cluster.faults.clear();
    // A checkpoint leaves out a log whose first segment begins at its start.
    assert_eq!(*seen.lock().unwrap(), [0, 8]);
}

/// Each bit pattern selects which of the eight deleted segments reappear.
#[test]
fn segments_restored_by_a_power_failure_are_deleted_again() {
    for back in [0b0000_0001, 0b0101_0101, 0b1000_0000, 0b1010_1010, 0b0111_1110, 0b1111_1111] {
        let (cluster, manager, log) = eight();
        assert_eq!(log.delete_old_segments().unwrap(), 8);
        log.alter_config(keep(None)).unwrap();
        append(&log, &batch(&[(None, NOW.get())]));
        drop((log, manager));
        let dir = cluster.path("d1/t-0");
        for base in (0..COUNT).filter(|base| back >> base & 1 == 1) {
            for extension in ["log", "index", "timeindex"] {
                let file = dir.join(format!("{base:020}.{extension}"));
                let mut deleted = file.clone().into_os_string();
                deleted.push(".deleted");
                // One segment reappears without its offset index.
                if (base, extension) != (4, "index") {
                    Io::new().rename(deleted.as_ref(), &file).unwrap();
                }
            }
        }
        let (manager, report) = cluster.start();
        assert!(report.dirs[0].failure.is_none(), "{report:?}");
        let log = manager.log(&t(0)).unwrap();
        assert_eq!(log.log_start_offset(), Offset::new(8), "{back:b}");
        assert_eq!(read(&log, 8).unwrap(), [(8, 8)]);
        let below = log.read(Offset::new(7), 1 << 20, Isolation::LogEnd, true);
        assert!(below.is_err(), "{below:?}");
        log.update_high_watermark(Offset::new(9)).unwrap();
        log.delete_old_segments().unwrap();
        assert_eq!(bases(&log), [8], "{back:b}");
    }
}

/// Retention must be able to free space on a full disk.
#[test]
fn a_full_disk_falls_back_to_one_sync_per_deletion() {
    let (cluster, manager, log) = eight();
    cluster.faults.take_calls();
    cluster.faults.fail_all(ErrorKind::StorageFull, |call| {
        matches!(call, IoCall::Write { path, .. }
            if path.to_string_lossy().contains("log-start-offset"))
    });
    assert_eq!(log.delete_old_segments().unwrap(), 8);
    let calls = cluster.faults.take_calls();
    for (below, above) in (0..COUNT).zip(1..COUNT) {
        let below = position(&calls, &format!("rename {below:020}.timeindex.deleted"));
        let above = position(&calls, &format!("rename {above:020}.log.deleted"));
        assert!(calls[below..above].contains(&"sync-dir".to_owned()), "{calls:?}");
    }
    cluster.faults.clear();
    assert_eq!(manager.offline_dirs(), []);
}

#[test]
fn a_log_start_write_failure_deletes_nothing() {
    let (cluster, manager, log) = eight();
    cluster.faults.take_calls();
    cluster.faults.fail_once(
        ErrorKind::Other,
        |call| matches!(call, IoCall::SyncDir { path, .. } if path.ends_with("d1")),
    );
    log.delete_old_segments().unwrap_err();
    let calls = cluster.faults.take_calls();
    assert!(!calls.iter().any(|call| call.ends_with(".deleted")), "{calls:?}");
    assert_eq!(manager.offline_dirs().len(), 1);
}

/// Taking a directory offline must not deadlock with retention that is writing a checkpoint.
#[test]
fn a_disk_failure_during_retention_does_not_deadlock() {
    let (cluster, manager, log) = eight();
    let other = manager.get_or_create(&t(1), &NewLog::new().is_new()).unwrap();
    let ((begin, begun), (tell, told)) = (mpsc::channel(), mpsc::channel());
    let told = Mutex::new(told);
    cluster.faults.watch(move |call| {
        if matches!(call, IoCall::Write { path, .. } if path.to_string_lossy().contains("log-start"))
        {
            begin.send(()).unwrap();
            // A deadlocked tick fails the test.
            told.lock().unwrap().recv_timeout(Duration::from_secs(60)).unwrap();
        }
    });
    thread::scope(|scope| {
        let manager = &manager;
        scope.spawn(move || {
            begun.recv().unwrap();
            drop(other.hosting().dir_failed(LogError::NotDeletable));
            manager.tick();
            tell.send(()).unwrap();
        });
        log.delete_old_segments().unwrap_err();
    });
    assert_eq!(manager.offline_dirs().len(), 1);
}

/// Otherwise the next startup would see a log start offset past the end and delete flushed records.
/// A concurrent checkpoint must not restore the old value.
#[test]
fn a_lowered_log_start_is_checkpointed_before_truncation() {
    for cut in ["fully", "to 3", "fully, beside checkpoints"] {
        let (cluster, manager, log) = eight();
        assert_eq!(log.delete_old_segments().unwrap(), 8);
        log.alter_config(keep(None)).unwrap();
        assert_eq!(cluster.read("d1/log-start-offset-checkpoint"), "0\n1\nt 0 8\n", "{cut}");
        let beside = manager.clone();
        cluster.faults.watch(move |call| {
            let is_names = matches!(call, IoCall::SyncDir { path, .. } if path.ends_with("t-0"));
            if is_names && cut.ends_with("checkpoints") {
                beside.write_checkpoints();
            }
        });
        cluster.faults.take_calls();
        if cut.starts_with("to 3") {
            assert!(log.truncate_to(Offset::new(3)).unwrap());
        } else {
            log.truncate_fully_and_start_at(Offset::new(3), None).unwrap();
        }
        cluster.faults.clear();
        let calls = cluster.faults.take_calls();
        let lowered = position(&calls, "rename log-start-offset-checkpoint");
        assert!(lowered < position(&calls, "rename 00000000000000000008.log.deleted"), "{calls:?}");
        append(&log, &batch(&[(None, NOW.get())]));
        log.flush(false).unwrap();
        drop((log, manager));
        let (manager, _) = cluster.start();
        let log = manager.log(&t(0)).unwrap();
        let found = (log.log_start_offset().get(), log.log_end_offset().get());
        assert_eq!(found, (3, 4), "{cut}");
        assert_eq!(read(&log, 3).unwrap(), [(3, 3)], "{cut}");
    }
}

/// A future replica has the same partition name as its source, in another directory.
#[test]
fn a_future_replica_checkpoints_in_its_own_directory() {
    let (cluster, manager) = Cluster::started(2);
    let log = manager.get_or_create(&t(0), &NewLog::new().dir(cluster.path("d1"))).unwrap();
    manager.write_checkpoints();
    let copy = manager.create_future(&t(0), cluster.path("d2")).unwrap();
    fill(&copy);
    assert_eq!(copy.delete_old_segments().unwrap(), 8);
    assert_eq!(cluster.read("d2/log-start-offset-checkpoint"), "0\n1\nt 0 8\n");
    assert_eq!(cluster.read("d1/log-start-offset-checkpoint"), "0\n0\n");
    assert_eq!((copy.log_start_offset(), log.log_start_offset()), (Offset::new(8), Offset::new(0)));
}

/// Retention deletes in chunks so that a truncation need not wait for all of them.
#[test]
fn retention_deletes_in_chunks() {
    let (cluster, manager) = Cluster::started(1);
    let log = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
    append_segments(&log, 501);
    log.update_high_watermark(log.log_end_offset()).unwrap();
    log.alter_config(keep(Some(0))).unwrap();
    cluster.faults.take_calls();
    assert_eq!(log.delete_old_segments().unwrap(), 501);
    let calls = cluster.faults.take_calls();
    let syncs = calls.iter().filter(|call| *call == "sync-dir").count();
    // One directory fsync each for the retained snapshots, the log start checkpoint, the first 500
    // segments and the last segment.
    assert_eq!((syncs, bases(&log)), (4, vec![501]));
}
