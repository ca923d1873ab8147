//! Invalid batches with a valid CRC must fail compaction and leave the files unchanged.

use std::fs;

use alluvium_cleaner::{CleanError, CleanOptions, CleanerConfig};
use alluvium_record_format::{
    Batch, BatchBuilder, BatchSettings, Codec, CorruptKind, Corruption, Decompressor, Offset,
    Position, SimpleRecord, compress,
};

use crate::support::{Fixture, batch, options};

/// Writes the given batches to segment files without validating them.
fn log(segments: &[(i64, &[Vec<u8>])]) -> Fixture {
    let fixture = Fixture::new();
    for (base, batches) in segments {
        fixture.sealed(*base, &[]);
        fs::write(fixture.dir.path().join(format!("{base:020}.log")), batches.concat()).unwrap();
    }
    fixture
}

/// Builds a batch of `count` records with distinct keys.
fn records(base: i64, count: usize) -> Vec<u8> {
    let keys: Vec<_> = (0..count).map(|index| format!("{base}-{index}")).collect();
    let pairs: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("v"))).collect();
    batch(base, &pairs)
}

/// Overwrites the last offset delta and recomputes the CRC.
fn ending(mut bytes: Vec<u8>, last_offset_delta: i32) -> Vec<u8> {
    bytes[23..27].copy_from_slice(&last_offset_delta.to_be_bytes());
    with_crc(bytes)
}

/// Sets the record count to zero and recomputes the CRC.
fn uncounted(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes[57..61].fill(0);
    with_crc(bytes)
}

pub(crate) fn with_crc(mut bytes: Vec<u8>) -> Vec<u8> {
    let crc = Batch::parse(&bytes, Position::new(0)).unwrap().compute_crc();
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Asserts that both a dry run and a real run report `offset` as out of range and change nothing.
/// `place` is the expected segment base offset and byte position.
fn assert_rejected(fixture: &Fixture, options: CleanOptions, place: (i64, usize), offset: i64) {
    assert_rejected_as(CorruptKind::out_of_range(offset), fixture, options, place);
}

fn assert_rejected_as(
    kind: CorruptKind,
    fixture: &Fixture,
    options: CleanOptions,
    (base, at): (i64, usize),
) {
    let before = fixture.files();
    for options in [options.clone().dry_run(true), options] {
        let error = fixture.clean(&options).unwrap_err();
        let CleanError::Corrupt { path, source, .. } = error else { panic!("{error:?}") };
        assert_eq!(path, fixture.dir.path().join(format!("{base:020}.log")));
        assert_eq!(source.position().get() as usize, at);
        assert_eq!(source.kind(), kind);
        assert_eq!(fixture.files(), before);
    }
}

#[test]
fn a_batch_below_the_base_of_its_segment_ends_the_cleaning() {
    let misplaced = [records(5, 1), records(10, 10)];
    let fixture = log(&[(0, &[records(0, 10)]), (10, &misplaced), (20, &[])]);
    // In one group, and in groups of one segment.
    assert_rejected(&fixture, options(0, 20), (10, 0), 5);
    assert_rejected(&fixture, options(0, 20).segment_bytes(500), (10, 0), 5);
}

#[test]
fn a_first_segment_with_a_wrong_base_offset_ends_the_cleaning() {
    let fixture = log(&[(10, &[records(0, 5)]), (20, &[])]);
    assert_rejected(&fixture, options(10, 20), (10, 0), 0);
    assert_rejected(&fixture, options(0, 20), (10, 0), 0);
    // A batch that straddles the segment's base offset.
    let fixture = log(&[(10, &[records(5, 10)]), (20, &[])]);
    assert_rejected(&fixture, options(10, 20), (10, 0), 5);
}

#[test]
fn a_misplaced_batch_in_the_clean_part_ends_the_cleaning() {
    let misplaced = [records(5, 1), records(10, 10)];
    let fixture =
        log(&[(0, &[records(0, 10)]), (10, &misplaced), (20, &[records(20, 10)]), (30, &[])]);
    assert_rejected(&fixture, options(20, 30), (10, 0), 5);
    assert_rejected(&fixture, options(15, 30), (10, 0), 5);
}

#[test]
fn a_negative_last_offset_delta_is_rejected() {
    let falling = ending(records(10, 10), -3);
    let fixture = log(&[(10, std::slice::from_ref(&falling)), (20, &[])]);
    assert_rejected(&fixture, options(10, 20), (10, 0), 7);
    let valid = records(10, 2);
    let later = ending(records(15, 5), -2);
    let at = valid.len();
    let fixture = log(&[(10, &[valid, later]), (20, &[records(20, 1)]), (30, &[])]);
    assert_rejected(&fixture, options(10, 30), (10, at), 13);
    // In the clean range.
    assert_rejected(&fixture, options(20, 30), (10, at), 13);
}

#[test]
fn a_batch_that_begins_within_the_one_before_ends_the_cleaning() {
    let first = records(0, 10);
    let at = first.len();
    let fixture = log(&[(0, &[first, records(5, 10)]), (20, &[records(20, 1)]), (30, &[])]);
    assert_rejected(&fixture, options(0, 30), (0, at), 5);
    assert_rejected(&fixture, options(20, 30), (0, at), 5);
}

/// Readers skip the payload, so compaction would otherwise discard the records silently.
#[test]
fn a_payload_with_a_zero_record_count_is_rejected() {
    let hidden = [records(0, 10), uncounted(records(10, 10))];
    let at = hidden[0].len() + 57;
    let fixture = log(&[(0, &hidden), (20, &[records(20, 10)]), (30, &[])]);
    let kind = CorruptKind::record_count(0);
    // In the dirty range, then in the clean range.
    assert_rejected_as(kind, &fixture, options(0, 30), (0, at));
    assert_rejected_as(kind, &fixture, options(20, 30), (0, at));
    assert_rejected_as(kind, &fixture, options(15, 30), (0, at));
}

/// Compaction leaves such empty batches to preserve producer state.
#[test]
fn an_empty_batch_is_accepted() {
    let mut empty = uncounted(records(10, 10))[..61].to_vec();
    empty[8..12].copy_from_slice(&49_i32.to_be_bytes());
    let fixture = log(&[(0, &[records(0, 10), with_crc(empty)]), (20, &[])]);
    fixture.clean(&options(0, 20)).unwrap();
}

/// Builds a batch of one record with the given raw body.
fn of_record(base: i64, codec: Codec, body: &[u8]) -> Vec<u8> {
    let record = [varint(body.len()).as_slice(), body].concat();
    let mut bytes = records(base, 1)[..61].to_vec();
    bytes[22] |= codec.id();
    if codec == Codec::None {
        bytes.extend(record);
    } else {
        compress(codec, None, &record, &mut bytes).unwrap();
    }
    let length = u32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    with_crc(bytes)
}

fn varint(length: usize) -> Vec<u8> {
    let mut rest = length << 1;
    let mut bytes = Vec::new();
    while rest > 0x7f {
        bytes.push(u8::try_from(rest & 0x7f).unwrap() | 0x80);
        rest >>= 7;
    }
    bytes.push(u8::try_from(rest).unwrap());
    bytes
}

/// Returns the error that the record iterator reports for a batch at position `at`.
fn corruption_of(batch: &[u8], at: usize) -> Corruption {
    let at = Position::new(u32::try_from(at).unwrap());
    let batch = Batch::parse(batch, at).unwrap();
    let mut inflated = Vec::new();
    let mut decompressor = Decompressor::new();
    let mut records = decompressor.inflate(&batch, 8 << 20, &mut inflated).unwrap();
    records.find_map(Result::err).expect("damage")
}

const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// Superseded records are fully validated too.
#[test]
fn corruption_after_the_key_is_rejected() {
    let value = vec![0; 5 << 20]; // large enough to be streamed
    let large = [&[0, 0, 0, 2, b'k'], varint(value.len()).as_slice(), &value, &[0, 7]].concat();
    let bodies: [&[u8]; 6] = [
        &[0, 0, 0, 2, b'k', 2, b'v', 1],       // a negative header count
        &[0, 0, 0, 2, b'k', 2, b'v', 2, 1, 1], // a negative header key length
        &[0, 0, 0, 2, b'k', 2, b'v', 0, 7, 7], // bytes after the headers
        &[0, 0, 0, 3, 2, b'v', 0, 7],          // the same, with a null key
        &[0, 0, 0, 2, b'k', 1, 2, 2, b'h', 8, b'v'], // a header beyond the end of a tombstone
        &large,
    ];
    for (codec, body) in CODECS.into_iter().flat_map(|codec| bodies.map(|body| (codec, body))) {
        let valid = records(0, 10);
        let bad = of_record(10, codec, body);
        let error = corruption_of(&bad, valid.len());
        let at = error.position().get() as usize;
        let later = [batch(20, &[("k", Some("later"))]), records(21, 9)];
        let fixture = log(&[(0, &[valid, bad]), (20, &later), (30, &[])]);
        // In the dirty range, then in the clean range.
        assert_rejected_as(error.kind(), &fixture, options(0, 30), (0, at));
        assert_rejected_as(error.kind(), &fixture, options(20, 30), (0, at));
    }
}

/// As in Kafka, the key is null, so the record is removed.
#[test]
fn a_record_with_a_key_length_below_minus_one_is_cleaned() {
    for codec in CODECS {
        let odd = of_record(10, codec, &[0, 0, 0, 3, 2, b'v', 0]);
        let fixture = log(&[(0, &[records(0, 10), odd]), (20, &[])]);
        fixture.clean(&options(0, 20)).unwrap();
        assert_eq!(fixture.records().len(), 10, "{codec}");
    }
}

/// The offset after such a batch cannot be represented.
#[test]
fn a_batch_that_reaches_the_maximum_offset_is_rejected() {
    let base = i64::MAX - 1;
    for (delta, reported) in [(1, i64::MAX), (2, i64::MIN)] {
        let fixture = log(&[(base, &[ending(records(base, 1), delta)])]);
        assert_rejected(&fixture, options(base, i64::MAX), (base, 0), reported);
    }
}

/// A full map ends the cleaned range at a record's offset. If that offset were trusted, it could
/// extend the range over the active segment.
#[test]
fn a_record_offset_past_its_batch_cannot_end_the_cleaned_range() {
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    for (offset, key) in [(50, b"a"), (51, b"b")] {
        builder
            .append_with_offset(Offset::new(offset), &SimpleRecord::new().key(key).value(b"v"))
            .unwrap();
    }
    let invalid = ending(builder.finish().unwrap().to_vec(), 1);
    let fixture = log(&[(0, &[invalid]), (2, &[batch(2, &[("a", Some("active"))])])]);
    let before = fixture.files();
    let one_key = CleanerConfig::new().map_bytes(24).load_factor(1.0);
    let error = fixture.clean_with(one_key, &options(0, 2)).unwrap_err();
    let CleanError::Corrupt { source, .. } = error else { panic!("{error:?}") };
    assert_eq!(source.kind(), CorruptKind::out_of_range(51));
    assert_eq!(fixture.files(), before);
}
