//! An only copy keeps its evidence and its config, and reports no loss that it has not had.

use std::fs;
use std::io::ErrorKind;

use alluvium_log::{Copies, Log, LogError, ReadError, ReadOptions, RecordReader};
use alluvium_record_format::LeaderEpoch;
use alluvium_segment::{IoCall, files};

use crate::disk::Disk;
use crate::own_records::{RECORD, open, open_with_segments};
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
        drop(log);
        let unopened = RecordReader::open(disk.dir(), ReadOptions::new()).unwrap();
        assert_eq!(offsets(unopened).unwrap(), [2, 3, 7, 9, 12]);
        let first =
            if scans_all { disk.options().recovery_point(0.into()) } else { disk.options() };
        for options in [first, disk.options()] {
            let log = options.open(disk.dir()).unwrap();
            assert_eq!(offsets(log.reader(ReadOptions::new())).unwrap(), [2, 3, 7, 9, 12]);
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
    let error = offsets(open(&disk).reader(ReadOptions::new())).unwrap_err();
    assert!(
        matches!(&error, ReadError::Missing(it) if it.offsets == (1.into()..2.into())),
        "{error}"
    );
}

#[test]
fn a_closed_log_reuses_no_offset_unless_a_broker_may_have_truncated_it() {
    for has_broker in [false, true] {
        let disk = Disk::new();
        let log = open_with_segments(&disk, 1);
        (0..2).for_each(|_| _ = log.append_records(&[RECORD]).unwrap());
        let batch_bytes = log.size_bytes() / 4;
        log.close().unwrap();
        drop(log);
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
    assert!(!has_file(disk.options().keep_corruption(true).open(disk.dir()).unwrap()));
    // An earlier release has declared the log, and has kept no start file.
    Copies::Sole.record(&alluvium_segment::Io::new(), &disk.dir()).unwrap();
    assert!(has_file(disk.open_unclean()));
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
