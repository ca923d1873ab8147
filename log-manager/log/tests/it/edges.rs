//! Extreme offsets and unusual files. Opening takes bounded time and memory and loses no
//! acknowledged record.

use std::fs::File;
use std::process::Command;

use alluvium_log::{AppendError, LeaderRequest, Log};
use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_validation::ErrorCode;
use testkit::at_offset;
use testkit::one_record;

use crate::batches::l3;
use crate::disk::{Disk, append, read};

const LOG: &str = "00000000000000000000.log";

const STATE_FILES: [&str; 3] =
    ["leader-epoch-checkpoint", "00000000000000000003.snapshot", "00000000000000000000.txnindex"];

/// Tries to append a batch at offset `i64::MAX`, then at `i64::MAX - 1`.
fn near_the_end(log: &Log) -> [Result<Option<Offset>, ErrorCode>; 2] {
    [i64::MAX, i64::MAX - 1].map(|offset| {
        let given = at_offset(one_record(), offset);
        let appended = log.append_as_follower(&given, LeaderEpoch::new(0));
        appended.map(|appended| appended.last_offset).map_err(|error| error.code())
    })
}

#[test]
fn an_append_that_no_offset_can_follow_is_refused_and_nothing_is_lost() {
    let (disk, log) = Disk::with_log();
    append(&log, &l3()[0]);
    let [last, before] = near_the_end(&log);
    assert_eq!(last, Err(ErrorCode::UnknownServerError));
    assert_eq!(before, Ok(Some(Offset::new(i64::MAX - 1))));

    let mut sent = one_record();
    let refused = log.append_as_leader(&mut sent, LeaderRequest::new(LeaderEpoch::new(0)));
    assert!(matches!(refused, Err(AppendError::OffsetsExhausted { .. })), "{refused:?}");
    assert_eq!(read(&log, 0).unwrap(), [(0, 2)]);
    drop(log);
    let log = disk.open_unclean();
    assert_eq!(log.log_end_offset(), Offset::MAX);
    assert_eq!(read(&log, 0).unwrap(), [(0, 2)]);
}

/// If the log end offset wrapped, the log would appear to end before its start and be deleted.
#[test]
fn a_batch_with_the_last_of_all_offsets_costs_no_other_one() {
    let disk = Disk::new();
    let end = at_offset(one_record(), i64::MAX);
    disk.put(&[(LOG, &l3()[0]), ("09223372036854775807.log", &end)]);
    let log = disk.open_unclean();
    assert_eq!(read(&log, 0).unwrap(), [(0, 2)]);
    assert_eq!(log.log_end_offset(), Offset::MAX);
}

/// A plain open of a FIFO blocks until it has a writer.
#[test]
fn a_pipe_in_the_place_of_a_file_does_not_keep_a_log_from_opening() {
    for name in STATE_FILES {
        let disk = Disk::new();
        disk.put(&[(LOG, &l3()[0])]);
        let status = Command::new("mkfifo").arg(disk.dir().join(name)).status().unwrap();
        assert!(status.success());
        match disk.options().open(disk.dir()) {
            Ok(log) => assert_eq!(read(&log, 0).unwrap(), [(0, 2)], "{name}"),
            Err(error) => assert_eq!(error.code(), ErrorCode::KafkaStorageError, "{name}"),
        }
    }
}

/// These sparse 1 TiB files must not be read into memory.
#[test]
fn huge_state_files_are_treated_as_corrupt() {
    for name in STATE_FILES {
        let disk = Disk::new();
        disk.put(&[(LOG, &l3()[0]), (name, &[])]);
        File::options().write(true).open(disk.dir().join(name)).unwrap().set_len(1 << 40).unwrap();
        let log = disk.open_unclean();
        assert_eq!(read(&log, 0).unwrap(), [(0, 2)], "{name}");
        assert_eq!(append(&log, &one_record()).first_offset, Some(Offset::new(3)), "{name}");
    }
}
