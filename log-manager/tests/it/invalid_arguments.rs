//! Invalid arguments are rejected before anything changes.

use std::fs;

use alluvium_log_manager::append::{ErrorCode, InvalidBatch, ValidationError};
use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::{
    AppendError, Appended, Isolation, LeaderRequest, LogError, ManagerError, NewLog, OffsetQuery,
};
use alluvium_record_format::{
    Entries, Entry, LeaderEpoch, Offset, Position, Timestamp, TxnOutcome,
};
use testkit::{at_offset, one_record};

use crate::batches::{NOW, batch, l3, marker, patched, sequenced, transactional};
use crate::cluster::{Cluster, t};
use crate::disk::{Disk, append, append_marker, bases, follow, read, try_append};

const MAGIC_0: &[u8] =
    include_bytes!("../../log/tests/golden/4.4.0/magic0/00000000000000000000.log");
const MAGIC_1: &[u8] =
    include_bytes!("../../log/tests/golden/4.4.0/magic1/00000000000000000000.log");

const EXTREMES: [i64; 6] = [i64::MIN, i64::MIN + 1, -2, -1, i64::MAX - 1, i64::MAX];

/// A negative offset must not cause an endless loop while the log is locked.
#[test]
fn a_truncation_below_0_is_rejected_and_the_log_stays_usable() {
    let (_disk, log) = Disk::with_three_batches();
    for offset in [i64::MIN, -1].map(Offset::new) {
        let refused = [
            log.truncate_to(offset).unwrap_err(),
            log.truncate_fully_and_start_at(offset, None).unwrap_err(),
            log.truncate_fully_and_start_at(Offset::new(5), Some(offset)).unwrap_err(),
        ];
        for error in refused {
            assert!(matches!(error, LogError::IllegalOffset { .. }), "{error:?}");
            assert_eq!(error.code(), ErrorCode::UnknownServerError);
        }
        assert_eq!(read(&log, 0).unwrap().len(), 3);
    }
    log.flush(true).unwrap();
    assert_eq!(log.recovery_point(), Offset::new(9));
    assert!(log.truncate_to(Offset::new(0)).unwrap());
    assert_eq!(log.log_end_offset(), Offset::new(0));
}

#[test]
fn a_log_that_would_start_above_its_end_is_refused() {
    let (_disk, log) = Disk::with_three_batches();
    let refused = log.truncate_fully_and_start_at(Offset::new(5), Some(Offset::new(6)));
    assert!(matches!(refused, Err(LogError::IllegalOffset { .. })), "{refused:?}");
    assert_eq!(read(&log, 0).unwrap().len(), 3);
    log.truncate_fully_and_start_at(Offset::new(5), Some(Offset::new(2))).unwrap();
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset::new(2), Offset::new(5)));
}

#[test]
fn a_closed_log_reports_closed_for_any_offset() {
    let (_disk, log) = Disk::with_log();
    log.close().unwrap();
    for offset in [-1, 0].map(Offset::new) {
        let refused = log.truncate_to(offset);
        assert!(matches!(refused, Err(LogError::Closed { .. })), "{refused:?}");
    }
}

/// A rejected truncation must not leave the cleaner paused.
#[test]
fn the_manager_refuses_a_negative_truncation_and_accepts_the_next() {
    let (_cluster, manager) = Cluster::started(1);
    let log = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
    append(&log, &batch(&[(None, NOW.get())]));
    let refused = manager.truncate_to(&t(0), Offset::new(-1));
    assert!(
        matches!(refused, Err(ManagerError::Log { source: LogError::IllegalOffset { .. }, .. })),
        "{refused:?}"
    );
    assert!(manager.truncate_fully_and_start_at(&t(0), Offset::new(-1), None).is_err());
    assert!(manager.truncate_to(&t(0), Offset::new(0)).unwrap());
}

/// Kafka treats this as an illegal argument, not as `OFFSET_OUT_OF_RANGE`.
#[test]
fn a_high_watermark_above_the_log_end_is_a_fault_of_the_caller() {
    let (_disk, log) = Disk::with_three_batches();
    let refused = log.increment_high_watermark(Offset::new(10)).unwrap_err();
    assert!(matches!(refused, LogError::IllegalOffset { .. }), "{refused:?}");
    assert_eq!(refused.code(), ErrorCode::UnknownServerError);
    assert_eq!(log.high_watermark(), Offset::new(0));
    assert_eq!(log.increment_high_watermark(Offset::new(9)).unwrap(), Some(Offset::new(0)));
}

#[test]
fn lookups_handle_extreme_offsets_and_timestamps() {
    let (_disk, log) = Disk::with_three_batches();
    for number in EXTREMES {
        let offset = Offset::new(number);
        for isolation in [Isolation::LogEnd, Isolation::HighWatermark, Isolation::TxnCommitted] {
            let code = log.read(offset, 1, isolation, true).map_err(|error| error.code());
            assert_eq!(code.unwrap_err(), ErrorCode::OffsetOutOfRange, "{number}");
        }
        let deleted = log.delete_records(Some(offset)).unwrap_err();
        assert_eq!(deleted.code(), ErrorCode::OffsetOutOfRange, "{number}");
        let moved = log.increment_log_start_offset(offset);
        assert_eq!(moved.is_ok_and(|moved| !moved), number < 0, "{number}");
        let raised = log.increment_high_watermark(offset);
        assert_eq!(raised.is_ok_and(|raised| raised.is_none()), number < 0, "{number}");
        let durable = log.commit_through(offset).map_err(|error| error.code());
        assert_eq!(durable.err(), (number > 0).then_some(ErrorCode::OffsetOutOfRange), "{number}");
        assert!(log.durable_offset() <= Offset::new(9));
        let found = log.offset_for(OffsetQuery::AtOrAfter(Timestamp::new(number))).unwrap();
        assert_eq!(found.map(|found| found.offset.get()), (number < 0).then_some(0), "{number}");
        let epoch = LeaderEpoch::new(if number < 0 { i32::MIN } else { i32::MAX });
        assert_eq!(log.end_offset_for_epoch(epoch), None);
        let written_by = log.serving().epoch_for_offset(offset).map(LeaderEpoch::get);
        assert_eq!(written_by, (number > 0).then_some(1), "{number}");
        let set = log.update_high_watermark(offset).unwrap();
        assert_eq!(set, Offset::new(if number < 0 { 0 } else { 9 }), "{number}");
        log.update_high_watermark(Offset::new(0)).unwrap();
    }
    assert_eq!(log.log_start_offset(), Offset::new(0));
    assert_eq!(read(&log, 0).unwrap().len(), 3);
}

#[test]
fn a_log_can_be_started_at_the_largest_of_all_offsets() {
    let (_disk, log) = Disk::with_three_batches();
    assert!(!log.truncate_to(Offset::MAX).unwrap());
    log.truncate_fully_and_start_at(Offset::MAX, None).unwrap();
    assert_eq!((log.log_end_offset(), bases(&log)), (Offset::MAX, vec![i64::MAX]));
    log.flush(true).unwrap();
    assert!(log.truncate_to(Offset::new(3)).unwrap());
    follow(&log, &l3()[1]);
    assert_eq!(read(&log, 3).unwrap(), [(3, 5)]);
}

/// A corrupt checkpoint can contain such offsets.
#[test]
fn a_log_opens_with_extreme_checkpointed_offsets() {
    for number in EXTREMES {
        let offset = Offset::new(number);
        for clean in [true, false] {
            let (disk, log) = Disk::with_three_batches();
            drop(log);
            let state = LogState { clean, ..LogState::default() };
            let given = LogState { recovery_point: offset, high_watermark: Some(offset), ..state };
            let log = disk.options().state(given).open(disk.dir()).unwrap();
            assert_eq!(read(&log, 0).unwrap().len(), 3, "{number} {clean}");
            append(&log, &batch(&[(None, NOW.get())]));
            log.flush(true).unwrap();
            assert!((0..=10).contains(&log.recovery_point().get()), "{number} {clean}");
            drop(log);
            if number < 0 {
                let options = disk.options().state(LogState { log_start_offset: offset, ..state });
                let log = options.open(disk.dir()).unwrap();
                assert_eq!(log.log_start_offset(), Offset::new(0), "{number} {clean}");
                append(&log, &batch(&[(None, NOW.get())]));
            }
        }
    }
}

/// Overwrites a batch's leader epoch, which the CRC does not cover.
fn of_epoch(mut batch: Vec<u8>, epoch: i32) -> Vec<u8> {
    batch[12..16].copy_from_slice(&epoch.to_be_bytes());
    batch
}

fn reason(refused: Result<Appended, AppendError>) -> InvalidBatch {
    match refused.unwrap_err() {
        AppendError::Refused { source: ValidationError::Batch { reason, .. }, .. } => reason,
        other => panic!("another refusal: {other:?}"),
    }
}

#[test]
fn a_follower_stores_old_formats_unchanged() {
    for (old, preceded) in [(MAGIC_0, false), (MAGIC_1, false), (MAGIC_0, true), (MAGIC_1, true)] {
        let entries: Vec<_> = Entries::new(old, Position::new(0)).map(Result::unwrap).collect();
        let end = entries.last().unwrap().last_offset().get() + 1;
        // With a predecessor, the messages start at a wrapper of several.
        let is_wide = |it: &&Entry<'_>| it.first_offset().unwrap() < it.last_offset();
        let first = if preceded { entries[1..].iter().find(is_wide).unwrap() } else { &entries[0] };
        let (base, old) = (first.first_offset().unwrap(), &old[first.position().get() as usize..]);
        let (before, after) = (at_offset(one_record(), 0), at_offset(one_record(), end));
        let disk = Disk::with(|config| config);
        let log = disk.open_clean();
        let refused = log.append_as_raft_leader(old, LeaderEpoch::new(3)).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::InvalidRecord);
        let all = [if preceded { &before[..] } else { &[] }, old, &after[..]].concat();
        let appended = log.append_as_follower(&all, LeaderEpoch::new(i32::MAX)).unwrap();
        let first_offset = if preceded { Offset::new(0) } else { base };
        assert_eq!(appended.first_offset, Some(first_offset));
        drop(log);
        let log = disk.open_unclean();
        assert_eq!(log.log_end_offset().get(), end + 1);
        // The timestamps of magic 1 are far from the batch's, so they can roll a segment.
        let files = bases(&log).into_iter().map(|base| disk.file(&format!("{base:020}.log")));
        assert!(files.collect::<Vec<_>>().concat() == all);
    }
}

/// The log must reject the batch before it records the epoch or rolls.
#[test]
fn a_batch_that_ends_before_it_begins_is_refused_and_nothing_has_changed() {
    let disk = Disk::with(|config| config.internal_segment_bytes(Some(400)));
    let log = disk.open_clean();
    follow(&log, &l3().concat());
    let backwards = of_epoch(patched(l3()[2].clone(), 23, &[0xff; 4]), 5);
    let refused = log.append_as_follower(&at_offset(backwards, 9), LeaderEpoch::new(5));
    assert!(matches!(refused, Err(AppendError::BelowLogEnd { .. })), "{refused:?}");
    assert_eq!((log.latest_epoch(), bases(&log)), (Some(LeaderEpoch::new(1)), vec![0]));
}

/// A follower must accept whatever its leader accepted.
#[test]
fn the_limit_on_batches_holds_for_a_raft_leader_and_not_for_a_follower() {
    let sent = l3()[0].clone();
    let size = u32::try_from(sent.len()).unwrap();
    let epoch = LeaderEpoch::new(0);
    for (limit, fits) in [(size - 1, false), (size, true)] {
        let disk = Disk::with(|config| config.max_message_bytes(limit));
        let log = disk.open_clean();
        let raft = log.append_as_raft_leader(&sent, epoch);
        assert_eq!(raft.is_ok(), fits, "{raft:?}");
        if let Err(refused) = raft {
            assert_eq!(refused.code(), ErrorCode::MessageTooLarge);
        }
        let next = at_offset(sent.clone(), 3);
        assert_eq!(log.append_as_follower(&next, epoch).unwrap().last_offset, Some(Offset::new(5)));
    }
}

#[test]
fn a_negative_leader_epoch_is_rejected_and_nothing_changes() {
    let (_disk, log) = Disk::with_three_batches();
    for number in [i32::MIN, -2, -1] {
        let epoch = LeaderEpoch::new(number);
        let is_refused = |error: &LogError| {
            assert!(matches!(error, LogError::NegativeEpoch { .. }), "{error:?}");
            assert_eq!(error.code(), ErrorCode::UnknownServerError);
        };
        is_refused(&log.assign_epoch(epoch, Offset::new(9)).unwrap_err());
        let sent = of_epoch(one_record(), number);
        let appends = [
            log.append_as_leader(&mut sent.clone(), LeaderRequest::new(epoch)),
            log.append_as_raft_leader(&at_offset(sent, 9), epoch),
        ];
        for refused in appends {
            match refused {
                Err(AppendError::Log { source, .. }) => is_refused(&source),
                other => panic!("{other:?}"),
            }
        }
    }
    let refused = log.assign_epoch(LeaderEpoch::new(4), Offset::new(-1)).unwrap_err();
    assert!(matches!(refused, LogError::IllegalOffset { .. }), "{refused:?}");
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(1)));
    assert_eq!(log.log_end_offset(), Offset::new(9));
}

/// An epoch of -1 leaves the current epoch unchanged. No leader writes a lower value.
#[test]
fn a_follower_takes_batches_without_an_epoch_and_none_of_an_epoch_below_that() {
    let (_disk, log) = Disk::with_three_batches();
    let next = at_offset(one_record(), 9);
    for number in [i32::MIN, -2] {
        let refused = log.append_as_follower(&of_epoch(next.clone(), number), LeaderEpoch::new(1));
        let code = refused.as_ref().map_err(AppendError::code).unwrap_err();
        assert_eq!(code, ErrorCode::UnknownServerError);
        assert!(
            matches!(reason(refused), InvalidBatch::NegativeEpoch { found, .. } if found == number)
        );
        assert_eq!(log.log_end_offset(), Offset::new(9));
    }
    log.append_as_follower(&of_epoch(next, -1), LeaderEpoch::new(1)).unwrap();
    assert_eq!(log.log_end_offset(), Offset::new(10));
    assert_eq!(log.serving().epoch_for_offset(Offset::new(9)), Some(LeaderEpoch::new(1)));
}

/// These are not I/O errors, so they must not map to `KAFKA_STORAGE_ERROR`.
#[test]
fn corruption_and_offset_overflow_are_not_storage_errors() {
    let (disk, log) = Disk::with_three_batches();
    let far = [9, 9 + (1 << 31)].map(|it| of_epoch(at_offset(one_record(), it), 1)).concat();
    let refused = log.append_as_raft_leader(&far, LeaderEpoch::new(1)).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::UnknownServerError, "{refused:?}");
    assert_eq!(log.log_end_offset(), Offset::new(9));

    log.roll().unwrap();
    let path = disk.dir().join("00000000000000000000.log");
    let mut bytes = fs::read(&path).unwrap();
    bytes[118 + 8..118 + 12].fill(0);
    fs::write(&path, bytes).unwrap();
    // Reopening after a clean close does not scan flushed segments.
    let log = disk.reopen(log);
    assert_eq!(read(&log, 7).unwrap(), [(6, 8)]);
    let error = read(&log, 4).unwrap_err();
    assert!(matches!(error, LogError::Corrupt { .. }), "{error:?}");
    assert_eq!(error.resume_offset(), Some(Offset::new(6)));
    assert_eq!(error.code(), ErrorCode::CorruptMessage);
    assert_eq!(AppendError::from(error).code(), ErrorCode::CorruptMessage);
}

#[test]
fn every_error_of_a_producer_has_one_number() {
    let marked = |coordinator_epoch: i32| {
        let mut bytes = marker(2, TxnOutcome::Commit);
        let at = bytes.len() - 5;
        bytes[at..at + 4].copy_from_slice(&coordinator_epoch.to_be_bytes());
        patched(bytes, 0, &[])
    };
    let of_epoch_1 = patched(sequenced(1, 0, &[NOW.get()]), 51, &1_i16.to_be_bytes());
    let (_disk, log) = Disk::with_log();
    append(&log, &of_epoch_1);
    append(&log, &transactional(3, 0));
    append_marker(&log, &marked(7)).unwrap();
    let refused = [
        (try_append(&log, &sequenced(1, 0, &[NOW.get()])), 47),
        (try_append(&log, &patched(of_epoch_1, 53, &5_i32.to_be_bytes())), 45),
        (try_append(&log, &sequenced(3, 1, &[NOW.get()])), 48),
        (append_marker(&log, &marked(6)), 52),
        // A marker appended by a Raft leader has no transaction version.
        (log.append_as_raft_leader(&of_epoch(at_offset(marked(8), 3), 0), LeaderEpoch::new(0)), -1),
    ];
    for (refused, number) in refused {
        match refused {
            Err(error @ AppendError::Producer { source, .. }) => {
                assert_eq!((source.code(), error.code().code()), (number, number), "{error:?}");
            }
            other => panic!("{number}: {other:?}"),
        }
    }
}
