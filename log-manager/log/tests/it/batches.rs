//! Batches for tests.

use alluvium_record_format::{
    BatchBuilder, BatchMut, BatchSettings, EndTxnMarker, Offset, Position, ProducerEpoch,
    ProducerId, Sequence, SimpleRecord, Timestamp, TxnOutcome,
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

/// Three batches of 118 bytes: offsets 0 to 8, leader epochs 0, 0 and 1, times 1000 to 1008, keys
/// k0 to k8, the value ten times "v".
pub(crate) fn l3() -> [Vec<u8>; 3] {
    [0, 118, 236].map(|start| testkit::three_batches()[start..start + 118].to_vec())
}

/// Builds an idempotent batch of producer epoch 0, with one record per timestamp.
pub(crate) fn sequenced(producer_id: i64, sequence: i32, times: &[i64]) -> Vec<u8> {
    let settings = BatchSettings::new(Offset::new(0)).producer(
        ProducerId::new(producer_id),
        ProducerEpoch::new(0),
        Some(Sequence::new(sequence)),
    );
    batch_with(settings, &times.iter().map(|time| (None, *time)).collect::<Vec<_>>())
}

/// Like [`sequenced`], with one transactional record.
pub(crate) fn transactional(producer_id: i64, sequence: i32) -> Vec<u8> {
    let settings = BatchSettings::new(Offset::new(0))
        .producer(
            ProducerId::new(producer_id),
            ProducerEpoch::new(0),
            Some(Sequence::new(sequence)),
        )
        .transactional(true);
    batch_with(settings, &[(None, NOW.get())])
}

/// Builds a transaction marker.
pub(crate) fn marker(producer_id: i64, outcome: TxnOutcome) -> Vec<u8> {
    let settings = BatchSettings::new(Offset::new(0))
        .producer(ProducerId::new(producer_id), ProducerEpoch::new(0), None)
        .transactional(true)
        .control(true);
    let mut builder = BatchBuilder::new(settings);
    builder.append_control(Some(NOW), &EndTxnMarker::new(outcome, 1).into()).unwrap();
    builder.finish().unwrap().to_vec()
}
