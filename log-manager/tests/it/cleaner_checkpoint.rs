//! The cleaner checkpoint across truncation, moves and deletion, with or without a cleaner.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use alluvium_log_manager::{Log, LogManager, ManagerError, NewLog};
use alluvium_record_format::Offset;
use alluvium_segment::{IoCall, IoVerdict};

use crate::cluster::{Cluster, offline, t};
use crate::disk::append_segments;
use crate::log_moves::{stopped_with_copy, with_copy};

const CHECKPOINT: &str = "cleaner-offset-checkpoint";

/// `t-0` on `d1` with three records in a segment each.
fn make(cluster: &Cluster) -> (LogManager, Log) {
    let (manager, _) = cluster.start();
    let new = NewLog::new().is_new().dir(cluster.path("d1"));
    let log = manager.get_or_create(&t(0), &new).unwrap();
    append_segments(&log, 3);
    log.update_high_watermark(log.log_end_offset()).unwrap();
    log.flush(true).unwrap();
    (manager, log)
}

/// Returns the checkpoint entries for `t-0` in `d1` and `d2`.
fn written(cluster: &Cluster) -> [Option<i64>; 2] {
    ["d1", "d2"].map(|disk| {
        let text = fs::read_to_string(cluster.path(disk).join(CHECKPOINT)).unwrap_or_default();
        text.lines().find_map(|line| line.strip_prefix("t 0 ")?.parse().ok())
    })
}

/// Makes every write of this directory's cleaner checkpoint fail.
fn refuse_checkpoints(cluster: &Cluster, disk: &str) {
    let file = cluster.path(disk).join(CHECKPOINT);
    cluster.faults.fail_all(
        ErrorKind::Other,
        move |call| matches!(call, IoCall::Rename { to, .. } if *to == file),
    );
}

/// A cleaner that runs later, including Kafka's, would treat new records below the old checkpoint
/// as clean.
#[test]
fn truncation_lowers_the_checkpoint_without_a_cleaner() {
    let cluster = Cluster::new(1);
    let (manager, log) = make(&cluster);
    manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(3)).unwrap();
    drop((manager, log));
    let (manager, _) = cluster.start();
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), Some(Offset::new(3)));
    manager.truncate_to(&t(0), Offset::new(2)).unwrap();
    drop(manager); // killed
    assert_eq!(written(&cluster), [Some(2), None]);
    let (manager, _) = cluster.start();
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), Some(Offset::new(2)));
    manager.truncate_fully_and_start_at(&t(0), Offset::new(1), None).unwrap();
    assert_eq!(written(&cluster), [Some(1), None]);
}

/// A checkpoint that was unreadable at startup may be readable at the next one.
#[test]
fn truncation_lowers_a_checkpoint_unreadable_at_startup() {
    let cluster = Cluster::new(1);
    let (manager, log) = make(&cluster);
    manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(3)).unwrap();
    drop((manager, log));
    cluster.faults.fail_all(ErrorKind::Other, |call| {
        matches!(call, IoCall::Open { path, create: false, .. } | IoCall::Read { path, .. }
            if path.ends_with(CHECKPOINT))
    });
    let (manager, report) = cluster.start();
    assert_eq!(report.dirs[0].bad_checkpoints.len(), 1);
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), None);
    cluster.faults.clear();
    manager.truncate_to(&t(0), Offset::new(1)).unwrap();
    drop(manager); // killed
    let (manager, _) = cluster.start();
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), None);
}

#[test]
fn a_log_that_is_new_deleted_or_set_aside_is_in_no_checkpoint() {
    type End = fn(&LogManager);
    let ends: [End; 2] = [
        |manager| manager.delete(&t(0)).unwrap(),
        |manager| drop(manager.set_aside(&t(0)).unwrap()),
    ];
    for end in ends {
        let cluster = Cluster::new(2);
        for disk in ["d1", "d2"] {
            fs::create_dir(cluster.path(disk)).unwrap();
            fs::write(cluster.path(disk).join(CHECKPOINT), "0\n1\nt 0 9\n").unwrap();
        }
        let (manager, _log) = make(&cluster);
        assert_eq!(written(&cluster), [None, None]);
        manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(3)).unwrap();
        assert_eq!(written(&cluster), [Some(3), None]);
        end(&manager);
        assert_eq!(written(&cluster), [None, None]);
    }
}

#[test]
fn a_checkpoint_lists_only_the_logs_of_its_directory() {
    let cluster = Cluster::new(2);
    let (manager, log) = make(&cluster);
    let new = NewLog::new().is_new().dir(cluster.path("d2"));
    for number in [1, 2] {
        manager.get_or_create(&t(number), &new).unwrap();
    }
    manager.stop(None).unwrap();
    drop((manager, log));
    // A log that fails to load keeps its checkpoint entry.
    let broken = cluster.path("d2/t-2/00000000000000000000.log");
    fs::remove_file(&broken).unwrap();
    fs::create_dir(&broken).unwrap();
    let text = "0\n3\nt 1 0\nt 2 7\ngone 0 5\n";
    fs::write(cluster.path("d2").join(CHECKPOINT), text).unwrap();
    let (manager, _) = cluster.start();
    manager.cleaning().set_cleaner_checkpoint(&t(1), Offset::new(0)).unwrap();
    assert_eq!(cluster.read(&format!("d2/{CHECKPOINT}")), text, "it says so already");
    manager.cleaning().set_cleaner_checkpoint(&t(1), Offset::new(1)).unwrap();
    let mut lines: Vec<_> =
        cluster.read(&format!("d2/{CHECKPOINT}")).lines().map(str::to_owned).collect();
    lines.sort();
    assert_eq!(lines, ["0", "2", "t 1 1", "t 2 7"]);
}

#[test]
fn once_the_logs_are_closed_no_checkpoint_is_written_and_no_disk_blamed() {
    let cluster = Cluster::new(1);
    let (manager, log) = make(&cluster);
    manager.stop(None).unwrap();
    manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(3)).unwrap_err();
    assert_eq!(written(&cluster), [None, None]);
    assert!(offline(&manager).is_empty());
    drop(log);
}

#[test]
fn a_log_that_moves_takes_its_checkpoint_along_before_it_is_there() {
    let cluster = Cluster::new(2);
    let (manager, _log, _copy) = with_copy(&cluster);
    manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(1)).unwrap();
    assert_eq!(written(&cluster), [Some(1), None]);
    cluster.faults.calls.lock().unwrap().clear();
    manager.promote_future(&t(0)).unwrap();
    assert_eq!(written(&cluster), [None, Some(1)]);
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), Some(Offset::new(1)));
    let calls = cluster.faults.calls.lock().unwrap();
    let mut steps: Vec<_> = calls.iter().map(|call| call.split('.').next().unwrap()).collect();
    steps.retain(|step| step.contains(CHECKPOINT) || step.starts_with("rename t-0"));
    let renamed = |step: &&&str| step.starts_with("rename ");
    let steps: Vec<_> = steps.iter().filter(renamed).map(|step| &step[7..]).collect();
    assert_eq!(steps, [CHECKPOINT, CHECKPOINT, "t-0", "t-0"]);
}

/// Simulates a crash at each system call of a promotion.
#[test]
fn after_a_crash_at_any_step_of_a_move_the_log_is_no_cleaner_than_it_was() {
    let mut seen = [0; 3];
    for steps in 0_usize.. {
        let cluster = Cluster::new(2);
        let (manager, log, copy) = with_copy(&cluster);
        manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(1)).unwrap();
        let mut left = steps;
        cluster.faults.set(move |call| {
            if matches!(call, IoCall::Read { .. } | IoCall::Open { create: false, .. }) {
                return IoVerdict::Proceed;
            }
            match left.checked_sub(1) {
                Some(fewer) => left = fewer,
                None => return IoVerdict::Fail(io::Error::other("gone")),
            }
            IoVerdict::Proceed
        });
        let is_whole = manager.promote_future(&t(0)).is_ok() && offline(&manager).is_empty();
        drop((manager, log, copy));
        cluster.faults.clear();
        // Kafka's cleaner fails if two checkpoints list one partition.
        assert!(written(&cluster).contains(&None), "after {steps} steps");
        match cluster.try_start() {
            Ok((manager, _)) => {
                let said = manager.cleaning().cleaner_checkpoint(&t(0)).unwrap().map(Offset::get);
                let has_moved = manager.dir_of(&t(0)).unwrap() == cluster.path("d2");
                let files = if has_moved { [None, Some(1)] } else { [said, None] };
                assert_eq!(written(&cluster), files, "after {steps} steps");
                // A crash during the move may lose the entry.
                assert!(said.is_none_or(|said| said == 1), "after {steps} steps");
                seen[usize::from(has_moved)] += 1;
            }
            // The operator must choose between the two directories.
            Err(ManagerError::SamePartition { .. }) => {
                assert_eq!(written(&cluster), [None, Some(1)], "after {steps} steps");
                seen[2] += 1;
            }
            Err(error) => panic!("{error} after {steps} steps"),
        }
        if is_whole {
            break;
        }
    }
    assert!(seen.iter().all(|count| *count > 0), "{seen:?}");
}

/// A stale entry in the target directory must not apply to the promoted future replica.
#[test]
fn an_orphaned_future_replica_has_no_checkpoint() {
    let cluster = stopped_with_copy();
    // The source log is lost, so its compaction progress is unknown.
    fs::remove_dir_all(cluster.path("d1/t-0")).unwrap();
    for disk in ["d1", "d2"] {
        fs::write(cluster.path(disk).join(CHECKPOINT), "0\n1\nt 0 2\n").unwrap();
    }
    let (manager, _) = cluster.start();
    manager.promote_future(&t(0)).unwrap();
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), None);
    assert_eq!(written(&cluster)[1], None);
}

#[test]
fn promotion_fails_if_the_checkpoint_cannot_be_written() {
    let cluster = Cluster::new(2);
    let (manager, log, copy) = with_copy(&cluster);
    manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(1)).unwrap();
    refuse_checkpoints(&cluster, "d2");
    let refused = manager.promote_future(&t(0)).unwrap_err();
    assert!(matches!(refused, ManagerError::Offline { .. }), "{refused:?}");
    assert_eq!(offline(&manager), [cluster.path("d2")]);
    assert_eq!(manager.dir_of(&t(0)).unwrap(), cluster.path("d1"));
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), Some(Offset::new(1)));
    assert_eq!(written(&cluster), [Some(1), None]);
    // The failed promotion must not leave two directories for the partition.
    drop((manager, log, copy));
    cluster.faults.clear();
    let (manager, _) = cluster.start();
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), Some(Offset::new(1)));
    manager.promote_future(&t(0)).unwrap();
    assert_eq!(written(&cluster), [None, Some(1)]);
}

/// Otherwise records appended after recovery truncated the log would count as clean.
#[test]
fn startup_removes_a_checkpoint_past_the_log_end() {
    let cluster = Cluster::new(2);
    let (manager, log) = make(&cluster);
    drop((manager, log));
    fs::write(cluster.path("d1").join(CHECKPOINT), "0\n1\nt 0 9\n").unwrap();
    let (manager, _) = cluster.start();
    assert_eq!(written(&cluster)[0], None);
    assert_eq!(manager.cleaning().cleaner_checkpoint(&t(0)).unwrap(), None);
}

/// A write error in the source directory must not be attributed to the target directory.
#[test]
fn a_source_checkpoint_failure_affects_only_the_source() {
    let cluster = Cluster::new(2);
    let (manager, _log, _copy) = with_copy(&cluster);
    manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(1)).unwrap();
    refuse_checkpoints(&cluster, "d1");
    let moved = manager.promote_future(&t(0)).unwrap();
    assert_eq!(offline(&manager), [cluster.path("d1")]);
    assert_eq!(written(&cluster), [Some(1), Some(1)]);
    manager.truncate_to(&t(0), Offset::new(0)).unwrap();
    assert_eq!(moved.log_end_offset(), Offset::new(0));
    assert_eq!(offline(&manager), [cluster.path("d1")]);
    assert_eq!(written(&cluster), [Some(1), Some(0)]);
}

/// A restored disk or a crash during a move can leave a stale entry. Kafka's cleaner fails if two
/// checkpoints list one partition.
#[test]
fn startup_removes_stale_entries_or_fails_their_directory() {
    for is_refused in [false, true] {
        let cluster = Cluster::new(2);
        let (manager, log) = make(&cluster);
        manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(3)).unwrap();
        drop((manager, log));
        let stale = "0\n2\nt 0 9\ngone 0 5\n";
        fs::write(cluster.path("d2").join(CHECKPOINT), stale).unwrap();
        if is_refused {
            refuse_checkpoints(&cluster, "d2");
        }
        let (manager, _) = cluster.start();
        let failed: &[PathBuf] = if is_refused { &[cluster.path("d2")] } else { &[] };
        assert_eq!(offline(&manager), failed);
        let left = if is_refused { stale } else { "0\n1\ngone 0 5\n" };
        assert_eq!(cluster.read(&format!("d2/{CHECKPOINT}")), left);
        manager.truncate_to(&t(0), Offset::new(1)).unwrap();
        assert_eq!(manager.log(&t(0)).unwrap().log_end_offset(), Offset::new(1));
        assert_eq!(written(&cluster)[0], Some(1));
        assert_eq!(offline(&manager), failed);
    }
}

#[test]
fn truncation_fails_if_the_checkpoint_cannot_be_written() {
    let cluster = Cluster::new(2);
    let (manager, log) = make(&cluster);
    manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(3)).unwrap();
    refuse_checkpoints(&cluster, "d1");
    let refused = manager.truncate_to(&t(0), Offset::new(1)).unwrap_err();
    assert!(matches!(refused, ManagerError::Offline { .. }), "{refused:?}");
    assert_eq!(offline(&manager), [cluster.path("d1")]);
    cluster.faults.clear();
    drop((manager, log));
    let (manager, _) = cluster.start();
    assert_eq!(manager.log(&t(0)).unwrap().log_end_offset(), Offset::new(3));
    assert_eq!(written(&cluster), [Some(3), None]);
}

#[test]
fn a_log_whose_move_fails_is_as_clean_as_before() {
    let cluster = Cluster::new(2);
    let (manager, _log, _copy) = with_copy(&cluster);
    manager.cleaning().set_cleaner_checkpoint(&t(0), Offset::new(1)).unwrap();
    // The target name exists, so the move fails at its last step.
    fs::create_dir(cluster.path("d2/t-0")).unwrap();
    fs::write(cluster.path("d2/t-0/stale"), b"").unwrap();
    manager.promote_future(&t(0)).unwrap_err();
    assert_eq!(written(&cluster), [Some(1), None]);
    manager.delete_future(&t(0)).unwrap();
    assert_eq!(written(&cluster), [Some(1), None]);
}
