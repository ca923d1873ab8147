//! A batch borrowed from a reader, and the iterator over its records.

use std::ops::{ControlFlow, Range};
use std::path::Path;

use alluvium_record_format::{Entry, Offset};

use super::decoder::{Decoded, RecordDecoder};
use super::error::ReadError;
use super::record::{BatchMeta, RecordRef};

/// A batch with a valid CRC that has not been decompressed yet. Drop it to skip its records.
pub struct ReadBatch<'a> {
    pub(super) entry: Entry<'a>,
    pub(super) meta: &'a BatchMeta,
    pub(super) path: &'a Path,
    pub(super) offsets: Range<Offset>,
    pub(super) decoder: &'a mut RecordDecoder,
}

impl std::fmt::Debug for ReadBatch<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadBatch")
            .field("path", &self.path)
            .field("meta", self.meta)
            .finish_non_exhaustive()
    }
}

impl<'a> ReadBatch<'a> {
    /// Returns the batch metadata.
    #[must_use]
    pub const fn meta(&self) -> &'a BatchMeta {
        self.meta
    }

    /// Returns the batch as stored, including records outside the reader's range.
    #[must_use]
    pub const fn entry(&self) -> Entry<'a> {
        self.entry
    }

    /// Returns the path of the segment file.
    #[must_use]
    pub const fn path(&self) -> &'a Path {
        self.path
    }

    /// Decompresses the batch and returns the records that are in the reader's range.
    ///
    /// # Errors
    ///
    /// Returns `Corrupt` if the payload is invalid or exceeds the decompression limit.
    #[inline]
    pub fn records(self) -> Result<BatchRecords<'a>, ReadError> {
        let Self { entry, meta, path, offsets, decoder } = self;
        let decoded =
            decoder.decode(&entry, usize::MAX).map_err(ReadError::undecodable(path, meta))?;
        Ok(BatchRecords { decoded, meta, path, offsets })
    }

    /// Passes the records in the reader's range to `visit` until it breaks. Streams large batches.
    ///
    /// # Errors
    ///
    /// Returns `Corrupt` if the payload is invalid or a record exceeds the decompression limit.
    #[inline]
    pub fn visit<B>(
        self,
        mut visit: impl FnMut(RecordRef<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, ReadError> {
        let visited = self.decoder.visit_with(&self.entry, self.meta, |record| {
            if self.offsets.contains(&record.offset) {
                visit(record)
            } else {
                ControlFlow::Continue(())
            }
        });
        visited.map_err(ReadError::undecodable(self.path, self.meta))
    }
}

/// An iterator over the borrowed records of a [`ReadBatch`]. It ends after the first error.
pub struct BatchRecords<'a> {
    decoded: Decoded<'a>,
    meta: &'a BatchMeta,
    path: &'a Path,
    offsets: Range<Offset>,
}

impl std::fmt::Debug for BatchRecords<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BatchRecords")
            .field("path", &self.path)
            .field("meta", self.meta)
            .finish_non_exhaustive()
    }
}

impl<'a> Iterator for BatchRecords<'a> {
    type Item = Result<RecordRef<'a>, ReadError>;

    #[expect(clippy::inline_always, reason = "keeps the record decoder's state in registers")]
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let record = match &mut self.decoded {
                Decoded::Batch(records) => records.next()?.map(|it| RecordRef::new(&it, self.meta)),
                Decoded::Legacy(records) => {
                    // Advance a copy, so that the call does not force `self` into memory.
                    let mut copy = records.clone();
                    let record = copy.next()?;
                    *records = copy;
                    record.map(|it| RecordRef::legacy(&it, self.meta))
                }
            };
            match record {
                Ok(record) if self.offsets.contains(&record.offset) => return Some(Ok(record)),
                Ok(_) => {}
                Err(corruption) => {
                    return Some(Err(ReadError::undecodable(self.path, self.meta)(corruption)));
                }
            }
        }
    }
}
