//! Checks that validating a whole batch agrees with decoding each record.

#![expect(clippy::arithmetic_side_effects, reason = "small numbers")]

use alloc::vec::Vec;

use proptest::prelude::*;

use crate::record::Records;
use crate::{
    Batch, BatchBuilder, BatchSettings, Corruption, Decompressor, Header, Offset, Position,
    SimpleRecord, Timestamp,
};

const START: Position = Position::new(0);

/// Builds `count` records with the given key and value sizes. `None` means null.
fn uniform_batch(count: usize, key: Option<usize>, value: Option<usize>, step: i64) -> Vec<u8> {
    let (key_bytes, value_bytes) = ([b'k'; 9_000], [b'v'; 9_000]);
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(7)));
    for (index, _) in (0_i64..).zip(0..count) {
        let mut record = SimpleRecord::new().timestamp(Timestamp::new(100_000 + index * step));
        if let Some(len) = key {
            record = record.key(&key_bytes[..len]);
        }
        if let Some(len) = value {
            record = record.value(&value_bytes[..len]);
        }
        builder.append(&record).unwrap();
    }
    builder.finish().unwrap().to_vec()
}

fn records(batch: &[u8]) -> Records<'_> {
    Batch::parse(batch, START).unwrap().skipping_crc().records().unwrap()
}

/// Record count, offset range, timestamp range, and whether all records have keys.
type Summary = (u32, Option<(i64, i64)>, Option<(i64, i64)>, bool);

fn summary_by_iteration(records: Records<'_>) -> Result<Summary, Corruption> {
    let (mut count, mut offsets, mut times, mut all_keyed) = (0, None, None, true);
    let wider = |range: Option<(i64, i64)>, new: i64| {
        let (min, max) = range.unwrap_or((new, new));
        Some((min.min(new), max.max(new)))
    };
    for record in records {
        let record = record?;
        count += 1;
        offsets = wider(offsets, record.offset().get());
        times = record.timestamp().map_or(times, |time| wider(times, time.get()));
        all_keyed &= record.key().is_some();
    }
    Ok((count, offsets, times, all_keyed))
}

fn summary_by_check(records: Records<'_>) -> Result<Summary, Corruption> {
    let offsets_alone = records.clone().check_offsets()?;
    let all = records.check()?;
    let offsets = all.min_offset.zip(all.max_offset).map(|(min, max)| (min.get(), max.get()));
    let range = offsets_alone.map(|range| (range.min.get(), range.max.get()));
    assert_eq!(range, offsets);
    let times = all.min_timestamp.zip(all.max_timestamp).map(|(min, max)| (min.get(), max.get()));
    Ok((all.record_count, offsets, times, all.all_keyed))
}

#[test]
fn stream_validation_agrees_with_the_general_decoder_on_every_bit_flip() {
    let headers =
        [Header::new(b"a", Some(b"1")), Header::new(b"", None), Header::new(b"c", Some(&[2; 64]))];
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    for value in [&[0; 63][..], &[0; 64], &[]] {
        builder.append(&SimpleRecord::new().key(b"key").value(value).headers(&headers)).unwrap();
    }
    let valid = builder.finish().unwrap();
    let (mut one, mut two) = (Decompressor::new(), Decompressor::new());
    for bit in 61 * 8..valid.len() * 8 {
        let mut bytes = valid.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let batch = Batch::parse(&bytes, START).unwrap().skipping_crc();
        let mut fast = one.records(&batch, usize::MAX).unwrap();
        let mut general = two.records(&batch, usize::MAX).unwrap();
        for _ in 0..5 {
            assert_eq!(fast.next_checked(), general.next_pieces(&mut |_| {}), "bit {bit}");
        }
    }
}

#[test]
fn check_agrees_with_iteration_on_every_bit_flip() {
    for (key, value) in [(None, Some(12)), (Some(5), Some(9)), (Some(70), Some(3))] {
        let mut bytes = uniform_batch(7, key, value, 1);
        for at in 61..bytes.len() {
            for bit in 0..8 {
                bytes[at] ^= 1 << bit;
                let (each, all) =
                    (summary_by_iteration(records(&bytes)), summary_by_check(records(&bytes)));
                assert_eq!(each, all, "byte {at}, bit {bit}");
                bytes[at] ^= 1 << bit;
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1024))]

    #[test]
    fn check_agrees_with_iteration(
        count in 1_usize..300,
        key in proptest::option::of(0_usize..100),
        value in proptest::option::of(0_usize..300),
        step in -90_i64..90,
        flip in proptest::option::of((any::<proptest::sample::Index>(), 1_u8..)),
    ) {
        let mut bytes = uniform_batch(count, key, value, step);
        if let Some((at, mask)) = flip {
            let len = bytes.len() - 61;
            bytes[61 + at.index(len)] ^= mask;
        }
        prop_assert_eq!(summary_by_iteration(records(&bytes)), summary_by_check(records(&bytes)));
    }
}
