//! A reader that takes small batches one at a time reads only their headers.

use alluvium_record_format::{
    BatchBuilder, BatchHeader, BatchSettings, Offset, SimpleRecord, Timestamp,
};
use alluvium_segment::{ActiveSegment, FilePool, Io, IoCall, SegmentConfig};

use crate::support::{Counter, Fixture, batch_at};

/// Appends a batch and returns its position.
fn append(active: &mut ActiveSegment, value_bytes: usize) -> u32 {
    let position = active.segment().size_bytes();
    active.append(&batch_at(active.next_offset().get(), &[1000], value_bytes)).unwrap();
    position
}

fn position_of(active: &ActiveSegment, offset: i64) -> Option<u32> {
    active.segment().read(Offset::new(offset), 1, None, true).unwrap().map(|it| it.position().get())
}

#[test]
fn a_tail_reader_scans_once() {
    // The segments of an only copy skip corruption.
    for skips_corruption in [false, true] {
        let scans =
            Counter::of(|it| matches!(it, IoCall::Read { len, .. } if *len > BatchHeader::LEN));
        let fixture = Fixture::on_disk_with(&FilePool::with_io(100, Io::with_hook(scans.clone())));
        let mut active = fixture.create(0, SegmentConfig::new());
        if skips_corruption {
            active.segment().skip_corruption(None, Vec::new());
        }
        for offset in 0..50 {
            let position = append(&mut active, 700);
            assert_eq!(position_of(&active, offset), Some(position));
        }
        assert_eq!(scans.count(), 1);
        assert_eq!(position_of(&active, 50), None);
    }
}

/// After the truncation, a record's value has a matching header at the remembered position.
#[test]
fn a_truncation_forgets_the_position() {
    let with_value = |value: &[u8]| {
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        builder.append(&SimpleRecord::new().value(value)).unwrap();
        builder.finish().unwrap().to_vec()
    };
    let (fixture, decoy) = (Fixture::on_disk(), batch_at(1, &[1000], 10));
    let (old, new) = (with_value(&[0; 200]), with_value(&[&[0; 201][..], &decoy].concat()));
    assert!(new[old.len()..].starts_with(&decoy));
    let mut active = fixture.create(0, SegmentConfig::new());
    active.append(&old).unwrap();
    assert_eq!(position_of(&active, 0), Some(0));
    active.truncate_to(Offset::new(0), Timestamp::new(0)).unwrap();
    active.append(&new).unwrap();
    let position = append(&mut active, 10);
    assert_eq!(position_of(&active, 1), Some(position));
}
