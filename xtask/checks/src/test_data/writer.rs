//! The producer fields of a batch from an idempotent producer or its coordinator.

use alluvium_record_format::{
    Batch, BatchHeader, BatchSettings, ControlRecord, Offset, ProducerEpoch, ProducerId, Sequence,
};
use anyhow::{Result, bail};

/// A batch's producer ID, producer epoch, base sequence and kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Writer {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
    /// The base sequence, or -1 for a marker.
    pub(crate) sequence: i32,
    pub(crate) kind: Kind,
}

/// The role of a batch in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Records outside of transactions.
    Plain,
    /// Records of a transaction.
    Transactional,
    /// A commit marker.
    Commit,
    /// An abort marker.
    Abort,
}

impl Kind {
    /// All kinds, indexed by their encoding.
    const ALL: [Self; 4] = [Self::Plain, Self::Transactional, Self::Commit, Self::Abort];

    pub(crate) const fn is_marker(self) -> bool {
        matches!(self, Self::Commit | Self::Abort)
    }
}

impl Writer {
    /// Encodes the writer as four integers.
    pub(crate) fn to_numbers(self) -> [i64; 4] {
        let kind = Kind::ALL.iter().position(|kind| *kind == self.kind).unwrap_or(0);
        let kind = i64::try_from(kind).unwrap_or(0);
        [self.id, self.epoch.into(), self.sequence.into(), kind]
    }

    /// Decodes the output of [`to_numbers`](Self::to_numbers).
    pub(crate) fn from_numbers([id, epoch, sequence, kind]: [i64; 4]) -> Result<Self> {
        let Some(kind) = usize::try_from(kind).ok().and_then(|kind| Kind::ALL.get(kind)) else {
            bail!("invalid batch kind {kind}");
        };
        Ok(Self { id, epoch: epoch.try_into()?, sequence: sequence.try_into()?, kind: *kind })
    }

    /// Returns the batch's writer. For a control batch, `key` is its first record's key.
    pub(crate) fn of(batch: &Batch<'_>, key: Option<&[u8]>) -> Result<Option<Self>> {
        let header: &BatchHeader = batch.header();
        let Some(id) = header.producer_id() else { return Ok(None) };
        let attributes = header.attributes();
        let kind = match (attributes.is_control(), attributes.is_transactional()) {
            (true, _) if ControlRecord::type_of(key)? == 1 => Kind::Commit,
            (true, _) => Kind::Abort,
            (false, true) => Kind::Transactional,
            (false, false) => Kind::Plain,
        };
        let (id, epoch) = (id.get(), header.producer_epoch().get());
        let sequence = header.base_sequence().map_or(-1, Sequence::get);
        Ok(Some(Self { id, epoch, sequence, kind }))
    }

    /// Returns the batch settings for this writer.
    pub(crate) fn settings(self) -> BatchSettings {
        let (id, epoch) = (ProducerId::new(self.id), ProducerEpoch::new(self.epoch));
        if self.kind.is_marker() {
            return BatchSettings::end_txn(Offset::new(0), id, epoch);
        }
        BatchSettings::new(Offset::new(0))
            .producer(id, epoch, Some(Sequence::new(self.sequence)))
            .transactional(self.kind == Kind::Transactional)
    }
}
