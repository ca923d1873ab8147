//! The records of an entry, whatever its codec and magic.

use alluvium_record_format::{
    Batch, Codec, CorruptKind, Corruption, Decompressor, LegacyEntry, LegacyRecords, OffsetRange,
    RecordStream,
};

/// The largest record that is stepped over: Kafka's default of `max.decompressed.message.bytes`.
const MAX_RECORD_BYTES: usize = 2_147_483_639;

/// The largest record that is shown, and held for that: some KiB on the disk may inflate to this.
const SHOWN_RECORD_BYTES: usize = 256 << 20;

/// The largest set of messages in a wrapper of magic 0 or 1 that is inflated. Wrappers were at
/// most `message.max.bytes` long when they were written.
const MAX_WRAPPER_BYTES: usize = 64 * 1024 * 1024;

/// Payloads that inflate to no more are checked in one piece, which is faster.
const ONE_PIECE_BYTES: usize = 4 * 1024 * 1024;

/// Decompresses batches, and keeps its buffers from one to the next.
///
/// Memory is bounded by the largest record, whatever a payload inflates to.
#[derive(Debug, Default)]
pub struct PayloadReader {
    decompressor: Decompressor,
    buffer: Vec<u8>,
}

impl PayloadReader {
    /// The records of a batch, one by one: of [`SHOWN_RECORD_BYTES`] at most, each held.
    pub fn records<'s>(&'s mut self, batch: &Batch<'s>) -> Result<RecordStream<'s>, Corruption> {
        self.decompressor.records(batch, SHOWN_RECORD_BYTES)
    }

    /// The records of a batch, to be read by their parts alone: none of them is held.
    fn parts<'s>(&'s mut self, batch: &Batch<'s>) -> Result<RecordStream<'s>, Corruption> {
        self.decompressor.records(batch, MAX_RECORD_BYTES)
    }

    /// The messages of an entry of magic 0 or 1.
    pub fn legacy_records<'b>(
        &'b mut self,
        entry: &LegacyEntry<'b>,
    ) -> Result<LegacyRecords<'b>, Corruption> {
        self.decompressor.inflate_legacy(entry, MAX_WRAPPER_BYTES, &mut self.buffer)
    }

    /// Parses all records. Returns their offset range, unless the batch is empty or is streamed.
    pub(super) fn check(&mut self, batch: &Batch<'_>) -> Result<Option<OffsetRange>, Corruption> {
        if batch.header().attributes().codec() == Some(Codec::None) {
            return batch.records()?.check_offsets();
        }
        match self.decompressor.inflate(batch, ONE_PIECE_BYTES, &mut self.buffer) {
            Err(corruption) if matches!(corruption.kind(), CorruptKind::OutputLimit { .. }) => {}
            records => return records?.check_offsets(),
        }
        let mut records = self.parts(batch)?;
        while let Some(record) = records.next_partial() {
            record?;
        }
        Ok(None)
    }

    /// Bytes of the payload of a batch once inflated, counted piece by piece.
    pub fn decompressed_bytes(&mut self, batch: &Batch<'_>) -> Result<u64, CorruptKind> {
        let codec = batch.header().attributes().codec().unwrap_or_default();
        if codec == Codec::None || batch.header().record_count() == 0 {
            return Ok(batch.payload().len() as u64);
        }
        let mut decoder = self.decompressor.decoder(codec, batch.payload())?;
        let mut bytes = 0;
        loop {
            self.buffer.clear();
            match decoder.pull(&mut self.buffer)? {
                0 => return Ok(bytes),
                count => bytes += count as u64,
            }
        }
    }

    /// Records with a key and no value, up to the first that cannot be read. Keys and values are
    /// stepped over: a record takes no memory, however large it is.
    pub fn tombstones(&mut self, batch: &Batch<'_>) -> u64 {
        let Ok(mut records) = self.parts(batch) else { return 0 };
        let mut count = 0;
        while let Some(Ok(record)) = records.next_partial() {
            count += u64::from(record.key_bytes.is_some() && record.value_bytes.is_none());
        }
        count
    }
}
