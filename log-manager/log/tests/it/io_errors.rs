//! Log behavior after I/O errors.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;

use alluvium_log::{AppendError, LogError};
use alluvium_record_format::Offset;
use alluvium_segment::{IoCall, IoVerdict};
use alluvium_validation::ErrorCode;

use crate::batches::{NOW, batch, l3, marker, transactional};
use crate::disk::{
    Disk, append, append_marker, bases, follow, follow_three_segments, is_about, read, try_follow,
};

/// The write fails after 50 of 118 bytes.
#[test]
fn a_torn_write_is_truncated_and_can_be_retried() {
    let (disk, log) = Disk::with_log();
    let [first, second, _] = l3();
    follow(&log, &first);
    let mut writes = 0;
    disk.faults.set(move |call| match call {
        IoCall::Write { path, .. } if path.extension().is_some_and(|it| it == "log") => {
            writes += 1;
            match writes {
                1 => IoVerdict::Limit(50),
                2 => IoVerdict::Fail(io::Error::from(ErrorKind::StorageFull)),
                _ => IoVerdict::Proceed,
            }
        }
        _ => IoVerdict::Proceed,
    });
    let failed = try_follow(&log, &second).unwrap_err();
    assert_eq!(failed.code(), ErrorCode::KafkaStorageError);
    assert_eq!(log.log_end_offset(), Offset::new(3));
    assert_eq!(disk.file("00000000000000000000.log"), first);
    follow(&log, &second);
    assert_eq!(disk.file("00000000000000000000.log"), [first, second].concat());
    assert_eq!(read(&log, 0).unwrap(), [(0, 2), (3, 5)]);
    drop(log);
    assert_eq!(disk.open_unclean().log_end_offset(), Offset::new(6));
}

/// If the torn write cannot be truncated either, the file's state is unknown.
#[test]
fn a_failed_rollback_takes_the_directory_offline() {
    let (disk, log) = Disk::with_log();
    follow(&log, &l3()[0]);
    disk.faults.fail_all(ErrorKind::Other, |call| {
        matches!(call, IoCall::Write { .. } | IoCall::SetLen { .. } if is_about(call, "log"))
    });
    try_follow(&log, &l3()[1]).unwrap_err();
    disk.faults.clear();
    let refused = try_follow(&log, &l3()[1]).unwrap_err();
    let offline = matches!(refused, AppendError::Log { source: LogError::Offline { .. }, .. });
    assert!(offline, "{refused:?}");
    assert!(matches!(read(&log, 0), Err(LogError::Offline { .. })));
    drop(log);
    let log = disk.open_unclean();
    assert_eq!(log.log_end_offset(), Offset::new(3));
}

/// The disk may have failed, or another log may own the directory by now.
#[test]
fn an_abandoned_log_is_left_as_it_is() {
    let (disk, log) = Disk::with_log();
    let key = vec![b'k'; 700_000];
    for _ in 0..25 {
        append(&log, &batch(&[(Some(&key), NOW.get())]));
    }
    // The block count includes any space preallocated past the end of the file.
    let room = || {
        let file = fs::metadata(disk.dir().join("00000000000000000000.log")).unwrap();
        (file.len(), file.blocks())
    };
    let (len, blocks) = room();
    disk.faults.set(|call| match call {
        IoCall::Write { .. } | IoCall::SetLen { .. } | IoCall::Sync { .. } => {
            panic!("an abandoned log makes a call: {call:?}")
        }
        _ => IoVerdict::Proceed,
    });
    log.hosting().abandon();
    drop(log);
    disk.faults.clear();
    assert_eq!(room().0, len);
    assert!(room().1 >= blocks, "{} of {blocks} blocks are left", room().1);
    assert_eq!(disk.open_unclean().log_end_offset(), Offset::new(25));
}

/// The file system was remounted read-only.
#[test]
fn a_read_only_file_system_takes_the_directory_offline_at_the_first_append() {
    let (disk, log) = Disk::with_log();
    disk.faults
        .fail_once(ErrorKind::ReadOnlyFilesystem, |call| matches!(call, IoCall::Write { .. }));
    try_follow(&log, &l3()[0]).unwrap_err();
    let refused = try_follow(&log, &l3()[0]).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::KafkaStorageError);
    assert!(matches!(refused, AppendError::Log { source: LogError::Offline { .. }, .. }));
}

/// On Linux, a retried fsync can succeed even though the data was lost.
#[test]
fn after_a_failed_sync_nothing_counts_as_durable_until_the_log_is_opened_again() {
    for extension in ["log", "index", "timeindex", "txnindex"] {
        let (disk, log) = Disk::with_log();
        append(&log, &transactional(7, 0));
        append(&log, &batch(&[(None, NOW.get())]));
        append_marker(&log, &marker(7, alluvium_record_format::TxnOutcome::Abort)).unwrap();
        let wanted = extension.to_owned();
        disk.faults.fail_once(ErrorKind::Other, move |call| {
            matches!(call, IoCall::Sync { .. }) && is_about(call, &wanted)
        });
        let before = log.recovery_point();
        log.flush(false).unwrap_err();
        assert_eq!(log.recovery_point(), before, "{extension}");
        let again = log.flush(false).unwrap_err();
        assert!(matches!(again, LogError::Offline { .. }), "{extension}: {again:?}");
        assert!(matches!(log.close(), Err(LogError::Offline { .. })), "{extension}");
        drop(log);
        assert_eq!(disk.open_unclean().log_end_offset(), Offset::new(3));
    }
}

/// A failed directory fsync cannot be retried safely either.
#[test]
fn a_failed_sync_of_the_directory_takes_it_offline() {
    let (disk, log) = Disk::with_log();
    append(&log, &batch(&[(None, NOW.get())]));
    disk.faults.fail_once(ErrorKind::Other, |call| matches!(call, IoCall::SyncDir { .. }));
    log.flush(false).unwrap_err();
    assert_eq!(log.recovery_point(), Offset::new(0));
    assert!(matches!(log.flush(false), Err(LogError::Offline { .. })));
}

/// A flush syncs the data, then the directory if it has new files, then advances the recovery
/// point.
#[test]
fn names_are_synced_after_the_bytes_and_once_for_each_new_file() {
    let (disk, log) = Disk::with_log();
    disk.faults.take_calls();
    append(&log, &batch(&[(None, NOW.get())]));
    assert_eq!(disk.faults.take_calls(), [""; 0], "an append syncs nothing");
    // The second batch creates the index files.
    append(&log, &batch(&[(None, NOW.get())]));
    disk.tasks.run_due();
    disk.faults.take_calls();
    log.flush(false).unwrap();
    let first = disk.faults.take_calls();
    let log_file = first.iter().position(|it| it == "sync 00000000000000000000.log").unwrap();
    let directory = first.iter().position(|it| it == "sync-dir").unwrap();
    assert!(log_file < directory, "{first:?}");
    assert_eq!(log.recovery_point(), Offset::new(2));
    append(&log, &batch(&[(None, NOW.get())]));
    log.flush(false).unwrap();
    let second = disk.faults.take_calls();
    assert!(!second.contains(&"sync-dir".to_owned()), "{second:?}");
    log.roll().unwrap();
    let third = disk.faults.take_calls();
    assert!(!third.iter().any(|it| it.starts_with("sync")), "a roll syncs nothing");
    assert_eq!(log.recovery_point(), Offset::new(3));
}

/// Each call transfers at most 7 bytes, and every third call is interrupted.
#[test]
fn short_and_interrupted_calls_give_the_same_files() {
    let run = |shim: bool| {
        let disk = Disk::new();
        if shim {
            let mut count = 0;
            disk.faults.set(move |call| match call {
                IoCall::Read { .. } | IoCall::Write { .. } => {
                    count += 1;
                    if count % 3 == 0 {
                        IoVerdict::Fail(io::Error::from(ErrorKind::Interrupted))
                    } else {
                        IoVerdict::Limit(7)
                    }
                }
                _ => IoVerdict::Proceed,
            });
        }
        let log = disk.open_clean();
        append(&log, &transactional(7, 0));
        append_marker(&log, &marker(7, alluvium_record_format::TxnOutcome::Abort)).unwrap();
        log.roll().unwrap();
        append(&log, &batch(&[(None, NOW.get())]));
        log.close().unwrap();
        drop(log);
        let log = disk.open_unclean();
        assert_eq!(read(&log, 0).unwrap(), [(0, 0), (1, 1)]);
        log.close().unwrap();
        let files = disk.names().into_iter().map(|name| (disk.file(&name), name));
        files.collect::<Vec<_>>()
    };
    assert_eq!(run(true), run(false));
}

/// A write that makes no progress must not be retried forever.
#[test]
fn a_write_of_no_bytes_is_an_error() {
    let (disk, log) = Disk::with_log();
    disk.faults.set(|call| match call {
        IoCall::Write { .. } => IoVerdict::Limit(0),
        _ => IoVerdict::Proceed,
    });
    assert!(try_follow(&log, &l3()[0]).is_err());
}

/// A failure between removing the old segments and creating the new one leaves no active segment.
#[test]
fn an_interrupted_truncation_takes_the_directory_offline() {
    for (operation, offset) in [("cut", 1), ("start again", 9)] {
        let (disk, log) = Disk::with_log();
        follow(&log, &l3()[0]);
        disk.faults.fail_all(ErrorKind::Other, |call| {
            matches!(call, IoCall::Open { create: true, .. } | IoCall::SetLen { .. })
        });
        let offset = Offset::new(offset);
        let failed = match operation {
            "cut" => log.truncate_to(offset).map(drop),
            _ => log.truncate_fully_and_start_at(offset, None),
        };
        assert!(matches!(failed, Err(LogError::Offline { .. })), "{operation}: {failed:?}");
        disk.faults.clear();
        let refused = try_follow(&log, &l3()[1]).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::KafkaStorageError, "{operation}");
        assert!(matches!(log.roll(), Err(LogError::Offline { .. })), "{operation}");
        drop(log);
        // Pending deletions keep the directory in use.
        disk.clock.advance_ms(1000);
        disk.tasks.run_due();
        let log = disk.open_unclean();
        follow(&log, &l3()[1]);
    }
}

/// An empty segment is replaced by one of the same name.
#[test]
fn a_roll_that_loses_the_empty_segment_takes_the_directory_offline() {
    let (disk, log) = Disk::with_log();
    disk.faults
        .fail_all(ErrorKind::Other, |call| matches!(call, IoCall::Open { create: true, .. }));
    assert!(matches!(log.roll(), Err(LogError::Offline { .. })));
    disk.faults.clear();
    let refused = try_follow(&log, &l3()[0]).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::KafkaStorageError);
    drop(log);
    follow(&disk.open_unclean(), &l3()[0]);
}

/// A segment stays listed until its files have been renamed.
#[test]
fn a_rename_that_fails_in_retention_takes_the_directory_offline() {
    let disk = Disk::with(|config| config.retention_bytes(Some(0)));
    let log = disk.open_clean();
    follow_three_segments(&log);
    log.update_high_watermark(Offset::new(9)).unwrap();
    disk.tasks.run_due();
    let second = "00000000000000000003.log.deleted";
    disk.faults.fail_once(
        ErrorKind::PermissionDenied,
        move |call| matches!(call, IoCall::Rename { to, .. } if to.ends_with(second)),
    );
    let failed = log.delete_old_segments().unwrap_err();
    assert!(matches!(failed, LogError::Offline { .. }), "{failed:?}");
    assert_eq!(bases(&log), [3, 6, 9]);
    assert!(matches!(log.roll(), Err(LogError::Offline { .. })));
    drop(log);
    let log = disk.open_unclean();
    assert_eq!((read(&log, 3).unwrap(), read(&log, 6).unwrap()), (vec![(3, 5)], vec![(6, 8)]));
}

#[test]
fn a_valid_gap_that_a_full_disk_keeps_from_the_ledger_never_becomes_a_loss() {
    for has_room_again in [false, true] {
        let (disk, log) = Disk::with_three_batches();
        disk.faults.fail_all(ErrorKind::StorageFull, |call| {
            matches!(call, IoCall::Write { path, .. } if path.to_string_lossy().contains("-gaps"))
        });
        log.truncate_to(Offset::new(5)).unwrap();
        assert!(log.roll().is_err());
        if has_room_again {
            disk.faults.clear();
            assert_eq!(log.roll().unwrap(), Offset::new(5));
        }
        log.flush(true).unwrap();
        drop(log);
        disk.faults.clear();
        assert_eq!(disk.open_clean().missing_offsets().unwrap(), []);
    }
}

/// Two segments of one base offset share their `.deleted` name.
#[test]
fn an_interrupted_deletion_resumes_after_its_predecessor_is_unlinked() {
    for truncates in [false, true] {
        let (disk, log) = Disk::with_log();
        // The empty roll and the truncation leave segments that wait for their deletion.
        log.roll().unwrap();
        follow_three_segments(&log);
        log.truncate_to(Offset::new(3)).unwrap();
        for batch in &l3()[1..] {
            follow(&log, batch);
            log.roll().unwrap();
        }
        log.update_high_watermark(log.log_end_offset()).unwrap();
        log.increment_log_start_offset(Offset::new(3)).unwrap();
        let delete = || {
            if truncates {
                log.truncate_to(Offset::new(6)).map(drop)
            } else {
                log.hosting().delete_segments_below_start().map(drop)
            }
        };
        disk.faults.fail_once(ErrorKind::StorageFull, |call| {
            matches!(call, IoCall::Rename { from, .. } if from.extension().unwrap() == "index")
        });
        delete().unwrap_err();
        log.hosting().delete_pending_files().unwrap();
        let marked = format!("{:020}.log.deleted", if truncates { 9 } else { 0 });
        assert!(log.dir().path().join(marked).exists());
        delete().unwrap();
        assert_eq!(bases(&log), if truncates { [0, 3, 6] } else { [3, 6, 9] });
        assert_eq!(read(&disk.reopen(log), 3).unwrap(), [(3, 5)]);
    }
}
