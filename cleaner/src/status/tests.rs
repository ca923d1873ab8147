//! Unit tests for the per-offset bitmaps.

use alluvium_record_format::SimpleRecord;
use alluvium_record_format::{BatchBuilder, BatchHeader, BatchSettings, Offset, Position};

use super::{BatchSummary, StatusBitmaps};

/// Returns the header of a batch that spans `base..=last` and has records at `offsets`.
fn header(base: i64, last: i64, offsets: &[i64]) -> BatchHeader {
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(base)));
    for offset in offsets {
        builder.append_with_offset(Offset::new(*offset), &SimpleRecord::new()).unwrap();
    }
    builder.set_last_offset(Offset::new(last)).unwrap();
    *BatchHeader::parse(builder.finish().unwrap(), Position::new(0)).unwrap()
}

/// Adds a batch in which every record is the latest for its key.
fn note(status: &mut StatusBitmaps, header: &BatchHeader, offsets: &[i64]) {
    status.begin_batch(header);
    for offset in offsets {
        status.note(Offset::new(*offset), true, false);
    }
}

const fn values(count: u64) -> BatchSummary {
    BatchSummary { count, has_tombstone: false }
}

fn stays(status: &StatusBitmaps, header: &BatchHeader, retain_tombstones: bool) -> Vec<bool> {
    let mut found = Vec::new();
    status.each(header, retain_tombstones, |stays| found.push(stays));
    found
}

#[test]
fn batches_are_masked_at_any_word_alignment() {
    for first in [100, 101, 163, 164, 165] {
        let mut status = StatusBitmaps::new(1 << 10);
        status.clear(Offset::new(100));
        let offsets: Vec<i64> = (first..first + 130).step_by(3).collect();
        let after = first + 130;
        let (one, other) = (header(first, after - 1, &offsets), header(after, after, &[after]));
        note(&mut status, &one, &offsets);
        note(&mut status, &other, &[after]);
        status.replaced([Offset::new(first + 3)]);
        assert_eq!(status.of(&one, true), Some(values(offsets.len() as u64 - 1)));
        assert_eq!(status.of(&other, true), Some(values(1)));
        let mut expected = vec![true; offsets.len()];
        expected[1] = false;
        assert_eq!(stays(&status, &one, true), expected);
    }
}

#[test]
fn tombstones_count_while_they_stay() {
    let mut status = StatusBitmaps::new(1 << 10);
    let batch = header(0, 3, &[0, 1, 3]);
    status.begin_batch(&batch);
    status.note(Offset::new(0), true, true);
    status.note(Offset::new(1), true, false);
    status.note(Offset::new(3), false, false);
    assert_eq!(status.of(&batch, true), Some(BatchSummary { count: 2, has_tombstone: true }));
    assert_eq!(status.of(&batch, false), Some(values(1)));
    assert_eq!(stays(&status, &batch, false), [false, true, false]);
}

#[test]
fn a_partly_scanned_batch_is_unknown() {
    let mut status = StatusBitmaps::new(1 << 10);
    let batch = header(0, 9, &[0, 5, 9]);
    note(&mut status, &batch, &[0, 5]);
    assert_eq!(status.of(&batch, true), None);
    assert_eq!(status.of(&header(10, 10, &[10]), true), None);
}

#[test]
fn nothing_is_known_below_the_base_or_out_of_reach_of_the_memory() {
    let mut status = StatusBitmaps::new(2 * 24);
    status.clear(Offset::new(10));
    let below = header(8, 9, &[8, 9]);
    status.begin_batch(&below);
    let [first, last, beyond] = [[10, 12], [136, 137], [138, 139]].map(|offsets| {
        let batch = header(offsets[0], offsets[1], &offsets);
        note(&mut status, &batch, &offsets);
        batch
    });
    status.replaced([Offset::new(9)]);
    status.replaced([Offset::new(138)]);
    assert_eq!(status.of(&below, true), None);
    assert_eq!(status.of(&first, true), Some(values(2)));
    assert_eq!(status.of(&last, true), Some(values(2)));
    assert_eq!(status.of(&beyond, true), None);
}

#[test]
fn offsets_that_do_not_rise_or_leave_their_batch_make_all_unknown() {
    let valid = header(0, 9, &[0, 9]);
    for (base, last, offsets) in [
        (10, 19, [12, 12]),
        (10, 19, [13, 12]),
        (10, 19, [12, 20]),
        (10, 19, [9, 12]),
        (9, 19, [10, 12]),
    ] {
        let mut status = StatusBitmaps::new(1 << 10);
        note(&mut status, &valid, &[0, 9]);
        assert_eq!(status.of(&valid, true), Some(values(2)));
        note(&mut status, &header(base, last, &[base, last]), &offsets);
        assert_eq!(status.of(&valid, true), None, "{base}..={last}: {offsets:?}");
        status.clear(Offset::new(0));
        note(&mut status, &valid, &[0, 9]);
        assert_eq!(status.of(&valid, true), Some(values(2)));
    }
}
