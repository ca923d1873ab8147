//! Offsets at the limits of `i64`.

use alluvium_record_format::Offset;
use alluvium_segment::{ActiveSegment, SegmentError};
use testkit::one_record;

use crate::support::{Fixture, batch, birth, every_batch, moved};

#[test]
fn a_wrapped_last_offset_is_corruption_rather_than_the_log_end() {
    let fixture = Fixture::new();
    let wrapped = moved(&batch(1, 3, 1000), i64::MAX - 1);
    fixture.put("00000000000000000000.log", &[one_record(), wrapped].concat());
    let segment = fixture.open(0);
    let tail = segment.tail().unwrap();
    assert_eq!((tail.next_offset.get(), tail.end.get()), (1, 70));
    assert!(segment.next_offset().unwrap_err().is_corruption());
}

#[test]
fn an_append_must_leave_room_for_the_log_end_offset() {
    let fixture = Fixture::new();
    let mut active = fixture.create(i64::MAX - 1, every_batch());
    active.append(&moved(&one_record(), i64::MAX - 1)).unwrap();
    let refused = active.append(&moved(&one_record(), i64::MAX));
    assert!(matches!(refused, Err(SegmentError::OffsetOverflow { .. })));
}

#[test]
fn a_negative_base_offset_creates_no_file() {
    let fixture = Fixture::new();
    let refused = ActiveSegment::create(&fixture.dir, Offset::new(-1), every_batch(), birth());
    assert!(matches!(refused, Err(SegmentError::OffsetOverflow { .. })));
    assert!(fixture.names().is_empty());
}
