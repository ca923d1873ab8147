//! Recovery of corrupt and missing indexes.

use alluvium_record_format::{Offset, TxnOutcome};
use alluvium_recovery::Copies;
use alluvium_recovery::LoadConfig;
use alluvium_segment::SegmentConfig;
use testkit::at_offset;
use testkit::hex;
use testkit::one_record;
use testkit::three_batches;

use crate::batches::{TestBatch, marker};
use crate::directory::Disk;
use crate::logs::{L3_INDEX, L3_TIME_INDEX, append_and_read, clean, l3, unclean};

#[test]
fn padded_truncated_and_misaligned_indexes_are_rebuilt() {
    let indexes = [vec![0; 1024], vec![0; 8], vec![0, 0, 0, 5], [&L3_INDEX[..8], &[0; 4]].concat()];
    for index in indexes {
        for config in [clean(9), unclean()] {
            let disk = Disk::with_segment(&three_batches());
            disk.write("00000000000000000000.index", &index);
            let log = disk.load(&config);
            assert_eq!(log.log_end_offset.get(), 9);
            assert_eq!(disk.files()["00000000000000000000.index"], L3_INDEX);
            assert_eq!(disk.files()["00000000000000000000.timeindex"], L3_TIME_INDEX);
            assert_eq!(append_and_read(&disk, &config), [(0, 2), (3, 5), (6, 8), (9, 9)]);
        }
    }
}

/// Kafka assigns offset 0 again.
#[test]
fn an_index_entry_with_a_wrong_position_is_only_a_hint() {
    for entry in ["000000057fffffff", "0000000500000010", "0000000800000162", "0000000200000076"] {
        let disk = Disk::with_segment(&three_batches());
        disk.write("00000000000000000000.index", &hex(entry));
        let log = disk.load(&clean(9));
        assert_eq!(log.log_end_offset.get(), 9, "{entry}");
        assert_eq!(append_and_read(&disk, &clean(9)), [(0, 2), (3, 5), (6, 8), (9, 9)]);
        assert_eq!(disk.files()["00000000000000000000.index"][..16], L3_INDEX);
    }
}

/// Older brokers stored the last offset of an append with the position of its first batch.
#[test]
fn an_index_of_an_older_broker_does_not_cause_a_log_scan() {
    let disk = Disk::with_segment(&three_batches());
    disk.write("00000000000000000000.index", &hex("0000000800000076"));
    let log = disk.load(&clean(9));
    assert_eq!((log.log_end_offset.get(), log.report.scanned_bytes()), (9, 0));
}

/// Kafka leaves the spare bytes, and refuses to open the log for the unknown version.
#[test]
fn a_transaction_index_that_cannot_be_read_is_rebuilt() {
    let log = [
        TestBatch::new(0, 2).producer(9, 0, 0).transactional().bytes(),
        marker(2, (9, 0), TxnOutcome::Abort, 0),
    ]
    .concat();
    let valid = hex("00000000000000000009000000000000000000000000000000020000000000000003");
    for corrupt in [vec![0; 40], [vec![0, 1], vec![0; 32]].concat(), valid[..33].to_vec()] {
        for config in [clean(3), unclean()] {
            let disk = Disk::with_segment(&log);
            disk.write("00000000000000000000.txnindex", &corrupt);
            disk.load(&config);
            assert_eq!(disk.files()["00000000000000000000.txnindex"], valid);
        }
    }
}

/// A valid index is shorter: it has 34 bytes for each 78-byte marker.
#[test]
fn a_transaction_index_longer_than_its_log_is_rebuilt_and_not_read() {
    let log = TestBatch::new(0, 1).bytes();
    let entry = |offset: u8| {
        let mut entry = hex("00000000000000000009000000000000000000000000000000000000000000000000");
        for last_byte in [17, 25, 33] {
            entry[last_byte] = offset;
        }
        entry
    };
    let entries: Vec<u8> = (0..6).flat_map(entry).collect();
    for config in [clean(1), unclean()] {
        let disk = Disk::with_segment(&log);
        disk.write("00000000000000000000.txnindex", &entries);
        let loaded = disk.load(&config);
        assert_eq!(loaded.log_end_offset.get(), 1);
        assert_eq!(disk.files()["00000000000000000000.txnindex"], b"");
    }
}

/// A flushed segment has a corrupt length field and one index to rebuild. The other indexes still
/// reach the batches after the corruption.
#[test]
fn a_sealed_segment_with_corruption_keeps_the_indexes_that_it_has() {
    let names = ["index", "timeindex", "txnindex"].map(|kind| format!("{:020}.{kind}", 0));
    let mut log = TestBatch::new(0, 1).producer(7, 0, 0).transactional().bytes();
    let corrupt = log.len();
    log.extend(TestBatch::new(1, 1).bytes());
    log.extend(marker(2, (7, 0), TxnOutcome::Abort, 0));
    log.extend((3..6).flat_map(|base| TestBatch::new(base, 1).bytes()));
    let next = TestBatch::new(6, 1).bytes();
    let valid = Disk::new();
    valid.segment_with_indexes(0, &log);
    valid.load(&unclean());
    let indexes = valid.files();
    assert_ne!(indexes[&names[2]].len(), 0);
    log[corrupt + 8..][..4].copy_from_slice(&[0; 4]);
    for lost in [0, 2] {
        let disk = Disk::with_segment(&log);
        disk.segment_with_indexes(6, &next);
        for name in &names {
            disk.write(name, &indexes[name]);
        }
        match lost {
            2 => disk.write(&names[2], b"no index"),
            _ => std::fs::remove_file(disk.path().join(&names[0])).unwrap(),
        }
        let loaded = disk.load(&clean(7));
        assert_eq!(loaded.log_end_offset.get(), 7);
        let files = disk.files();
        for (at, name) in names.iter().enumerate().filter(|(at, _)| *at != lost) {
            assert_eq!(files[name], indexes[name], "{at}, {lost} lost");
        }
        assert_ne!(files[&names[lost]], indexes[&names[lost]], "as far as it can be walked");
    }
}

/// The transactions open at the base offset are replayed without changing any snapshot.
#[test]
fn a_segment_recovered_after_a_clean_shutdown_knows_the_transactions_before_it() {
    let disk = Disk::with_segment(&TestBatch::new(0, 1).producer(9, 0, 0).transactional().bytes());
    disk.segment_with_indexes(1, &marker(1, (9, 0), TxnOutcome::Abort, 0));
    disk.segment_with_indexes(2, &TestBatch::new(2, 1).bytes());
    disk.load(&unclean());
    let aborted = disk.files()["00000000000000000001.txnindex"].clone();
    assert_eq!(aborted.len(), 34);
    std::fs::remove_file(disk.path().join("00000000000000000001.index")).unwrap();
    disk.write("00000000000000000001.txnindex", b"");
    disk.load(&clean(3));
    assert_eq!(disk.files()["00000000000000000001.txnindex"], aborted);
}

/// Producer state carries over between consecutive segments, unless a snapshot is between them.
#[test]
fn segments_recovered_after_a_clean_shutdown_in_a_row_know_the_transactions_before_them() {
    let open = |at: i64, id, sequence| {
        TestBatch::new(at, 1).producer(id, 0, sequence).transactional().bytes()
    };
    let abort = |at, id, epoch| marker(at, (id, 0), TxnOutcome::Abort, epoch);
    let segments = [
        (0, [open(0, 8, 0), open(1, 9, 0)].concat()),
        (2, [abort(2, 9, 0), open(3, 9, 1), open(4, 7, 0)].concat()),
        // Compacted: nothing is at 5 and 6.
        (7, [abort(7, 8, 1), open(8, 9, 2)].concat()),
        (9, [abort(9, 9, 2), abort(10, 7, 2)].concat()),
        (11, TestBatch::new(11, 1).bytes()),
    ];
    for kept in [None, Some(2), Some(7), Some(9)] {
        for whole in [None, Some(2), Some(7)] {
            let disk = Disk::new();
            for (base, bytes) in &segments {
                disk.segment_with_indexes(*base, bytes);
            }
            disk.load(&unclean());
            let is_kept = |name: &String| {
                let of = |base: i64, kind| *name == format!("{base:020}.{kind}");
                kept.is_some_and(|base| of(base, "snapshot"))
                    || whole.is_some_and(|base| of(base, "index"))
                    || !(name.ends_with(".snapshot") || name.ends_with("index"))
                    || name.ends_with(".txnindex") && whole.is_some_and(|base| of(base, "txnindex"))
            };
            let made = disk.files();
            for name in made.keys().filter(|name| !is_kept(name)) {
                std::fs::remove_file(disk.path().join(name)).unwrap();
            }
            disk.load(&clean(12));
            let again = disk.files();
            let aborted = made.iter().filter(|(name, _)| name.ends_with(".txnindex"));
            let mut entries = 0;
            for (name, bytes) in aborted {
                entries += bytes.len() / 34;
                assert_eq!(again.get(name), Some(bytes), "{name}: {kept:?} {whole:?}");
            }
            assert_eq!(entries, 4, "{kept:?} {whole:?}");
        }
    }
}

/// Recovery finds the same entry as an append.
#[test]
fn the_time_index_names_the_first_batch_that_reached_the_maximum() {
    let timed = |offset, times: [i64; 3]| {
        let settings = alluvium_record_format::BatchSettings::new(Offset::new(offset));
        let mut builder = alluvium_record_format::BatchBuilder::new(settings);
        for time in times {
            let record = alluvium_record_format::SimpleRecord::new()
                .timestamp(alluvium_record_format::Timestamp::new(time));
            builder.append(&record).unwrap();
        }
        builder.finish().unwrap().to_vec()
    };
    let disk = Disk::without_indexes(&[timed(0, [1, 9, 3]), timed(3, [9, 2, 2])].concat());
    disk.load(&unclean());
    let expected = hex("000000000000000900000002");
    assert_eq!(disk.files()["00000000000000000000.timeindex"], expected);
}

/// Recovery produces the same index entries as appends do.
#[test]
fn index_entries_are_more_than_the_interval_apart() {
    let disk = Disk::new();
    let log: Vec<u8> = (0..6).flat_map(|offset| at_offset(one_record(), offset)).collect();
    disk.segment(0, &log);
    let segment = SegmentConfig::new().index_interval_bytes(100).max_index_bytes(1024);
    disk.load(&unclean().segment(segment));
    let expected = hex("000000020000008c0000000400000118");
    assert_eq!(disk.files()["00000000000000000000.index"], expected);
}

/// Returns a log whose first segment was sealed at the recovery point, and its unclean load.
fn rolled_at_the_recovery_point() -> (Disk, LoadConfig) {
    let disk = Disk::with_segment(&three_batches());
    disk.segment_with_indexes(9, &at_offset(l3(2), 9));
    disk.write("leader-epoch-checkpoint", b"0\n2\n0 0\n1 6\n");
    disk.load(&unclean());
    (disk, unclean().recovery_point(Offset::new(9)))
}

/// Kafka trusts these files, and then misses the segment's newest records in a lookup by time.
#[test]
fn a_roll_of_a_flushed_segment_that_a_power_failure_undid_is_completed() {
    let padded = |bytes: &[u8]| [bytes, &[0; 120]].concat();
    let earlier_entries = &L3_TIME_INDEX[..L3_TIME_INDEX.len() - 12];
    let undone = [
        ("timeindex", earlier_entries.to_vec()),
        ("timeindex", padded(earlier_entries)),
        ("timeindex", padded(&L3_TIME_INDEX)),
        ("index", padded(&L3_INDEX)),
        ("log", padded(&three_batches())),
    ];
    for (kind, bytes) in undone {
        for copies in [Copies::Replicated, Copies::Sole] {
            let (disk, config) = rolled_at_the_recovery_point();
            let sealed = disk.files();
            disk.write(&format!("{:020}.{kind}", 0), &bytes);
            let log = disk.load(&config.copies(copies));
            assert_eq!((log.log_end_offset.get(), log.report.warnings), (12, vec![]), "{kind}");
            for name in ["log", "index", "timeindex"].map(|kind| format!("{:020}.{kind}", 0)) {
                assert_eq!(disk.files()[&name], sealed[&name], "{name} after a bad {kind}");
            }
        }
    }
}

#[test]
fn a_complete_roll_at_the_recovery_point_causes_no_scan() {
    let (disk, config) = rolled_at_the_recovery_point();
    let scanned = disk.load(&config).report.recovered;
    assert_eq!(scanned.iter().map(|it| it.base_offset.get()).collect::<Vec<_>>(), [9]);
}
