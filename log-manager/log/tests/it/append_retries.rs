//! A failed append leaves the caller's buffer ready for a retry.

use std::io::ErrorKind;

use alluvium_log::{LeaderRequest, Log};
use alluvium_record_format::{LeaderEpoch, TimestampType, TxnOutcome};
use alluvium_segment::IoCall;

use crate::batches::{NOW, batch, l3, marker, sequenced};
use crate::disk::{Disk, append, append_records, follow, is_about, read, try_follow};

const CLIENT: LeaderRequest = LeaderRequest::new(LeaderEpoch::new(0));

/// Runs `test` on a log with one record, once for each timestamp type.
fn with_each_timestamp_type(test: impl Fn(&Disk, Log)) {
    for kind in [TimestampType::CreateTime, TimestampType::LogAppendTime] {
        let disk = Disk::with(|config| config.message_timestamp_type(kind).flush_messages(1));
        let log = disk.open_clean();
        append(&log, &sequenced(7, 0, &[NOW.get()]));
        test(&disk, log);
    }
}

/// Returns the buffer of an append that must fail.
fn failed(log: &Log, sent: &[u8], request: LeaderRequest) -> Vec<u8> {
    let mut buffer = sent.to_vec();
    log.append_as_leader(&mut buffer, request).unwrap_err();
    assert_eq!(buffer, sent);
    buffer
}

#[test]
fn an_early_batch_is_accepted_in_its_turn() {
    with_each_timestamp_type(|_, log| {
        let mut early = failed(&log, &sequenced(7, 2, &[NOW.get()]), CLIENT);
        append(&log, &sequenced(7, 1, &[NOW.get()]));
        log.append_as_leader(&mut early, CLIENT).unwrap();
        assert_eq!(read(&log, 2).unwrap(), [(2, 2)]);
    });
}

#[test]
fn a_client_and_a_coordinator_retry_after_a_full_disk() {
    with_each_timestamp_type(|disk, log| {
        let commit = (marker(7, TxnOutcome::Commit), CLIENT.coordinator(1));
        for (sent, request) in [(batch(&[(None, NOW.get())]), CLIENT), commit] {
            disk.faults.fail_once(ErrorKind::StorageFull, |call| is_about(call, "log"));
            log.append_as_leader(&mut failed(&log, &sent, request), request).unwrap();
        }
        assert_eq!(read(&log, 1).unwrap(), [(1, 1), (2, 2)]);
    });
}

#[test]
fn another_log_accepts_the_buffer_after_a_failed_sync() {
    with_each_timestamp_type(|disk, log| {
        disk.faults.fail_once(ErrorKind::Other, |call| matches!(call, IoCall::Sync { .. }));
        let mut buffer = failed(&log, &batch(&[(None, NOW.get())]), CLIENT);
        let (_disk, other) = Disk::with_log();
        append_records(&other, 1);
        other.append_as_leader(&mut buffer, CLIENT).unwrap();
        assert_eq!(buffer[..8], 1_i64.to_be_bytes(), "a written batch keeps its offset");
    });
}

#[test]
fn a_duplicate_can_be_sent_again() {
    with_each_timestamp_type(|_, log| {
        let mut buffer = sequenced(7, 0, &[NOW.get()]);
        for _ in 0..2 {
            assert!(log.append_as_leader(&mut buffer, CLIENT).unwrap().is_duplicate);
        }
    });
}

#[test]
fn a_follower_retries_batches_of_several_epochs() {
    let ((disk, log), (_other, expected)) = (Disk::with_log(), Disk::with_three_batches());
    disk.faults.fail_once(ErrorKind::StorageFull, |call| is_about(call, "log"));
    try_follow(&log, &l3().concat()).unwrap_err();
    follow(&log, &l3().concat());
    assert_eq!(read(&log, 0).unwrap(), read(&expected, 0).unwrap());
    assert_eq!(log.leader_epochs(), expected.leader_epochs());
}
