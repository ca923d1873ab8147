//! Remote reads hide aborted records, whatever happened to a transaction index.

use std::fs;
use std::path::{Path, PathBuf};

use alluvium_log_manager::{Isolation, Offset, ReadOptions};
use alluvium_record_format::TxnOutcome;
use alluvium_tiered::ObjectKind;
use testkit::flip;

use crate::fixture::Fixture;

/// Writes three sealed segments. Producer 1 aborts within 0..8. Producer 2 starts there and aborts
/// at 8, and producer 3 commits within 8..12.
fn with_aborts() -> Fixture {
    let it = Fixture::new();
    it.append(1, 10);
    it.begin(1);
    it.end(1, TxnOutcome::Abort);
    it.begin(2);
    it.end(9, TxnOutcome::Abort);
    it.log.roll().unwrap();
    it.end(2, TxnOutcome::Abort);
    it.begin(3);
    it.end(3, TxnOutcome::Commit);
    it.log.roll().unwrap();
    it.append(1, 10);
    it.log.roll().unwrap();
    it
}

const COMMITTED: [i64; 6] = [0, 1, 9, 10, 12, 13];

fn file(it: &Fixture, base: i64, extension: &str) -> PathBuf {
    it.local.path().join(format!("my-topic-0/{base:020}.{extension}"))
}

/// Changes files while the log is cleanly closed, so that recovery does not rebuild them.
fn while_closed(it: Fixture, change: impl FnOnce(&Fixture)) -> Fixture {
    it.log.close().unwrap();
    change(&it);
    it.reopen()
}

#[test]
fn an_upload_has_the_index_that_the_markers_imply() {
    let faults: [fn(&Path); 5] = [
        |_| {},
        |path| fs::remove_file(path).unwrap(),
        |path| fs::write(path, "").unwrap(),
        // The producer ID, and the first offset.
        |path| flip(path, 9, 0x04),
        |path| flip(path, 17, 0x04),
    ];
    for fault in faults {
        let it = with_aborts();
        let written = [0, 8].map(|base| fs::read(file(&it, base, "txnindex")).unwrap());
        let it = while_closed(it, |it| {
            fault(&file(it, 0, "txnindex"));
            fault(&file(it, 8, "txnindex"));
        });
        it.run();
        assert_eq!(it.log.size_bytes(), 0);
        it.assert_committed(COMMITTED);
        let uploaded = [0, 1].map(|at| it.bucket.indexes(&it.segment(at)).unwrap().transaction);
        assert_eq!(uploaded.map(Option::unwrap), written);
    }
}

#[test]
fn a_local_marker_decides_a_remote_transaction() {
    let it = with_aborts();
    assert!(it.tiered.copy_next(&|| true).unwrap());
    assert_eq!(it.tiered.apply_local_retention().unwrap(), 1);
    while_closed(it, |it| fs::remove_file(file(it, 8, "txnindex")).unwrap())
        .assert_committed(COMMITTED);
}

#[test]
fn an_abort_with_an_unknown_start_is_not_uploaded() {
    let it = Fixture::new();
    it.seal(1);
    it.begin(1);
    it.end(1, TxnOutcome::Abort);
    it.log.roll().unwrap();
    let it = while_closed(it, |it| {
        fs::remove_file(file(it, 10, "txnindex")).unwrap();
        fs::remove_file(file(it, 10, "snapshot")).unwrap();
    });
    let error = it.tiered.run_leader(&|| true).unwrap_err().to_string();
    assert!(error.contains("lacks the abort at offset 12; run `alluvium reindex`"), "{error}");
    it.assert_committed(0..10);
}

#[test]
fn a_lost_remote_index_fails_only_the_transactions_that_it_may_decide() {
    let it = Fixture::new();
    it.begin(1);
    it.end(1, TxnOutcome::Commit);
    it.log.roll().unwrap();
    it.begin(2);
    it.log.roll().unwrap();
    it.end(2, TxnOutcome::Abort);
    it.log.roll().unwrap();
    it.seal(1);
    it.run();
    fs::remove_file(it.path(2, ObjectKind::Indexes)).unwrap();
    let it = it.reopen();
    let read = |offsets: std::ops::Range<i64>| {
        let offsets = Offset::new(offsets.start)..Offset::new(offsets.end);
        it.read(ReadOptions::new().isolation(Isolation::TxnCommitted).offsets(offsets))
    };
    assert_eq!(read(0..2).unwrap(), [0, 1]);
    assert!(read(3..5).unwrap_err().to_string().contains(".indexes is missing"));
}

#[test]
fn the_manifest_protects_the_indexes_where_the_catalog_has_no_checksum() {
    let it = with_aborts();
    it.run();
    let (path, mut segment) = (it.path(0, ObjectKind::Indexes), (*it.segment(0)).clone());
    segment.indexes_crc = None;
    // The producer ID of the last abort.
    flip(&path, fs::read(&path).unwrap().len() - 25, 0x04);
    let error = it.reopen().bucket.indexes(&segment).unwrap_err().to_string();
    assert!(error.contains("invalid checksum"), "{error}");
}

#[test]
fn an_upload_derives_the_offset_and_time_indexes() {
    let it = Fixture::new();
    it.seal(2);
    let written = ["index", "timeindex"].map(|kind| fs::read(file(&it, 0, kind)).unwrap());
    let it = while_closed(it, |it| {
        flip(&file(it, 0, "index"), 3, 0x40);
        flip(&file(it, 0, "timeindex"), 7, 0x10);
    });
    it.run();
    let uploaded = it.bucket.indexes(&it.segment(0)).unwrap();
    assert_eq!([uploaded.offset, uploaded.time], written);
}

#[test]
fn uploads_stop_at_a_lost_segment_until_it_is_accepted() {
    let it = Fixture::new();
    it.seal(3);
    let it = while_closed(it, |it| fs::remove_file(file(it, 10, "log")).unwrap());
    let error = it.tiered.copy_next(&|| true).unwrap_err().to_string();
    assert!(error.contains("offsets 10..20 of my-topic-0 are missing"), "{error}");
    assert_eq!(it.object_count(), 0);
    it.log.accept_missing(Offset::new(10)..Offset::new(20)).unwrap();
    it.run();
    it.assert_committed((0..10).chain(20..30));
}
