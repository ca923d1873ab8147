//! Reads record keys in bounded memory, for every magic and codec.

use alluvium_record_format::{
    Batch, Codec, ControlRecord, CorruptKind, Corruption, Decompressor, LegacyEntry, Offset,
    RecordPiece, Records,
};

use crate::hash::LongHash;
use crate::offset_map::{KeyHash, OffsetMap};

/// The record fields that compaction depends on.
#[derive(Clone, Copy)]
pub(crate) struct Key<'a> {
    pub(crate) offset: Offset,
    pub(crate) bytes: Option<KeyBytes<'a>>,
    pub(crate) is_tombstone: bool,
}

/// The key of a record.
#[derive(Clone, Copy)]
pub(crate) enum KeyBytes<'a> {
    Whole(&'a [u8]),
    /// A key too long to buffer, reduced to its hash and first four bytes.
    Hashed {
        hash: (u64, u64),
        head: [u8; 4],
    },
}

/// A record with its key hashed, queued for a map lookup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hashed {
    pub(crate) offset: Offset,
    pub(crate) place: Option<KeyHash>,
    pub(crate) is_tombstone: bool,
}

impl Hashed {
    #[inline]
    pub(crate) fn of(map: &OffsetMap, key: Key<'_>) -> Self {
        let place = key.bytes.map(|bytes| match bytes {
            KeyBytes::Whole(bytes) => map.place(bytes),
            KeyBytes::Hashed { hash, .. } => map.place_of(hash),
        });
        Self { offset: key.offset, place, is_tombstone: key.is_tombstone }
    }
}

/// Number of keys hashed before a batched lookup, so that their cache misses overlap.
pub(crate) const LOOKUP_BATCH_LEN: usize = 64;

/// Calls `visit` for each record until it returns `false`.
pub(crate) fn visit_keys(
    records: Records<'_>,
    mut visit: impl FnMut(Key<'_>) -> bool,
) -> Result<(), Corruption> {
    for record in records.keys() {
        let record = record?;
        let key = Key {
            offset: record.offset(),
            bytes: record.key().map(KeyBytes::Whole),
            is_tombstone: record.value_bytes().is_none(),
        };
        if !visit(key) {
            break;
        }
    }
    Ok(())
}

/// Reusable codec state and decompression buffer.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) decompressor: Decompressor,
    pub(crate) buffer: Vec<u8>,
    /// Initial hash state for long keys.
    long: LongHash,
    /// Whether the current batch is fully in memory, or `None` if it has not been read yet.
    is_buffered: Option<bool>,
}

impl Reader {
    /// Creates a reader that hashes keys with the seed of `map`.
    pub(crate) fn of(map: &OffsetMap) -> Self {
        Self {
            decompressor: Decompressor::default(),
            buffer: Vec::new(),
            long: map.hasher().begin(),
            is_buffered: None,
        }
    }

    /// Invalidates the buffered records. Call this before reading another batch.
    pub(crate) const fn next_batch(&mut self) {
        self.is_buffered = None;
    }

    /// Calls `visit` for each record of a batch until it returns `false`.
    ///
    /// A payload that decompresses to more than [`MAX_BUFFERED_BYTES`] is streamed.
    pub(crate) fn keys(
        &mut self,
        batch: &Batch<'_>,
        max_record_bytes: usize,
        visit: impl FnMut(Key<'_>) -> bool,
    ) -> Result<(), Corruption> {
        let Some(records) = self.inflate(batch, max_record_bytes)? else {
            return self.stream_keys(batch, max_record_bytes, visit);
        };
        visit_keys(records, visit)
    }

    /// Decompresses a batch. Returns `None` if it is too large to buffer.
    pub(crate) fn inflate<'b>(
        &'b mut self,
        batch: &Batch<'b>,
        max_record_bytes: usize,
    ) -> Result<Option<Records<'b>>, Corruption> {
        let limit = MAX_BUFFERED_BYTES.min(max_record_bytes);
        self.is_buffered = Some(false);
        match self.decompressor.inflate(&batch.skipping_crc(), limit, &mut self.buffer) {
            Ok(records) => {
                self.is_buffered = Some(true);
                Ok(Some(records))
            }
            Err(corruption) if matches!(corruption.kind(), CorruptKind::OutputLimit { .. }) => {
                Ok(None)
            }
            Err(corruption) => Err(corruption),
        }
    }

    /// Returns the records of the current batch, or `None` if it is too large to buffer. Reuses the
    /// buffer if [`keys`](Self::keys) has already decompressed the batch.
    pub(crate) fn buffered<'b>(
        &'b mut self,
        batch: &Batch<'b>,
        max_record_bytes: usize,
    ) -> Result<Option<Records<'b>>, Corruption> {
        match self.is_buffered {
            Some(true) => {}
            Some(false) => return Ok(None),
            None => return self.inflate(batch, max_record_bytes),
        }
        let is_plain = batch.header().attributes().codec() == Some(Codec::None);
        let payload = if is_plain { batch.payload() } else { &self.buffer };
        Records::new(batch.header(), payload, batch.payload_position()).map(Some)
    }

    fn stream_keys(
        &mut self,
        batch: &Batch<'_>,
        max_record_bytes: usize,
        mut visit: impl FnMut(Key<'_>) -> bool,
    ) -> Result<(), Corruption> {
        let Self { decompressor, buffer: buffered, long, .. } = self;
        let mut records = decompressor.records(&batch.skipping_crc(), max_record_bytes)?;
        loop {
            buffered.clear();
            let (mut hash, mut head) = (None, [0; 4]);
            let next = records.next_pieces(&mut |piece| {
                let RecordPiece::Key(bytes) = piece else { return };
                if hash.is_none() && buffered.len() + bytes.len() > MAX_BUFFERED_KEY_BYTES {
                    hash.insert(*long).update(buffered);
                    head.iter_mut()
                        .zip(buffered.iter().chain(bytes))
                        .for_each(|(to, byte)| *to = *byte);
                }
                match &mut hash {
                    Some(hash) => hash.update(bytes),
                    None => buffered.extend_from_slice(bytes),
                }
            });
            let Some(record) = next else { return Ok(()) };
            let record = record?;
            let bytes = record.key_bytes.map(|_| match hash {
                Some(hash) => KeyBytes::Hashed { hash: hash.finish(), head },
                None => KeyBytes::Whole(buffered),
            });
            let is_tombstone = record.value_bytes.is_none();
            if !visit(Key { offset: record.offset, bytes, is_tombstone }) {
                return Ok(());
            }
        }
    }

    /// Like [`keys`](Self::keys), for a magic 0 or 1 entry.
    pub(crate) fn legacy_keys(
        &mut self,
        entry: &LegacyEntry<'_>,
        mut visit: impl FnMut(Key<'_>) -> bool,
    ) -> Result<(), Corruption> {
        let records = self.decompressor.inflate_legacy(
            &entry.skipping_crc(),
            MAX_LEGACY_BYTES,
            &mut self.buffer,
        )?;
        for record in records {
            let record = record?;
            let (offset, is_tombstone) = (record.offset(), record.value().is_none());
            let bytes = record.key().map(KeyBytes::Whole);
            if !visit(Key { offset, bytes, is_tombstone }) {
                break;
            }
        }
        Ok(())
    }
}

/// Returns the type of a control batch's first record, or `None` if the batch is empty.
pub(crate) fn control_type(
    reader: &mut Reader,
    batch: &Batch<'_>,
    max_record_bytes: usize,
) -> Result<Option<i16>, Corruption> {
    let mut kind = Ok(None);
    reader.keys(batch, max_record_bytes, |key| {
        let bytes = key.bytes.as_ref().map(|bytes| match bytes {
            KeyBytes::Whole(bytes) => *bytes,
            KeyBytes::Hashed { head, .. } => &head[..],
        });
        kind = ControlRecord::type_of(bytes).map(Some);
        false
    })?;
    kind.map_err(|kind| kind.at(batch.payload_position()))
}

/// Maximum decompressed payload size that is buffered rather than streamed.
pub(crate) const MAX_BUFFERED_BYTES: usize = 4 << 20;

/// Maximum decompressed size of a magic 0 or 1 wrapper message, which cannot be streamed.
pub(crate) const MAX_LEGACY_BYTES: usize = alluvium_record_format::LegacyEntry::MAX_WRAPPED_BYTES;

/// Maximum key length that is buffered while streaming. Longer keys are hashed incrementally.
const MAX_BUFFERED_KEY_BYTES: usize = 64 << 10;

const _: () = assert!(MAX_BUFFERED_KEY_BYTES > crate::hash::KeyHasher::SHORT_BYTES);

#[cfg(test)]
mod tests {
    use alluvium_record_format::{BatchBuilder, BatchSettings, Codec, Position, RecordPiece};

    use super::{Batch, Offset, OffsetMap, Reader, control_type};

    #[test]
    fn control_type_is_read_from_a_key_of_any_length() {
        let map = OffsetMap::new(1 << 10, 0.9);
        for key_bytes in [4, 5 << 20] {
            let settings = BatchSettings::new(Offset::new(0)).codec(Codec::Zstd).control(true);
            let mut builder = BatchBuilder::new(settings);
            let mut key = vec![0; key_bytes];
            key[3] = 1;
            let (offset, key_bytes) = (Offset::new(0), Some(key_bytes));
            let start = RecordPiece::Start { offset, timestamp: None, key_bytes, rest_bytes: 2 };
            for piece in [start, RecordPiece::Key(&key), RecordPiece::Rest(&[1, 0])] {
                builder.append_piece(piece).unwrap();
            }
            let batch = Batch::parse(builder.finish().unwrap(), Position::new(0)).unwrap();
            let kind = control_type(&mut Reader::of(&map), &batch, usize::MAX);
            assert_eq!(kind.unwrap(), Some(1), "{key_bytes:?}");
        }
    }
}
