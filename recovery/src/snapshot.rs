//! Producer snapshots, `<offset>.snapshot`: `docs/format/producer-snapshot.md`.

use std::mem::size_of;
use std::path::Path;
use std::slice;

use alluvium_record_format::{
    Offset, Position, ProducerEpoch, ProducerId, Sequence, Timestamp, crc32c, crc32c_append,
};
use alluvium_segment::Io;
use zerocopy::big_endian::{I16, I32, I64, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::durable::{read_file, read_start};
use crate::{BatchMetadata, Damage, DamageKind, FileError, ProducerEntry};

/// The file header.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    version: I16,     // 0: always 1
    crc: U32,         // 2: CRC-32C of bytes 6..
    entry_count: I32, // 6
}

/// One producer as stored: 46 bytes. All integers are big-endian.
///
/// Source: `ProducerStateManager.writeSnapshot` in Kafka;
/// `docs/format/producer-snapshot.md#entry`.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct SnapshotEntry {
    producer_id: I64,              // 0
    producer_epoch: I16,           // 8
    last_sequence: I32,            // 10: -1 when no batch is known
    last_offset: I64,              // 14: -1 when no batch is known
    offset_delta: I32,             // 22: last minus first offset of that batch
    last_timestamp: I64,           // 26: ms since the Unix epoch, -1 for none
    coordinator_epoch: I32,        // 34: -1 when no marker was seen
    current_txn_first_offset: I64, // 38: -1 without an open transaction
}

const _: () = assert!(size_of::<Header>() == HEADER_LEN);
const _: () = assert!(size_of::<SnapshotEntry>() == SnapshotEntry::LEN);

const HEADER_LEN: usize = 10;
const VERSION: i16 = 1;

/// The first byte that the checksum covers.
const CRC_START: usize = 6;

/// Field positions for error messages.
const CRC_POSITION: Position = Position::new(2);
const COUNT_POSITION: Position = Position::new(6);

impl SnapshotEntry {
    /// The size of an entry in bytes.
    pub const LEN: usize = 46;

    /// Returns the producer ID.
    #[must_use]
    pub fn producer_id(&self) -> ProducerId {
        ProducerId::new(self.producer_id.get())
    }

    /// Returns the producer's latest epoch.
    #[must_use]
    pub fn producer_epoch(&self) -> ProducerEpoch {
        ProducerEpoch::new(self.producer_epoch.get())
    }

    /// Returns the producer's last batch, the only one that a snapshot stores.
    #[must_use]
    pub fn last_batch(&self) -> Option<BatchMetadata> {
        (self.last_offset.get() >= 0).then(|| BatchMetadata {
            last_sequence: Sequence::new(self.last_sequence.get()),
            last_offset: Offset::new(self.last_offset.get()),
            offset_delta: self.offset_delta.get(),
            timestamp: self.last_timestamp(),
        })
    }

    /// Returns the timestamp of the last batch or marker.
    #[must_use]
    pub fn last_timestamp(&self) -> Timestamp {
        Timestamp::new(self.last_timestamp.get())
    }

    /// Returns the coordinator epoch of the last transaction marker.
    #[must_use]
    pub fn coordinator_epoch(&self) -> Option<i32> {
        let raw = self.coordinator_epoch.get();
        (raw >= 0).then_some(raw)
    }

    /// Returns the first offset of the open transaction, if any.
    #[must_use]
    pub fn current_txn_first_offset(&self) -> Option<Offset> {
        let raw = self.current_txn_first_offset.get();
        (raw >= 0).then_some(Offset::new(raw))
    }

    /// Converts to the in-memory representation.
    #[must_use]
    pub fn to_entry(&self) -> ProducerEntry {
        let mut entry = ProducerEntry::new(self.producer_id(), self.producer_epoch());
        entry.coordinator_epoch = self.coordinator_epoch();
        entry.last_timestamp = self.last_timestamp();
        entry.current_txn_first_offset = self.current_txn_first_offset();
        entry.batches.extend(self.last_batch());
        entry
    }
}

impl From<&ProducerEntry> for SnapshotEntry {
    fn from(entry: &ProducerEntry) -> Self {
        let last = entry.last_batch();
        Self {
            producer_id: entry.producer_id.get().into(),
            producer_epoch: entry.producer_epoch.get().into(),
            last_sequence: last.map_or(-1, |batch| batch.last_sequence.get()).into(),
            last_offset: last.map_or(-1, |batch| batch.last_offset.get()).into(),
            offset_delta: last.map_or(0, |batch| batch.offset_delta).into(),
            last_timestamp: entry.last_timestamp.get().into(),
            coordinator_epoch: entry.coordinator_epoch.unwrap_or(-1).into(),
            current_txn_first_offset: entry.current_txn_first_offset.map_or(-1, Offset::get).into(),
        }
    }
}

/// A zero-copy view of a producer snapshot file.
///
/// # Examples
///
/// ```
/// # use alluvium_recovery::ProducerSnapshot;
/// // What Kafka writes for a log without idempotent producers.
/// let bytes = [0, 1, 0x48, 0x67, 0x4b, 0xc7, 0, 0, 0, 0];
/// let snapshot = ProducerSnapshot::parse(&bytes)?;
/// snapshot.verify_crc()?;
/// assert_eq!(snapshot.entries().len(), 0);
/// # Ok::<(), alluvium_recovery::Damage>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct ProducerSnapshot<'a> {
    bytes: &'a [u8],
    header: &'a Header,
    entries: &'a [SnapshotEntry],
}

impl<'a> ProducerSnapshot<'a> {
    /// Parses a snapshot without allocating or verifying the CRC.
    ///
    /// # Errors
    ///
    /// Fails if the version is not 1 or the entry count does not match the size.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Damage> {
        let have = bytes.len();
        let start = Position::new(0);
        let (header, rest) = Header::ref_from_prefix(bytes)
            .map_err(|_short| truncated(HEADER_LEN, have).at(start))?;
        if header.version.get() != VERSION {
            let found = header.version.get().into();
            return Err(DamageKind::Version { found }.at(start));
        }
        let stated = header.entry_count.get();
        let bad_count = DamageKind::Number { field: "entry count" }.at(COUNT_POSITION);
        let count = usize::try_from(stated).map_err(|_negative| bad_count)?;
        let need = count.saturating_mul(SnapshotEntry::LEN);
        let (entries, trailing) = rest
            .split_at_checked(need)
            .ok_or(truncated(need.saturating_add(HEADER_LEN), have).at(start))?;
        if !trailing.is_empty() {
            let end = Position::saturating_from_len(have.saturating_sub(trailing.len()));
            let found = u64::try_from(trailing.len()).unwrap_or(u64::MAX);
            return Err(DamageKind::TrailingBytes { found }.at(end));
        }
        let entries = <[SnapshotEntry]>::ref_from_bytes(entries).map_err(|_size| bad_count)?;
        Ok(Self { bytes, header, entries })
    }

    /// Compares the stored checksum with the bytes.
    ///
    /// # Errors
    ///
    /// [`DamageKind::Crc`].
    pub fn verify_crc(&self) -> Result<(), Damage> {
        let stored = self.header.crc.get();
        let computed = crc32c(self.bytes.get(CRC_START..).unwrap_or_default());
        if stored == computed {
            return Ok(());
        }
        Err(DamageKind::Crc { stored, computed }.at(CRC_POSITION))
    }

    /// Iterates over the producers in file order, which is arbitrary.
    pub fn entries(&self) -> slice::Iter<'a, SnapshotEntry> {
        self.entries.iter()
    }
}

/// Encodes producers in Kafka's snapshot format.
///
/// # Examples
///
/// ```
/// # use alluvium_recovery::encode_snapshot;
/// assert_eq!(encode_snapshot([]), [0, 1, 0x48, 0x67, 0x4b, 0xc7, 0, 0, 0, 0]);
/// ```
#[must_use]
pub fn encode_snapshot<'a>(entries: impl IntoIterator<Item = &'a ProducerEntry>) -> Vec<u8> {
    // A roll waits for this, so the entries go straight into the result, and the header follows.
    let entries = entries.into_iter();
    let entry_bytes = entries.size_hint().0.saturating_mul(SnapshotEntry::LEN);
    let mut bytes = Vec::with_capacity(entry_bytes.saturating_add(HEADER_LEN));
    bytes.resize(HEADER_LEN, 0);
    for entry in entries {
        bytes.extend_from_slice(SnapshotEntry::from(entry).as_bytes());
    }
    let (head, body) = bytes.split_at_mut(HEADER_LEN);
    let count = i32::try_from(body.len() / SnapshotEntry::LEN).unwrap_or(i32::MAX);
    let crc = crc32c_append(crc32c(&count.to_be_bytes()), body);
    let header = Header { version: VERSION.into(), crc: crc.into(), entry_count: count.into() };
    head.copy_from_slice(header.as_bytes());
    bytes
}

/// Reads a snapshot file and verifies its CRC.
///
/// # Errors
///
/// Returns [`FileError::Corrupt`] or [`FileError::Io`]. After corruption, the caller should delete
/// the file and use the previous snapshot.
pub fn read_snapshot(io: &Io, path: &Path) -> Result<Vec<ProducerEntry>, FileError> {
    let bytes = read_snapshot_bytes(io, path)?;
    decode(&bytes).map_err(|e| FileError::corrupt(path, e))
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Vec<ProducerEntry>, Damage> {
    let snapshot = ProducerSnapshot::parse(bytes)?;
    snapshot.verify_crc()?;
    Ok(snapshot.entries().map(SnapshotEntry::to_entry).collect())
}

/// Reads a snapshot file, allocating no more than its entry count requires.
pub(crate) fn read_snapshot_bytes(io: &Io, path: &Path) -> Result<Vec<u8>, FileError> {
    let head = read_start(io, path, HEADER_LEN)?;
    let count = Header::ref_from_prefix(&head).map_or(0, |(head, _)| head.entry_count.get());
    let bytes = usize::try_from(count).unwrap_or(0).saturating_mul(SnapshotEntry::LEN);
    let max = u64::try_from(bytes.saturating_add(HEADER_LEN)).unwrap_or(u64::MAX);
    read_file(io, path, max.min(MAX_SNAPSHOT_BYTES))
}

/// The file size limit, enough for 46 million producers.
const MAX_SNAPSHOT_BYTES: u64 = 1 << 31;

fn truncated(need: usize, have: usize) -> DamageKind {
    let wide = |len| u64::try_from(len).unwrap_or(u64::MAX);
    DamageKind::Truncated { need: wide(need), have: wide(have) }
}
