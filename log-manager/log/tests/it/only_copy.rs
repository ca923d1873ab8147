//! An only copy keeps its evidence and its config, and reports no loss that it has not had.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use alluvium_log::hosting::LogState;
use alluvium_log::{Copies, Isolation, Log, LogError, ReadError, ReadOptions, RecordReader};
use alluvium_record_format::{LeaderEpoch, TxnOutcome};
use alluvium_segment::{IoCall, files};

use crate::batches::{marker, transactional};
use crate::disk::{Disk, append, append_marker};
use crate::own_records::{RECORD, close_with_two_segments, open, open_with_segments};
use crate::ranges::{log_file, shorten};

pub(crate) fn offsets(reader: RecordReader) -> Result<Vec<i64>, ReadError> {
    reader.into_iter().map(|it| Ok(it?.offset.get())).collect()
}

/// Returns single-record batches with these offsets, as a follower of a compacted log gets them.
fn sparse(offsets: &[i64]) -> Vec<u8> {
    let (disk, mut batch) = (Disk::new(), Vec::new());
    let log = open(&disk);
    log.append_records(&[RECORD]).unwrap();
    log.read_range(..).unwrap()[0].read_to(&mut batch).unwrap();
    offsets.iter().flat_map(|it| [&it.to_be_bytes(), &batch[8..]].concat()).collect()
}

#[test]
fn the_gaps_of_an_unsynced_follower_append_are_no_loss() {
    for scans_all in [false, true] {
        let disk = Disk::new();
        let log = open(&disk);
        for batches in [&[2, 3, 7][..], &[9, 12]] {
            log.append_as_follower(&sparse(batches), LeaderEpoch::new(0)).unwrap();
        }
        log.hosting().abandon();
        drop(log);
        let unopened =
            RecordReader::open(disk.dir(), ReadOptions::new().isolation(Isolation::LogEnd))
                .unwrap();
        assert_eq!(offsets(unopened).unwrap(), [2, 3, 7, 9, 12]);
        let first = if scans_all {
            disk.options().state(LogState::default()).full_scan(true)
        } else {
            disk.options()
        };
        for options in [first, disk.options()] {
            let log = options.open(disk.dir()).unwrap();
            assert_eq!(
                offsets(log.reader(ReadOptions::new().isolation(Isolation::LogEnd))).unwrap(),
                [2, 3, 7, 9, 12]
            );
            assert_eq!(log.missing_offsets().unwrap(), []);
            log.close().unwrap();
        }
    }
}

#[test]
fn a_synced_batch_that_is_missing_inside_a_segment_is_a_loss() {
    let disk = Disk::new();
    let log = open(&disk);
    log.append_as_follower(&sparse(&[0, 1, 2]), LeaderEpoch::new(0)).unwrap();
    log.commit_all().unwrap();
    drop(log);
    fs::write(log_file(&disk, 0), sparse(&[0, 2])).unwrap();
    let error =
        offsets(open(&disk).reader(ReadOptions::new().isolation(Isolation::LogEnd))).unwrap_err();
    assert!(
        matches!(&error, ReadError::Missing(it) if it.offsets == (1.into()..2.into())),
        "{error}"
    );
}

#[test]
fn a_closed_log_reuses_no_offset_unless_a_broker_may_have_truncated_it() {
    for has_broker in [false, true] {
        let disk = Disk::new();
        let batch_bytes = close_with_two_segments(&disk);
        shorten(&log_file(&disk, 2), batch_bytes);
        fs::remove_file(log_file(&disk, 4).with_extension("snapshot")).unwrap();
        if has_broker {
            disk.put(&[(
                files::PARTITION_METADATA,
                b"version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAg",
            )]);
        }
        let log = open(&disk);
        let lost: Vec<_> =
            log.missing_offsets().unwrap().into_iter().map(|it| it.offsets).collect();
        assert_eq!(lost, Vec::from_iter((!has_broker).then(|| 3.into()..4.into())));
        assert_eq!(log.log_end_offset().get(), if has_broker { 3 } else { 4 });
    }
}

#[test]
fn only_a_log_without_replicas_gets_a_start_file() {
    let disk = Disk::new();
    let has_file = |log: Log| {
        log.close().unwrap();
        disk.dir().join(files::FIRST_SEGMENT).exists()
    };
    assert!(!has_file(disk.open_unclean()));
    assert!(!has_file(disk.options().assuming(Copies::Sole).open(disk.dir()).unwrap()));
    // An earlier release has declared the log, and has kept no start file.
    Copies::Sole.record(&alluvium_segment::Io::new(), &disk.dir()).unwrap();
    assert!(has_file(disk.undeclared().open(disk.dir()).unwrap()));
}

#[test]
fn a_config_that_a_full_disk_refused_is_stored_at_the_end_or_fails_the_close() {
    for (is_freed, closes) in [(true, true), (true, false), (false, true)] {
        let disk = Disk::new();
        let log = open_with_segments(&disk, 1);
        disk.faults.fail_all(ErrorKind::StorageFull, |call| {
            matches!(call, IoCall::Write { path, .. } if path.to_string_lossy().contains(files::STORED_CONFIG))
        });
        log.alter_config([("cleanup.policy", Some("compact"))]).unwrap_err();
        if is_freed {
            disk.faults.clear();
        }
        if closes {
            let closed = log.close();
            assert!(if is_freed {
                closed.is_ok()
            } else {
                matches!(closed, Err(LogError::File { .. }))
            });
        }
        drop(log);
        let stored = alluvium_node::StoredConfig::read(&alluvium_segment::Io::new(), &disk.dir());
        assert_eq!(stored.unwrap().unwrap().cleanup_policy().compacts(), is_freed);
        disk.faults.clear();
        assert_eq!(open(&disk).log_end_offset().get(), 2);
    }
}

/// After a crash, a host without that config would apply the default retention to the records.
#[test]
fn a_new_log_does_not_open_until_its_config_is_stored() {
    let disk = Disk::new();
    let open = || disk.options().open(disk.dir());
    let refuse_config = |kind| {
        disk.faults.fail_all(kind, |call| {
            let is_config = |name: &str| name.contains(files::STORED_CONFIG);
            matches!(call, IoCall::Write { path, .. } if is_config(&path.to_string_lossy()))
        });
    };
    for kind in [ErrorKind::StorageFull, ErrorKind::FileTooLarge] {
        refuse_config(kind);
        let refused = open().unwrap_err();
        assert!(matches!(refused, LogError::File { .. }), "{refused:?}");
    }
    disk.faults.clear();
    drop(open().unwrap());
    // A full disk stops no later open.
    refuse_config(ErrorKind::StorageFull);
    assert_eq!(open().unwrap().config().retention_ms(), None);
}

#[test]
fn a_copy_with_many_gaps_reports_only_a_lost_segment() {
    for (is_synced, is_lost) in [(false, false), (true, false), (true, true)] {
        let disk = Disk::with(|it| it.segment_index_bytes(1 << 10));
        let log = open(&disk);
        let copied: Vec<_> = (0..1000).map(|it| it * 3).collect();
        // The index fills up after 85 batches, so the appends roll at gaps.
        for batches in copied.chunks(5) {
            log.append_as_follower(&sparse(batches), LeaderEpoch::new(0)).unwrap();
        }
        if is_synced {
            log.commit_all().unwrap();
        }
        let second = log.segments()[1].0.get();
        log.hosting().abandon();
        drop(log);
        if is_lost {
            fs::remove_file(log_file(&disk, second)).unwrap();
        }
        let log = open(&disk);
        let unopened =
            RecordReader::open(disk.dir(), ReadOptions::new().isolation(Isolation::LogEnd))
                .unwrap();
        for read in
            [log.reader(ReadOptions::new().isolation(Isolation::LogEnd)), unopened].map(offsets)
        {
            assert_eq!(read.ok(), (!is_lost).then(|| copied.clone()), "{is_synced}, {is_lost}");
        }
        assert_eq!(log.missing_offsets().unwrap().len(), usize::from(is_lost));
    }
}

#[test]
fn a_log_start_offset_inside_a_batch_after_a_gap_is_no_corruption() {
    let disk = Disk::new();
    let log = open(&disk);
    log.append_records(&[RECORD; 3]).unwrap();
    log.delete_records(Some(1.into())).and_then(|_| log.truncate_to(1.into())).unwrap();
    log.append_records(&[RECORD]).unwrap();
    drop(log);
    assert_eq!(
        offsets(open(&disk).reader(ReadOptions::new().isolation(Isolation::LogEnd))).unwrap(),
        [1]
    );
}

fn lose_the_marker(lose: fn(&Path)) {
    let disk = Disk::new();
    let log = open(&disk);
    log.append_records(&[RECORD]).unwrap();
    append(&log, &transactional(1, 0));
    let lost = log.roll().map(|_| log.log_end_offset()).unwrap();
    append_marker(&log, &marker(1, TxnOutcome::Commit)).unwrap();
    log.close().unwrap();
    drop(log);
    lose(&log_file(&disk, lost.get()));
    let committed = || ReadOptions::new().isolation(Isolation::TxnCommitted);
    let unopened = offsets(RecordReader::open(disk.dir(), committed()).unwrap()).unwrap_err();
    let log = open(&disk);
    let tailed = log.tail(0.into()).find_map(Result::err).unwrap();
    for error in [unopened, tailed] {
        let ReadError::Missing(missing) = &error else { panic!("{error}") };
        assert_eq!(missing.lost_marker, Some(lost..log.log_end_offset()), "{error}");
    }
    log.accept_missing(lost..log.log_end_offset()).unwrap();
    assert_eq!(offsets(log.reader(committed())).unwrap(), [0]);
}

#[test]
fn a_committed_read_fails_at_a_transaction_whose_marker_was_in_a_lost_tail() {
    lose_the_marker(|path| fs::remove_file(path).unwrap());
    lose_the_marker(|path| shorten(path, 30));
}

#[test]
fn a_log_start_offset_inside_an_unsynced_gap_is_no_loss() {
    let disk = Disk::new();
    let log = open(&disk);
    log.append_as_follower(&sparse(&[0, 4]), LeaderEpoch::new(0)).unwrap();
    log.advance_high_watermark().and_then(|_| log.delete_records(Some(2.into()))).unwrap();
    log.hosting().abandon();
    drop(log);
    assert_eq!(
        offsets(open(&disk).reader(ReadOptions::new().isolation(Isolation::LogEnd))).unwrap(),
        [4]
    );
}

#[test]
fn an_interrupted_full_truncation_is_no_loss() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 2);
    log.commit_all().unwrap();
    disk.faults.fail_all(ErrorKind::Other, |call| {
        matches!(call, IoCall::Rename { to, .. } if to.to_string_lossy().contains("00000000000000000000."))
    });
    log.truncate_fully_and_start_at(9.into(), None).unwrap_err();
    drop(log);
    disk.faults.clear();
    let unopened =
        RecordReader::open(disk.dir(), ReadOptions::new().isolation(Isolation::LogEnd)).unwrap();
    assert_eq!(offsets(unopened).unwrap(), [0, 1]);
    let log = open(&disk);
    assert_eq!(
        offsets(log.reader(ReadOptions::new().isolation(Isolation::LogEnd))).unwrap(),
        [0, 1]
    );
    assert_eq!(log.missing_offsets().unwrap(), []);
}
