//! Batches for tests.

#[path = "../../../validation/tests/it/batches.rs"]
mod plain;

use alluvium_record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, Offset, ProducerEpoch, ProducerId, Sequence,
    TxnOutcome,
};

pub(crate) use self::plain::{NOW, batch, batch_with, patched};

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
