//! The record of committed batches that readers are checked against.

use std::sync::{PoisonError, RwLock};

use alluvium_record_format::Offset;

/// A batch's offset range and CRC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Committed {
    pub(super) base: Offset,
    pub(super) last: Offset,
    pub(super) crc: u32,
}

/// The committed batches of one log, in order.
#[derive(Debug, Default)]
pub(super) struct Ledger(RwLock<Vec<Committed>>);

impl Ledger {
    /// Records batches just before the high watermark passes them.
    pub(super) fn commit(&self, batches: &[Committed]) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).extend_from_slice(batches);
    }

    /// Returns the batch that contains `offset`.
    pub(super) fn at(&self, offset: Offset) -> Option<Committed> {
        let batches = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let at = batches.partition_point(|batch| batch.last < offset);
        batches.get(at).copied()
    }
}
