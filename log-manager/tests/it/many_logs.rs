//! A log directory with so many logs that a call on one does not rewrite the checkpoints.

use std::fs;
use std::io::ErrorKind;

use alluvium_log_manager::metrics::{RECOVERY_BYTES, SEGMENTS, SIZE_BYTES};
use alluvium_log_manager::{Log, LogManager, NewLog};
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use alluvium_segment::{Io, IoCall};
use testkit::Values;

use crate::cluster::{Cluster, offline, stop_dirs, t};
use crate::disk::append_segments;

const LOGS: i32 = 20;

/// Returns logs with five records, which every checkpoint lists at offset 2.
fn crowded() -> (Cluster, LogManager, Vec<Log>) {
    let (cluster, manager) = Cluster::started(1);
    let logs = manager.create_topic("t", LOGS, [], &NewLog::new()).unwrap();
    for (number, log) in (0..).zip(&logs) {
        append_segments(log, 5);
        for offset in [1, 2] {
            raise_all(&manager, number, offset);
        }
    }
    cluster.tasks.run_due();
    manager.write_checkpoints();
    (cluster, manager, logs)
}

/// Durably raises a log's high watermark, start offset and first dirty offset.
fn raise_all(manager: &LogManager, number: i32, offset: i64) {
    let (log, offset) = (manager.log(&t(number)).unwrap(), Offset::new(offset));
    log.update_high_watermark(offset).unwrap();
    log.flush(true).unwrap();
    log.delete_records(Some(offset)).unwrap();
    manager.cleaning().set_cleaner_checkpoint(&t(number), offset).unwrap();
}

const RAISED: [CheckpointKind; 3] =
    [CheckpointKind::HighWatermark, CheckpointKind::LogStart, CheckpointKind::Cleaner];

/// Returns the entries that Kafka would read.
fn seen_by_kafka(cluster: &Cluster, partition: &TopicPartition) -> [Option<i64>; 3] {
    RAISED.map(|kind| {
        let bytes = fs::read(kind.path(&cluster.path("d1"))).unwrap();
        OffsetCheckpoint::parse(&bytes).unwrap().offset(partition).map(Offset::get)
    })
}

fn stored(cluster: &Cluster, partition: &TopicPartition) -> [Option<i64>; 3] {
    RAISED.map(|kind| {
        let checkpoint = OffsetCheckpoint::read(&Io::new(), kind, &cluster.path("d1")).unwrap();
        checkpoint.offset(partition).map(Offset::get)
    })
}

/// Returns the checkpoints that were rewritten since the last call.
fn rewritten(cluster: &Cluster) -> Vec<String> {
    let mut calls = cluster.faults.take_calls();
    calls.retain(|it| it.starts_with("rename") && it.ends_with("offset-checkpoint"));
    calls.sort();
    calls
}

fn tick_after_a_minute(cluster: &Cluster, manager: &LogManager) {
    cluster.clock.advance_ms(60_000);
    assert!(manager.tick() > 0);
}

#[test]
fn raised_offsets_survive_a_crash_without_a_rewrite() {
    let (cluster, manager, logs) = crowded();
    rewritten(&cluster);
    raise_all(&manager, 3, 4);
    assert_eq!(rewritten(&cluster), [""; 0]);
    assert_eq!(seen_by_kafka(&cluster, &t(3)), [Some(2); 3]);
    drop((logs, manager));

    let (manager, _) = cluster.start();
    let log = manager.log(&t(3)).unwrap();
    let cleaned = manager.cleaning().cleaner_checkpoint(&t(3)).unwrap().unwrap();
    assert_eq!([log.high_watermark(), log.log_start_offset(), cleaned].map(Offset::get), [4; 3]);
}

#[test]
fn the_periodic_tasks_and_a_shutdown_move_raised_offsets_into_the_checkpoints() {
    let (cluster, manager, _logs) = crowded();
    raise_all(&manager, 3, 3);
    tick_after_a_minute(&cluster, &manager);
    // Retention has deleted the first segments, so the log start offset needs no entry.
    assert_eq!(seen_by_kafka(&cluster, &t(3)), [Some(3), None, Some(3)]);
    raise_all(&manager, 3, 4);
    assert_eq!(stop_dirs(&manager), [true]);
    assert_eq!(seen_by_kafka(&cluster, &t(3)), [Some(4); 3]);
    assert!(!cluster.list("d1").iter().any(|it| it.contains("raised")));
}

#[test]
fn a_raised_offset_does_not_outlive_a_truncation_or_its_log() {
    let (cluster, manager, logs) = crowded();
    raise_all(&manager, 3, 4);
    raise_all(&manager, 5, 4);
    manager.truncate_fully_and_start_at(&t(3), Offset::new(1), None).unwrap();
    logs[3].checkpoint().unwrap();
    assert_eq!(stored(&cluster, &t(3)), [Some(1); 3]);
    assert_eq!(stored(&cluster, &t(5)), [Some(4); 3]);

    raise_all(&manager, 5, 5);
    manager.delete(&t(5)).unwrap();
    manager.get_or_create(&t(5), &NewLog::new()).unwrap();
    assert_eq!(stored(&cluster, &t(5)), [None; 3]);
}

#[test]
fn another_programs_checkpoint_voids_the_raised_offsets_for_good() {
    let (cluster, manager, logs) = crowded();
    raise_all(&manager, 3, 4);
    drop((logs, manager));
    for kind in RAISED {
        let path = kind.path(&cluster.path("d1"));
        let text = OffsetCheckpoint::parse(&fs::read(&path).unwrap()).unwrap().to_text();
        fs::write(path, text).unwrap();
    }
    let (manager, _) = cluster.start();
    raise_all(&manager, 5, 3);
    raise_all(&manager, 5, 4);
    assert_eq!(stored(&cluster, &t(3)), [Some(2); 3]);
    assert_eq!(stored(&cluster, &t(5)), [Some(4); 3]);
}

#[test]
fn a_failed_sync_of_a_raised_offset_takes_the_directory_offline() {
    type Call = fn(&LogManager, &Log) -> bool;
    let calls: [Call; 3] = [
        |_, log| log.flush(true).is_ok(),
        |_, log| log.delete_records(None).is_ok(),
        |manager, _| manager.cleaning().set_cleaner_checkpoint(&t(3), Offset::new(4)).is_ok(),
    ];
    for call in calls {
        let (cluster, manager, logs) = crowded();
        logs[3].update_high_watermark(Offset::new(4)).unwrap();
        cluster.faults.fail_once(ErrorKind::Other, |call| {
            matches!(call, IoCall::Sync { path, .. } if path.to_string_lossy().contains("raised"))
        });
        assert!(!call(&manager, &logs[3]));
        assert_eq!(offline(&manager), [cluster.path("d1")]);
    }
}

#[test]
fn a_deletion_rewrites_each_checkpoint_once_and_leaves_no_entry() {
    let (cluster, manager, _logs) = crowded();
    // After a crash, an entry would hide records of a log that is copied in under this name.
    raise_all(&manager, 19, 4);
    manager.delete(&t(19)).unwrap();
    assert_eq!([seen_by_kafka(&cluster, &t(19)), stored(&cluster, &t(19))], [[None; 3]; 2]);

    raise_all(&manager, 3, 4);
    rewritten(&cluster);
    manager.delete_topic("t").unwrap();
    let mut all = CheckpointKind::ALL.map(|it| format!("rename {}", it.file_name()));
    all.sort();
    assert_eq!(rewritten(&cluster), all);
    assert_eq!(stored(&cluster, &t(3)), [None; 3]);
}

#[test]
fn an_idle_directory_writes_no_checkpoint_but_notices_a_change_and_a_failed_disk() {
    let (cluster, manager, logs) = crowded();
    for _ in 0..2 {
        tick_after_a_minute(&cluster, &manager);
    }
    rewritten(&cluster);
    tick_after_a_minute(&cluster, &manager);
    assert_eq!(rewritten(&cluster), [""; 0]);

    fs::remove_file(CheckpointKind::LogStart.path(&cluster.path("d1"))).unwrap();
    fs::write(CheckpointKind::HighWatermark.path(&cluster.path("d1")), "corrupt").unwrap();
    tick_after_a_minute(&cluster, &manager);
    assert_eq!(seen_by_kafka(&cluster, &t(3)), [Some(2), None, Some(2)]);

    logs[3].update_high_watermark(Offset::new(4)).unwrap();
    tick_after_a_minute(&cluster, &manager);
    assert_eq!(seen_by_kafka(&cluster, &t(3))[0], Some(4));

    cluster.faults.fail_all(ErrorKind::Other, |call| matches!(call, IoCall::Sync { .. }));
    tick_after_a_minute(&cluster, &manager);
    assert_eq!(offline(&manager), [cluster.path("d1")]);
}

#[test]
fn the_gauges_follow_each_change_without_a_visit_to_the_other_logs() {
    let (_cluster, manager, logs) = crowded();
    let (log, values) = (&logs[3], Values::default());
    let changes: [&dyn Fn(); 7] = [
        &|| {},
        &|| append_segments(log, 1),
        &|| assert!(log.hosting().advance_resume_point().unwrap()),
        &|| assert!(log.delete_old_segments().unwrap() > 0),
        &|| assert!(log.truncate_to(Offset::new(4)).unwrap()),
        &|| manager.delete(&t(5)).unwrap(),
        &|| drop(manager.set_aside(&t(6)).unwrap()),
    ];
    for change in changes {
        change();
        metrics::with_local_recorder(&values, || manager.tick());
        let logs: Vec<_> = manager.partitions().iter().map(|it| manager.log(it).unwrap()).collect();
        let sum = |of: fn(&Log) -> u64| logs.iter().map(of).sum::<u64>();
        assert_eq!(
            [SEGMENTS, SIZE_BYTES, RECOVERY_BYTES].map(|it| values.count(it)),
            [
                sum(|it| it.segment_count() as u64),
                sum(Log::size_bytes),
                sum(|it| it.hosting().recovery_bytes())
            ]
        );
    }
}
