//! Control records: transaction markers and KRaft records.
//!
//! Layout: `docs/format/record-batch.md#control-records`.

mod kraft;
mod marker;
mod read;
mod write;

use crate::CorruptKind;

pub use kraft::{
    Endpoint, KRaftVersion, KRaftVoter, KRaftVoters, LeaderChange, SnapshotFooter, SnapshotHeader,
    Voter,
};
pub use marker::{EndTxnMarker, TxnOutcome};

/// A decoded control record.
///
/// Unlike [`Record`](crate::Record), this type owns its data, since control records are small and
/// rare.
///
/// # Examples
///
/// ```
/// # use alluvium_record_format::{ControlRecord, TxnOutcome};
/// let record = ControlRecord::parse(Some(&[0, 0, 0, 1]), Some(&[0, 0, 0, 0, 0, 9]))?;
/// let ControlRecord::EndTxn(marker) = record else { panic!("type 1 ends a transaction") };
/// assert_eq!((marker.outcome, marker.coordinator_epoch), (TxnOutcome::Commit, 9));
/// # Ok::<(), alluvium_record_format::CorruptKind>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "ControlRecordType")]
pub enum ControlRecord {
    /// Types 0 and 1: the batch's producer aborted or committed a transaction.
    EndTxn(EndTxnMarker),
    /// Type 2: a leader of the metadata log was elected.
    LeaderChange(LeaderChange),
    /// Type 3: a metadata snapshot begins.
    SnapshotHeader(SnapshotHeader),
    /// Type 4: a metadata snapshot ends.
    SnapshotFooter(SnapshotFooter),
    /// Type 5: the version of the KRaft protocol.
    KRaftVersion(KRaftVersion),
    /// Type 6: the set of voters in the quorum.
    KRaftVoters(KRaftVoters),
    /// Any other type. Its value is ignored, and readers should skip it.
    Unknown {
        /// The raw type ID.
        type_id: i16,
    },
}

impl ControlRecord {
    /// Decodes a control record from its key and value.
    ///
    /// As in Kafka, a newer version is decoded as the latest known version.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::ControlRecord`] if the key is shorter than four bytes, a version is
    /// negative, or the value is truncated or invalid.
    pub fn parse(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Self, CorruptKind> {
        let type_id = Self::type_of(key)?;
        read::value(type_id, value.unwrap_or_default()).ok_or(CorruptKind::ControlRecord)
    }

    /// Returns the type ID in a control record's key, such as 0 for abort and 1 for commit.
    ///
    /// Source: `ControlRecordType.parseTypeId` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::ControlRecord`] if the key is shorter than four bytes or its version
    /// is negative.
    pub fn type_of(key: Option<&[u8]>) -> Result<i16, CorruptKind> {
        match key.and_then(<[u8]>::first_chunk) {
            Some(&[version, _, high, low]) if version < 0x80 => Ok(i16::from_be_bytes([high, low])),
            _ => Err(CorruptKind::ControlRecord),
        }
    }

    /// Returns the type ID stored in the key.
    #[must_use]
    pub const fn type_id(&self) -> i16 {
        match self {
            Self::EndTxn(marker) => marker.outcome.type_id(),
            Self::LeaderChange(_) => 2,
            Self::SnapshotHeader(_) => 3,
            Self::SnapshotFooter(_) => 4,
            Self::KRaftVersion(_) => 5,
            Self::KRaftVoters(_) => 6,
            Self::Unknown { type_id } => *type_id,
        }
    }
}
