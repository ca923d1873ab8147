//! Index files that are deleted or replaced while their segment is open.

use std::fs;
use std::ops::Range;
use std::path::Path;

use alluvium_record_format::{Offset, ProducerId, Timestamp};
use alluvium_segment::{ActiveSegment, FileKind, SegmentConfig};
use alluvium_sparse_index::AbortedTxn;

use crate::support::{Fixture, base_at, batch, birth, recover};

const CONFIG: SegmentConfig = SegmentConfig::new().index_interval_bytes(1);
const INDEXES: [FileKind; 2] = [FileKind::OffsetIndex, FileKind::TimeIndex];

fn append(active: &mut ActiveSegment, offsets: Range<i64>) {
    for offset in offsets {
        active.append(&batch(offset, 1, 1000 + offset)).unwrap();
    }
}

fn delete(path: &Path) {
    fs::remove_file(path).unwrap();
}

fn replace(path: &Path) {
    delete(path);
    fs::write(path, b"not an index").unwrap();
}

/// Checks that `scenario` ends with the same index files whether or not it loses one.
fn check(scenario: impl Fn(ActiveSegment, &dyn Fn())) {
    let run = |kind, lose: fn(&Path)| {
        let fixture = Fixture::new();
        let mut active = fixture.create(0, CONFIG);
        append(&mut active, 0..10);
        let segment = active.segment().clone();
        scenario(active, &|| lose(&segment.path(kind)));
        assert_eq!(base_at(&segment, 3), Some(3));
        segment.flush().unwrap();
        INDEXES.map(|kind| fs::read(segment.path(kind)).unwrap())
    };
    for kind in INDEXES {
        let expected = run(kind, |_| ());
        assert_eq!(run(kind, delete), expected, "{kind:?} deleted");
        assert_eq!(run(kind, replace), expected, "{kind:?} replaced");
    }
}

#[test]
fn sealing_rebuilds_a_lost_index() {
    check(|active, lose| {
        lose();
        active.seal().unwrap();
    });
}

#[test]
fn appending_rebuilds_a_lost_index() {
    check(|mut active, lose| {
        lose();
        append(&mut active, 10..1100);
        assert!(INDEXES.iter().all(|kind| active.segment().path(*kind).exists()));
        active.seal().unwrap();
    });
}

#[test]
fn reopening_and_truncating_rebuilds_a_lost_index() {
    check(|active, lose| {
        let segment = active.seal().unwrap();
        lose();
        let mut active = ActiveSegment::reopen(segment, CONFIG, birth()).unwrap();
        active.truncate_to(Offset::new(6), Timestamp::new(0)).unwrap();
        active.seal().unwrap();
    });
}

#[test]
fn recovery_rebuilds_a_lost_index_that_is_still_mapped() {
    check(|active, lose| {
        let segment = active.segment().clone();
        drop(active);
        lose();
        recover(&segment);
    });
}

#[test]
fn an_index_deleted_before_the_writer_maps_it_is_rebuilt() {
    let fixture = Fixture::new();
    let mut active = fixture.create(0, CONFIG);
    append(&mut active, 0..10);
    let path = active.seal().unwrap().path(FileKind::OffsetIndex);
    let expected = fs::read(&path).unwrap();
    let active = fixture.reopen(0);
    delete(&path);
    active.seal().unwrap();
    assert_eq!(fs::read(&path).unwrap(), expected);
}

#[test]
fn the_next_abort_restores_a_deleted_transaction_index() {
    let fixture = Fixture::new();
    let segment = fixture.create(0, CONFIG).seal().unwrap();
    let aborted = [1, 2].map(Offset::new).map(|at| AbortedTxn::new(ProducerId::new(7), at, at, at));
    segment.append_aborted(aborted[0]).unwrap();
    delete(&segment.path(FileKind::TransactionIndex));
    segment.append_aborted(aborted[1]).unwrap();
    drop(segment);
    assert_eq!(fixture.open(0).aborted().unwrap(), aborted);
}

#[test]
fn a_lost_directory_is_still_an_error() {
    let fixture = Fixture::new();
    let mut active = fixture.create(0, CONFIG);
    append(&mut active, 0..10);
    fs::remove_dir_all(fixture.dir.path()).unwrap();
    assert!(active.seal().is_err());
}
