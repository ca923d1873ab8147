//! Idempotent and transactional producers.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_log::{Isolation, Log};
use alluvium_record_format::{Offset, TxnOutcome};
use alluvium_segment::IoCall;
use alluvium_validation::ErrorCode;

use crate::batches::{NOW, batch, marker, sequenced, transactional};
use crate::disk::{Disk, append, append_marker, append_records, is_about, try_append};

fn refused(log: &Log, batch: &[u8]) -> ErrorCode {
    try_append(log, batch).unwrap_err().code()
}

/// Sequence numbers wrap from `i32::MAX` to 0.
#[test]
fn sequences_wrap_to_0_after_the_maximum() {
    let (_disk, log) = Disk::with_log();
    append(&log, &sequenced(9, 2_147_483_646, &[NOW.get(); 3]));
    append(&log, &sequenced(9, 1, &[NOW.get()]));
    append(&log, &sequenced(9, 2, &[NOW.get()]));
    assert_eq!(log.log_end_offset(), Offset::new(5));
}

/// The wrap can fall in the middle of a batch.
#[test]
fn a_batch_across_the_wrap_ends_at_its_own_sequence() {
    let (_disk, log) = Disk::with_log();
    append(&log, &sequenced(9, 2_147_483_637, &[NOW.get(); 21]));
    assert_eq!(refused(&log, &sequenced(9, 11, &[NOW.get()])), ErrorCode::OutOfOrderSequenceNumber);
    append(&log, &sequenced(9, 10, &[NOW.get()]));
}

/// Duplicate detection covers five batches, although a producer snapshot stores only the last.
#[test]
fn the_last_five_batches_are_duplicates_also_after_a_restart() {
    let (disk, log) = Disk::with_log();
    for sequence in 0..6 {
        append(&log, &sequenced(9, sequence, &[NOW.get()]));
    }
    assert_eq!(refused(&log, &sequenced(9, 0, &[NOW.get()])), ErrorCode::OutOfOrderSequenceNumber);
    let again = append(&log, &sequenced(9, 1, &[NOW.get()]));
    assert!(again.is_duplicate);
    assert_eq!(
        (again.first_offset, again.last_offset),
        (Some(Offset::new(1)), Some(Offset::new(1)))
    );
    assert_eq!(log.log_end_offset(), Offset::new(6));
    assert_eq!(refused(&log, &sequenced(9, 7, &[NOW.get()])), ErrorCode::OutOfOrderSequenceNumber);

    let log = disk.reopen(log);
    assert!(append(&log, &sequenced(9, 5, &[NOW.get()])).is_duplicate);
    assert_eq!(append(&log, &sequenced(9, 1, &[NOW.get()])).last_offset, again.last_offset);
    for (sequence, count) in [(0, 1), (2, 2), (7, 1)] {
        let other = sequenced(9, sequence, &vec![NOW.get(); count]);
        assert_eq!(refused(&log, &other), ErrorCode::OutOfOrderSequenceNumber);
    }
    assert_eq!(append(&log, &sequenced(9, 6, &[NOW.get()])).first_offset, Some(Offset::new(6)));
}

#[test]
fn retries_after_a_crash_are_found_across_segments_producers_and_the_sequence_wrap() {
    let (disk, log) = Disk::with_log();
    let send = |log: &Log| {
        [i32::MAX - 4, i32::MAX - 1, 1, 4, 7].map(|sequence| {
            log.roll().unwrap();
            [8, 9].map(|id| append(log, &sequenced(id, sequence, &[NOW.get(); 3])).first_offset)
        })
    };
    let originals = send(&log);
    drop(log);
    let log = disk.open_unclean();
    assert_eq!((send(&log), log.log_end_offset()), (originals, Offset::new(30)));
}

/// As in Kafka, producer expiry uses record timestamps, here from 1970.
#[test]
fn a_producer_with_old_record_times_is_forgotten_at_the_next_startup() {
    let (disk, log) = Disk::with_log();
    for sequence in 0..6 {
        append(&log, &sequenced(9, sequence, &[1000]));
    }
    let log = disk.reopen(log);
    let again = append(&log, &sequenced(9, 5, &[1000]));
    assert_eq!((again.is_duplicate, again.first_offset), (false, Some(Offset::new(6))));
}

/// The snapshot is empty, corrupt, of an unknown version, or past the log end.
#[test]
fn bad_snapshots_are_dropped_and_the_state_comes_from_the_log() {
    let empty: &[u8] = &[];
    let junk = [0, 1, 0xde, 0xad, 0xbe, 0xef, 0, 0, 0, 0];
    let from_the_future = [0, 0x63, 0, 0, 0, 0, 0, 0, 0, 0];
    for (offset, bytes) in [(2, empty), (2, &junk), (2, &from_the_future), (500, &junk)] {
        let (disk, log) = Disk::with_log();
        append(&log, &sequenced(9, 0, &[NOW.get(); 2]));
        let log = disk.reopen_with(log, &[(&format!("{offset:020}.snapshot"), bytes)]);
        assert!(append(&log, &sequenced(9, 0, &[NOW.get(); 2])).is_duplicate, "{offset} {bytes:?}");
        let snapshots: Vec<_> =
            disk.names().into_iter().filter(|name| name.ends_with(".snapshot")).collect();
        assert_eq!(snapshots, ["00000000000000000002.snapshot"]);
        assert_eq!(disk.file("00000000000000000002.snapshot").len(), 56);
    }
}

/// Otherwise the retry would be acknowledged as a duplicate without being written.
#[test]
fn a_write_that_failed_leaves_no_trace_in_the_producer_state() {
    let (disk, log) = Disk::with_log();
    append(&log, &sequenced(9, 0, &[NOW.get()]));
    disk.faults.fail_once(ErrorKind::StorageFull, |call| is_about(call, "log"));
    let failed = refused(&log, &sequenced(9, 1, &[NOW.get()]));
    assert_eq!(failed, ErrorCode::KafkaStorageError);
    assert_eq!(log.log_end_offset(), Offset::new(1));
    let retried = append(&log, &sequenced(9, 1, &[NOW.get()]));
    assert_eq!((retried.is_duplicate, retried.first_offset), (false, Some(Offset::new(1))));
    assert!(append(&log, &sequenced(9, 1, &[NOW.get()])).is_duplicate);
    log.roll().unwrap();
    assert_eq!(disk.file("00000000000000000002.snapshot").len(), 10 + 46);
}

/// The abort marker is written, but its transaction index entry is not.
#[test]
fn a_marker_whose_index_entry_failed_keeps_its_offset_and_holds_readers_back() {
    let (disk, log) = Disk::with_log();
    append(&log, &transactional(7, 0));
    // A directory at the index's path makes the write fail.
    let in_the_way = disk.dir().join("00000000000000000000.txnindex");
    std::fs::create_dir(&in_the_way).unwrap();
    append_marker(&log, &marker(7, TxnOutcome::Abort)).unwrap_err();
    std::fs::remove_dir(&in_the_way).unwrap();
    assert_eq!(log.log_end_offset(), Offset::new(2));
    let next = append(&log, &sequenced(8, 0, &[NOW.get()]));
    assert_eq!(next.first_offset, Some(Offset::new(2)));
    log.update_high_watermark(Offset::new(3)).unwrap();
    assert_eq!(log.last_stable_offset(), Offset::new(0));
    let closed = log.close().unwrap();
    assert!(!closed.clean);
    drop(log);
    // Recovery rebuilds the entry from the marker, which unblocks readers.
    let log = disk.options().state(closed.into()).open(disk.dir()).unwrap();
    assert_eq!(disk.file("00000000000000000000.txnindex").len(), 34);
    log.update_high_watermark(Offset::new(3)).unwrap();
    assert_eq!(log.last_stable_offset(), Offset::new(3));
    let fetched = log.read(Offset::new(0), 1000, Isolation::TxnCommitted, true).unwrap();
    assert_eq!(fetched.aborted.unwrap().len(), 1);
}

/// Appends an abort marker and fails the write of its transaction index entry.
fn append_marker_without_entry(disk: &Disk, log: &Log, base: i64) {
    disk.faults.fail_once(ErrorKind::Other, |call| is_about(call, "txnindex"));
    append_marker(log, &marker(7, TxnOutcome::Abort)).unwrap_err();
    assert!(!disk.dir().join(format!("{base:020}.txnindex")).exists());
}

/// The recovery point must stay below the marker, or recovery would not rebuild the entry.
#[test]
fn startup_rebuilds_a_failed_index_entry_even_after_a_roll_and_a_flush() {
    for begins_below in [false, true] {
        let (disk, log) = Disk::with_log();
        append(&log, &transactional(7, 0));
        if begins_below {
            log.roll().unwrap();
            disk.tasks.run_due();
            assert_eq!(log.recovery_point(), Offset::new(1));
        }
        let marked = i64::from(begins_below);
        append_marker_without_entry(&disk, &log, marked);
        log.roll().unwrap();
        disk.tasks.run_due();
        append(&log, &sequenced(8, 0, &[NOW.get()]));
        log.flush(true).unwrap();
        assert_eq!(log.recovery_point(), Offset::new(marked), "the marker is at 1");
        assert_eq!(log.durable_offset(), Offset::new(3), "its batches are on the disk");
        log.update_high_watermark(Offset::new(3)).unwrap();
        let closed = log.close().unwrap();
        assert!(!closed.clean);
        assert_eq!(closed.recovery_point, Offset::new(marked));
        drop(log);
        let log = disk.options().state(closed.into()).open(disk.dir()).unwrap();
        assert_eq!(disk.file(&format!("{marked:020}.txnindex")).len(), 34);
        log.update_high_watermark(Offset::new(3)).unwrap();
        assert_eq!(log.last_stable_offset(), Offset::new(3));
        let fetched = log.read(Offset::new(marked), 1000, Isolation::TxnCommitted, true).unwrap();
        assert_eq!(fetched.aborted.unwrap().len(), 1);
        log.flush(false).unwrap();
        assert_eq!(log.recovery_point(), Offset::new(3), "it moves again");
    }
}

/// The flush policy must not count from the recovery point while it is pinned below the marker.
#[test]
fn an_index_entry_that_failed_makes_neither_each_append_nor_each_tick_sync() {
    let disk = Disk::with(|config| config.flush_messages(4).flush_ms(1000));
    let log = disk.open_clean();
    append(&log, &transactional(7, 0));
    append_marker_without_entry(&disk, &log, 0);
    disk.faults.clear();
    log.flush(false).unwrap();
    let syncs = |work: &dyn Fn()| {
        disk.faults.calls.lock().unwrap().clear();
        work();
        let calls = disk.faults.calls.lock().unwrap();
        calls.iter().filter(|call| call.starts_with("sync")).count()
    };
    let one = || {
        append(&log, &batch(&[(None, NOW.get())]));
    };
    let tick = || {
        disk.clock.advance_ms(1000);
        log.hosting().flush_if_due().unwrap();
    };
    assert_eq!([(); 3].map(|()| syncs(&one)), [0; 3]);
    assert_ne!(syncs(&one), 0, "the fourth since the flush");
    assert_eq!([(); 3].map(|()| syncs(&one)), [0; 3]);
    assert_ne!(syncs(&tick), 0, "three records wait");
    assert_eq!(syncs(&tick), 0, "nothing has come since");
    assert_eq!(log.recovery_point(), Offset::new(0));
    // Deleting the transaction unpins the recovery point without another sync.
    log.update_high_watermark(Offset::new(9)).unwrap();
    log.increment_log_start_offset(Offset::new(2)).unwrap();
    assert_eq!(syncs(&|| log.flush(false).unwrap()), 0);
    assert_eq!(log.recovery_point(), log.log_end_offset());
}

#[test]
fn a_segment_is_synced_even_if_its_snapshot_cannot_be_written() {
    let (disk, log) = Disk::with_log();
    append(&log, &sequenced(7, 0, &[NOW.get()]));
    disk.faults.fail_once(ErrorKind::Other, |call| {
        matches!(call, IoCall::Write { path, .. } if path.to_string_lossy().contains(".snapshot"))
    });
    log.roll().unwrap_err();
    assert_eq!(log.segment_count(), 2);
    disk.tasks.run_due();
    assert_eq!(log.recovery_point(), Offset::new(1));
    append(&log, &sequenced(7, 1, &[NOW.get()]));
    log.roll().unwrap();
    assert!(disk.names().iter().any(|name| name.ends_with("2.snapshot")), "{:?}", disk.names());
}

/// While a reader resolves the old high watermark's position, the log is truncated and a new
/// transaction ends above the new high watermark.
#[test]
fn a_slow_reader_does_not_take_a_marker_for_replicated_that_came_after_a_truncation() {
    let (disk, log) = Disk::with_log();
    append_records(&log, 5);
    log.update_high_watermark(Offset::new(4)).unwrap();
    let (writer, left) = (log.clone(), AtomicBool::new(true));
    disk.faults.watch(move |call| {
        if matches!(call, IoCall::Read { .. }) && left.swap(false, Ordering::Relaxed) {
            writer.truncate_to(Offset::new(1)).unwrap();
            append(&writer, &transactional(7, 0));
            append_marker(&writer, &marker(7, TxnOutcome::Commit)).unwrap();
            append(&writer, &batch(&[(None, NOW.get())]));
            append(&writer, &batch(&[(None, NOW.get())]));
            writer.update_high_watermark(Offset::new(2)).unwrap();
        }
    });
    log.read(Offset::new(0), 1000, Isolation::HighWatermark, true).unwrap();
    disk.faults.clear();
    assert_eq!((log.log_end_offset(), log.high_watermark()), (Offset::new(5), Offset::new(2)));
    assert_eq!(log.last_stable_offset(), Offset::new(1), "the marker at 2 is not replicated");
    log.update_high_watermark(Offset::new(3)).unwrap();
    assert_eq!(log.last_stable_offset(), Offset::new(3));
}

/// Truncation reloads producer state from a snapshot in which the transaction has ended.
#[test]
fn a_missing_abort_entry_still_blocks_readers_after_truncation() {
    let (disk, log) = Disk::with_log();
    append(&log, &transactional(7, 0));
    append_marker_without_entry(&disk, &log, 0);
    log.roll().unwrap();
    append(&log, &sequenced(8, 0, &[NOW.get()]));
    append(&log, &sequenced(8, 1, &[NOW.get()]));
    log.update_high_watermark(Offset::new(4)).unwrap();
    log.flush(true).unwrap();
    assert_eq!(log.recovery_point(), Offset::new(0));
    assert!(log.truncate_to(Offset::new(3)).unwrap());
    append(&log, &sequenced(8, 1, &[NOW.get()]));
    log.update_high_watermark(Offset::new(4)).unwrap();
    assert_eq!(log.last_stable_offset(), Offset::new(0));
    // Truncating the marker reopens the transaction.
    assert!(log.truncate_to(Offset::new(1)).unwrap());
    append_marker(&log, &marker(7, TxnOutcome::Abort)).unwrap();
    log.update_high_watermark(Offset::new(2)).unwrap();
    assert_eq!(log.last_stable_offset(), Offset::new(2));
    assert_eq!(disk.file("00000000000000000000.txnindex").len(), 34);
    log.flush(true).unwrap();
    assert_eq!(log.recovery_point(), Offset::new(2), "nothing is left to repair");
}

/// A cleanly closed log without a snapshot is assumed to have no producers.
#[test]
fn the_name_of_the_last_snapshot_is_durable_when_the_close_returns() {
    let (disk, log) = Disk::with_log();
    append(&log, &sequenced(9, 0, &[NOW.get()]));
    log.flush(true).unwrap();
    disk.faults.take_calls();
    assert!(log.close().unwrap().clean);
    let calls = disk.faults.take_calls();
    let at = |name: &str| calls.iter().rposition(|call| call == name);
    let snapshot = at("sync 00000000000000000001.snapshot");
    assert!(snapshot.is_some() && at("sync-dir") > snapshot, "{calls:?}");
}

/// The snapshot may be the only record of a producer whose segments were deleted.
#[test]
fn the_snapshot_of_a_roll_is_durable_before_the_recovery_point_passes_it() {
    for is_flushed_before in [false, true] {
        let (disk, log) = Disk::with_log();
        append(&log, &sequenced(1, 0, &[NOW.get()]));
        if is_flushed_before {
            log.flush(false).unwrap();
        }
        log.roll().unwrap();
        disk.faults.calls.lock().unwrap().clear();
        disk.tasks.run_due();
        assert_eq!(log.recovery_point(), Offset::new(1));
        let calls = disk.faults.calls.lock().unwrap();
        assert!(calls.contains(&"sync 00000000000000000001.snapshot".to_owned()), "{calls:?}");
    }
}

/// A crash between two renames makes a later segment the first. Without its snapshot, recovery can
/// load an older one, and reopen a transaction whose marker is deleted.
#[test]
fn retention_syncs_the_snapshot_of_every_segment_that_a_crash_can_leave_first() {
    let (disk, log) = Disk::with_log();
    for sequence in 0..3 {
        append(&log, &sequenced(1, sequence, &[NOW.get()]));
        log.roll().unwrap();
    }
    log.update_high_watermark(log.log_end_offset()).unwrap();
    log.delete_records(Some(Offset::new(2))).unwrap();
    disk.faults.take_calls();
    assert_eq!(log.delete_old_segments().unwrap(), 2);
    let calls = disk.faults.take_calls();
    let rename = calls.iter().position(|it| it.starts_with("rename") && it.contains("0.log"));
    for base in [1, 2] {
        let sync = format!("sync {base:020}.snapshot");
        assert!(calls[..rename.unwrap()].contains(&sync), "{sync} in {calls:?}");
    }
}

/// Recovery keeps files that are already correct, but they may never have been synced. Losing them
/// to a later power failure would expose an aborted transaction.
#[test]
fn the_first_flush_after_a_kill_syncs_the_earlier_writes() {
    let (disk, log) = Disk::with_log();
    append(&log, &transactional(1, 0));
    append_marker(&log, &marker(1, TxnOutcome::Abort)).unwrap();
    log.roll().unwrap();
    drop(log);
    let log = disk.open_unclean();
    disk.faults.calls.lock().unwrap().clear();
    log.flush(true).unwrap();
    let calls = disk.faults.calls.lock().unwrap();
    for file in ["0.txnindex", "0.index", "0.timeindex", "0.log", "2.snapshot"] {
        let call = format!("sync 0000000000000000000{file}");
        assert!(calls.contains(&call), "{call} in {calls:?}");
    }
    assert!(calls.contains(&"sync-dir".to_owned()), "{calls:?}");
}

/// A rejected append must not advance the producer's sequence.
#[test]
fn a_refused_append_leaves_file_and_state_as_they_were() {
    let (disk, log) = Disk::with_log();
    append(&log, &sequenced(9, 0, &[NOW.get()]));
    let before = (
        disk.file("00000000000000000000.log"),
        log.log_end_offset(),
        log.hosting().producer_count(),
    );
    let mut corrupt = sequenced(9, 1, &[NOW.get()]);
    *corrupt.last_mut().unwrap() ^= 1;
    let future = sequenced(9, 1, &[NOW.get() + 7_200_000]);
    let unknown_producer_of_no_sequence = sequenced(10, 0, &[NOW.get() + 7_200_000]);
    for bad in [corrupt, future, unknown_producer_of_no_sequence, sequenced(9, 2, &[NOW.get()])] {
        try_append(&log, &bad).unwrap_err();
        let after = (
            disk.file("00000000000000000000.log"),
            log.log_end_offset(),
            log.hosting().producer_count(),
        );
        assert_eq!(before, after);
    }
    append(&log, &sequenced(9, 1, &[NOW.get()]));
}

/// Kafka accepts this too.
#[test]
fn an_unknown_producer_may_begin_at_any_sequence() {
    let (_disk, log) = Disk::with_log();
    append(&log, &sequenced(9, 5, &[NOW.get()]));
    append(&log, &sequenced(9, 6, &[NOW.get()]));
}

/// When recovery removes a segment, it also deletes the snapshot at its base offset, even one that
/// it has just taken. This matches `UnifiedLog.deleteProducerSnapshots` in Kafka.
#[test]
fn recovery_at_a_segment_boundary_restores_the_duplicate_window() {
    let (disk, log) = Disk::with_log();
    for sequence in 0..3 {
        append(&log, &sequenced(9, sequence, &[NOW.get()]));
    }
    log.roll().unwrap();
    append(&log, &sequenced(9, 3, &[NOW.get()]));
    log.hosting().abandon();
    drop(log);
    let mut first = disk.file("00000000000000000000.log");
    first.extend([0; 20]);
    disk.put(&[("00000000000000000000.log", &first)]);

    let log = disk.open_unclean();
    assert_eq!(log.log_end_offset(), Offset::new(3));
    let again = append(&log, &sequenced(9, 0, &[NOW.get()]));
    assert!(again.is_duplicate);
    assert_eq!(again.first_offset, Some(Offset::new(0)));
    assert!(!append(&log, &sequenced(9, 3, &[NOW.get()])).is_duplicate);
}

/// A former leader truncates its log after an outage that has expired all of its producers.
#[test]
fn a_truncation_finds_the_transactions_of_expired_producers() {
    for rolls in [false, true] {
        // The transaction is at offset 0, and its marker at offset 1.
        for (end, stable) in [(2, 2), (1, 0)] {
            let (disk, log) = Disk::with_log();
            append(&log, &transactional(9, 0));
            if rolls {
                log.roll().unwrap();
            }
            append_marker(&log, &marker(9, TxnOutcome::Commit)).unwrap();
            append_records(&log, 2);
            log.advance_high_watermark().unwrap();
            disk.clock.advance_ms(7 * 86_400_000);
            log.remove_expired_producers().unwrap();
            assert_eq!(log.hosting().producer_count(), 0);
            log.truncate_to(Offset::new(end)).unwrap();
            assert_eq!(log.last_stable_offset().get(), stable, "end {end}, rolls: {rolls}");
        }
    }
}

#[test]
fn a_truncation_reads_the_log_only_if_it_may_remove_a_marker() {
    let disk = Disk::with(|it| it.segment_index_bytes(1 << 20));
    let log = disk.open_clean();
    append(&log, &transactional(9, 0));
    append_marker(&log, &marker(9, TxnOutcome::Commit)).unwrap();
    (0..400).for_each(|ms| _ = append(&log, &batch(&[(Some(&[7; 5000]), NOW.get() + ms)])));
    log.advance_high_watermark().unwrap();
    disk.clock.advance_ms(7 * 86_400_000);
    log.remove_expired_producers().unwrap();
    let reads_middle = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&reads_middle);
    disk.faults.watch(move |call| {
        let is_middle = matches!(call, IoCall::Read { position: 100_000..1_500_000, .. });
        seen.fetch_or(is_middle, Ordering::Relaxed);
    });
    let replays = |log: &Log, end| {
        reads_middle.store(false, Ordering::Relaxed);
        log.truncate_to(Offset::new(end)).unwrap();
        reads_middle.load(Ordering::Relaxed)
    };
    assert_eq!([390, 380].map(|end| replays(&log, end)), [false; 2]);

    // The snapshot of a shutdown does not show where the markers are.
    let log = disk.reopen(log);
    assert_eq!([370, 360].map(|end| replays(&log, end)), [true, false]);
    log.truncate_to(Offset::new(1)).unwrap();
    log.advance_high_watermark().unwrap();
    assert_eq!(log.last_stable_offset().get(), 0);
}
