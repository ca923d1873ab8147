//! Reads single batches from a segment.

use std::error::Error;
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;

use alluvium_record_format::{
    Batch, BatchHeader, Codec, Corruption, Decompressor, Position, Record,
};

use crate::{Hit, KeyHash};

/// The limit on one stored batch, and on one decompressed record.
pub(crate) const MAX_BATCH_BYTES: u32 = 512 << 20;
/// A reader releases a larger buffer after each call.
const MAX_KEPT_BYTES: usize = 2 << 20;

/// A file, or its content in memory.
pub trait ReadAt {
    /// Fills `buffer` with the bytes from `position` on.
    ///
    /// # Errors
    ///
    /// Returns `UnexpectedEof` if there are too few, or the error of the read.
    fn fill_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()>;
}

impl ReadAt for File {
    fn fill_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.read_exact_at(buffer, position)
    }
}

impl ReadAt for Vec<u8> {
    fn fill_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let bytes =
            usize::try_from(position).ok().and_then(|it| self.get(it..)?.get(..buffer.len()));
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Reads one batch per call, with one `pread`, and reuses its buffers.
#[derive(Debug, Default)]
pub struct BatchReader {
    buffer: Vec<u8>,
    decompressor: Decompressor,
}

impl BatchReader {
    /// Passes the records with `key` in the batch of `hit` to `visit`, oldest first.
    ///
    /// # Errors
    ///
    /// Fails like [`visit`](Self::visit), or with `InvalidData` if the batch contradicts `hit`.
    pub fn find(
        &mut self,
        segment: &dyn ReadAt,
        hit: Hit,
        key: &[u8],
        mut visit: impl FnMut(&Record<'_>),
    ) -> io::Result<()> {
        let is_confirmed = self.visit(segment, hit.position, hit.size_bytes, |_, record| {
            let is_match = record.key() == Some(key);
            if is_match {
                visit(record);
            }
            if record.offset() != hit.last_offset {
                return ControlFlow::Continue(());
            }
            ControlFlow::Break(is_match || record.key().map(KeyHash::of) == Some(KeyHash::of(key)))
        })?;
        if is_confirmed == Some(true) {
            return Ok(());
        }
        Err(invalid(format!("the key index is wrong about offset {}", hit.last_offset)))
    }

    /// Passes the records of the batch at `position` to `visit` until it breaks.
    ///
    /// # Errors
    ///
    /// Returns `InvalidData` if the batch is corrupt or exceeds 512 MiB, or the error of the read.
    pub fn visit<B>(
        &mut self,
        segment: &dyn ReadAt,
        position: Position,
        size_bytes: u32,
        mut visit: impl FnMut(&BatchHeader, &Record<'_>) -> ControlFlow<B>,
    ) -> io::Result<Option<B>> {
        let (len, mut large) = (size_bytes.min(MAX_BATCH_BYTES) as usize, Vec::new());
        let buffer = if len > MAX_KEPT_BYTES { &mut large } else { &mut self.buffer };
        buffer.resize(len.max(buffer.len()), 0);
        segment.fill_at(&mut buffer[..len], position.get().into())?;
        let batch = Batch::parse(&buffer[..len], position).map_err(invalid)?;
        visit_records(&mut self.decompressor, &batch, |it| visit(batch.header(), it))
            .map_err(invalid)
    }
}

/// Checks a batch's CRC, and passes its records to `visit` until it breaks.
pub(crate) fn visit_records<B>(
    decompressor: &mut Decompressor,
    batch: &Batch<'_>,
    mut visit: impl FnMut(&Record<'_>) -> ControlFlow<B>,
) -> Result<Option<B>, Corruption> {
    if batch.header().attributes().codec() == Some(Codec::None) {
        for record in batch.records()? {
            if let ControlFlow::Break(value) = visit(&record?) {
                return Ok(Some(value));
            }
        }
        return Ok(None);
    }
    let mut records = decompressor.records(batch, MAX_BATCH_BYTES as usize)?;
    while let Some(record) = records.next_record() {
        if let ControlFlow::Break(value) = visit(&record?) {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

pub(crate) fn invalid(cause: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}
