//! Decodes the records of an entry of any codec and magic.

use std::ops::ControlFlow;

use alluvium_record_format::{
    CorruptKind, Corruption, Decompressor, Entry, LegacyRecords, Offset, Records, Timestamp,
};

use super::record::{BatchMeta, RecordRef};

pub(crate) const MAX_DECOMPRESSED_BYTES: usize = 256 << 20;

/// The largest payload that a visit decompresses whole, which is faster than streaming it.
const WHOLE_BYTES: usize = 4 << 20;

/// Decodes entries of any codec and magic, reusing its buffers.
pub struct RecordDecoder {
    decompressor: Decompressor,
    buffer: Vec<u8>,
    limit: usize,
}

impl std::fmt::Debug for RecordDecoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordDecoder").field("limit", &self.limit).finish_non_exhaustive()
    }
}

/// The records of a decompressed entry.
#[derive(Debug)]
pub(super) enum Decoded<'a> {
    Batch(Records<'a>),
    Legacy(LegacyRecords<'a>),
}

impl RecordDecoder {
    /// Creates a decoder with a size limit for one record, or one magic 0 or 1 wrapper.
    #[must_use]
    pub fn new(max_decompressed_bytes: usize) -> Self {
        Self {
            decompressor: Decompressor::new(),
            buffer: Vec::new(),
            limit: max_decompressed_bytes,
        }
    }

    /// Frees the buffer of decompressed records if it exceeds `bytes`.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        if self.buffer.capacity() > bytes {
            *self = Self::new(self.limit);
        }
    }

    /// Passes an entry's records to `visit` until it breaks. Returns the break value.
    ///
    /// A batch that decompresses to more than 4 MiB is streamed one record at a time.
    ///
    /// # Errors
    ///
    /// Fails if the CRC does not match, at the first fault in the payload, and at a record above
    /// the limit.
    #[inline]
    pub fn visit<B>(
        &mut self,
        entry: &Entry<'_>,
        visit: impl FnMut(RecordRef<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, Corruption> {
        self.visit_with(entry, &BatchMeta::of(entry), visit)
    }

    #[inline]
    pub(super) fn visit_with<B>(
        &mut self,
        entry: &Entry<'_>,
        meta: &BatchMeta,
        mut visit: impl FnMut(RecordRef<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, Corruption> {
        match (self.decode(entry, WHOLE_BYTES), entry) {
            (Ok(Decoded::Batch(records)), _) => {
                for record in records {
                    if let ControlFlow::Break(value) = visit(RecordRef::new(&record?, meta)) {
                        return Ok(Some(value));
                    }
                }
            }
            (Ok(Decoded::Legacy(records)), _) => {
                for record in records {
                    if let ControlFlow::Break(value) = visit(RecordRef::legacy(&record?, meta)) {
                        return Ok(Some(value));
                    }
                }
            }
            (Err(error), Entry::Batch(batch))
                if matches!(error.kind(), CorruptKind::OutputLimit { .. }) =>
            {
                let mut records = self.decompressor.records(batch, self.limit)?;
                while let Some(record) = records.next_record() {
                    if let ControlFlow::Break(value) = visit(RecordRef::new(&record?, meta)) {
                        return Ok(Some(value));
                    }
                }
            }
            (Err(error), _) => return Err(error),
        }
        Ok(None)
    }

    /// Decompresses a whole entry. `batch_limit` lowers the limit for magic 2.
    #[inline]
    pub(super) fn decode<'a>(
        &'a mut self,
        entry: &Entry<'a>,
        batch_limit: usize,
    ) -> Result<Decoded<'a>, Corruption> {
        let Self { decompressor, buffer, limit } = self;
        match entry {
            Entry::Batch(batch) => {
                decompressor.inflate(batch, batch_limit.min(*limit), buffer).map(Decoded::Batch)
            }
            Entry::Legacy(message) => {
                decompressor.inflate_legacy(message, *limit, buffer).map(Decoded::Legacy)
            }
            _ => Err(CorruptKind::magic(entry.magic()).at(entry.position())),
        }
    }

    /// Returns the offset of the first record at or after both `from` and `time`.
    #[inline]
    pub(super) fn find_time(
        &mut self,
        entry: &Entry<'_>,
        meta: &BatchMeta,
        from: Offset,
        time: Option<Timestamp>,
    ) -> Result<Option<Offset>, Corruption> {
        if time.is_none_or(|time| meta.is_before(time)) {
            return Ok(None);
        }
        self.visit(entry, |record| {
            let matches = record.offset >= from && record.timestamp >= time;
            if matches { ControlFlow::Break(record.offset) } else { ControlFlow::Continue(()) }
        })
    }
}

impl Default for RecordDecoder {
    /// Creates a decoder with a limit of 256 MiB.
    fn default() -> Self {
        Self::new(MAX_DECOMPRESSED_BYTES)
    }
}
