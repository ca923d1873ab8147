//! Every way of reading records verifies the CRC, unless the caller skips that.

use alluvium_record_format::{
    Batch, BatchBuilder, BatchSettings, CorruptKind, Corruption, Decompressor, LegacyEntry,
    Position, SimpleRecord, crc32_append,
};

const WRITTEN: &[u8] = b"pay 100";
const FLIPPED: &[u8] = b"pay 900";

fn flipped(bytes: &[u8]) -> Vec<u8> {
    let at = bytes.windows(WRITTEN.len()).position(|it| it == WRITTEN).unwrap();
    [&bytes[..at], FLIPPED, &bytes[at + FLIPPED.len()..]].concat()
}

fn is_crc(result: &Result<Vec<u8>, Corruption>) -> bool {
    result.as_ref().is_err_and(|it| matches!(it.kind(), CorruptKind::Crc { .. }))
}

fn batch_values(batch: Batch<'_>) -> [Result<Vec<u8>, Corruption>; 3] {
    let value = |it: Option<&[u8]>| it.unwrap().to_vec();
    [
        batch.records().map(|mut it| value(it.next().unwrap().unwrap().value())),
        batch
            .inflate(100, &mut Vec::new())
            .map(|mut it| value(it.next().unwrap().unwrap().value())),
        Decompressor::new()
            .records(&batch, 100)
            .map(|mut it| value(it.next_record().unwrap().unwrap().value())),
    ]
}

fn message_values(entry: LegacyEntry<'_>) -> [Result<Vec<u8>, Corruption>; 2] {
    let value = |it: Option<&[u8]>| it.unwrap().to_vec();
    [
        entry.record().map(|it| value(it.value())),
        entry
            .inflate(100, &mut Vec::new())
            .map(|mut it| value(it.next().unwrap().unwrap().value())),
    ]
}

#[test]
fn a_flipped_bit_in_a_batch_is_an_error_unless_the_crc_is_skipped() {
    let mut builder = BatchBuilder::new(BatchSettings::default());
    builder.append(&SimpleRecord::new().value(WRITTEN)).unwrap();
    let bytes = flipped(builder.finish().unwrap());
    let batch = Batch::parse(&bytes, Position::new(0)).unwrap();
    assert!(batch_values(batch).iter().all(is_crc));
    assert_eq!(batch_values(batch.skipping_crc()).map(Result::unwrap), [FLIPPED; 3]);
    batch.skipping_crc().verify_crc().unwrap_err();
}

#[test]
fn a_flipped_bit_in_a_message_is_an_error_unless_the_crc_is_skipped() {
    // Magic 0, no attributes, a null key and the length of the value.
    let body = [&[0, 0, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 7], WRITTEN].concat();
    let fields = [0, 0, 21, crc32_append(0, &body)].map(u32::to_be_bytes);
    let valid = [fields.as_flattened(), &body].concat();
    let parse = |bytes| LegacyEntry::parse(bytes, Position::new(0)).unwrap();
    assert_eq!(message_values(parse(&valid)).map(Result::unwrap), [WRITTEN; 2]);

    let bytes = flipped(&valid);
    let entry = LegacyEntry::parse(&bytes, Position::new(0)).unwrap();
    assert!(message_values(entry).iter().all(is_crc));
    assert_eq!(message_values(entry.skipping_crc()).map(Result::unwrap), [FLIPPED; 2]);
}
