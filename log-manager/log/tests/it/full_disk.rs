//! A full file system rejects appends and loses no acknowledged record.
//!
//! Writing to an unbacked memory map raises `SIGBUS`, so the test runs in a child process, on a
//! small file system in its own mount namespace.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;

use alluvium_log::{AppendError, Log, LogError};
use alluvium_record_format::Offset;
use alluvium_segment::SegmentError;
use alluvium_validation::ErrorCode;

use crate::batches::{NOW, batch};
use crate::disk::{Disk, append, read, try_append};

/// Covers `ENOSPC` in log writes, index writes and rolls.
#[test]
fn a_full_file_system_refuses_appends_until_there_is_room_and_loses_nothing() {
    let test =
        "full_disk::a_full_file_system_refuses_appends_until_there_is_room_and_loses_nothing";
    if testkit::child::delegate_on("tmpfs", "size=1m", test) {
        return;
    }
    let disk = Disk::with(|config| {
        config.segment_index_bytes(1 << 20).internal_segment_bytes(Some(200_000))
    });
    let log = disk.open_clean();
    let filler = disk.dir().with_file_name("filler");
    let mut end = 0;
    // Vary the free space so that each kind of file is the first to fail at least once.
    for free_pages in [0, 1, 2, 3, 5, 9, 30, 60] {
        fill(&filler, free_pages * 4096);
        end = fill_log(&log, end);
        let sizes: u64 = log.segments().iter().map(|(_, bytes)| u64::from(*bytes)).sum();
        assert_eq!(bytes_of_logs(&disk.dir()), sizes, "what was written in part was not cut");
        assert!(try_append(&log, &large()).is_err(), "there is no room yet");
        fs::remove_file(&filler).unwrap();
        let appended = append(&log, &small());
        assert_eq!(appended.first_offset, Some(Offset::new(end)), "{free_pages} pages free");
        end += 1;
        all_there(&log, end);
    }
    assert!(log.segment_count() > 1, "no segment was ever full");
    drop(log);
    all_there(&disk.open_unclean(), end);
}

/// Appends until the disk is full and returns the log end offset.
fn fill_log(log: &Log, mut end: i64) -> i64 {
    loop {
        match try_append(log, &small()) {
            Ok(appended) => assert_eq!(appended.last_offset, Some(Offset::new(end))),
            Err(error) => {
                assert_eq!(error.code(), ErrorCode::KafkaStorageError);
                assert!(is_full(&error), "{error:?}");
                assert_eq!(log.log_end_offset(), Offset::new(end));
                return end;
            }
        }
        end += 1;
    }
}

/// Returns `true` if the error reports a full disk and the directory is still online.
fn is_full(error: &AppendError) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    let mut is_full = false;
    while let Some(error) = cause {
        is_full |= error
            .downcast_ref::<std::io::Error>()
            .is_some_and(|io| io.kind() == ErrorKind::StorageFull);
        is_full |= matches!(
            error.downcast_ref::<SegmentError>(),
            Some(SegmentError::Index {
                source: alluvium_sparse_index::IndexError::DiskFull { .. },
                ..
            })
        );
        cause = error.source();
    }
    is_full && !matches!(error, AppendError::Log { source: LogError::Offline { .. }, .. })
}

/// Asserts that the log contains exactly the offsets `0..end`.
fn all_there(log: &Log, end: i64) {
    let mut next = 0;
    while next < end {
        let batches = read(log, next).unwrap();
        assert!(!batches.is_empty(), "nothing at {next} of {end}");
        for (first, last) in batches {
            assert_eq!(first, next);
            next = last + 1;
        }
    }
    assert_eq!((next, log.log_end_offset()), (end, Offset::new(end)));
}

fn small() -> Vec<u8> {
    batch(&[(Some(b"key"), NOW.get())])
}

/// Returns a batch larger than any space left after a small append has failed.
fn large() -> Vec<u8> {
    batch(&[(Some(&vec![7; 100_000]), NOW.get())])
}

/// Returns the total size of the `.log` files.
fn bytes_of_logs(dir: &Path) -> u64 {
    let logs = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.path().extension().is_some_and(|extension| extension == "log"));
    logs.map(|entry| entry.metadata().unwrap().len()).sum()
}

/// Fills the file system, leaving `free` bytes.
fn fill(path: &Path, free: u64) {
    let mut file = fs::File::create(path).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
    let filled = file.metadata().unwrap().len();
    file.set_len(filled.saturating_sub(free)).unwrap();
}
