//! Batches for tests.

use alluvium_record_format::{
    BatchBuilder, BatchMut, BatchSettings, Offset, Position, SimpleRecord, Timestamp,
};

/// The leader's time in tests.
pub(crate) const NOW: Timestamp = Timestamp::new(1_760_000_000_000);

/// A batch from offset 0 with these keys and times, value "v".
pub(crate) fn batch(records: &[(Option<&[u8]>, i64)]) -> Vec<u8> {
    batch_with(BatchSettings::new(Offset::new(0)), records)
}

/// A batch with these settings, keys and times, value "v".
pub(crate) fn batch_with(settings: BatchSettings, records: &[(Option<&[u8]>, i64)]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(settings);
    for &(key, time) in records {
        let record = SimpleRecord::new().value(b"v").timestamp(Timestamp::new(time));
        builder.append(&key.map_or(record, |key| record.key(key))).unwrap();
    }
    builder.finish().unwrap().to_vec()
}

/// Overwrites bytes of a batch and recomputes its CRC.
pub(crate) fn patched(mut batch: Vec<u8>, at: usize, bytes: &[u8]) -> Vec<u8> {
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    BatchMut::parse(&mut batch, Position::new(0)).unwrap().rewrite_crc();
    batch
}
