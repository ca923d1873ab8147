//! The chunk index of a compressed `.log` object.

use std::ops::Range;

use alluvium_record_format::{Codec, Decompressor};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf, Bytes};

use super::ChunkIndexJson;
use crate::error::Fault;
use crate::json::invalid;

const MAX_CHUNK_BYTES: u32 = 64 << 20;
const MAX_CHUNKS: usize = 1 << 20;

/// Maps positions in the original file to zstd frames.
#[derive(Debug)]
pub(crate) struct Chunks {
    chunk_bytes: u32,
    file_bytes: u32,
    /// The stored position of each frame, followed by the object's size.
    bounds: Vec<u64>,
}

impl Chunks {
    pub(super) fn parse(index: &ChunkIndexJson) -> Result<Self, Fault> {
        let file_bytes = index.original_file_size;
        let chunk_bytes = index.original_chunk_size.min(file_bytes.max(1));
        if !(1..=MAX_CHUNK_BYTES).contains(&chunk_bytes) {
            return Err(Fault::corrupt("`originalChunkSize` must be between 1 byte and 64 MiB"));
        }
        let count = file_bytes.div_ceil(chunk_bytes) as usize;
        if count > MAX_CHUNKS {
            return Err(Fault::Corrupt(format!("{count} chunks exceed the limit of {MAX_CHUNKS}")));
        }
        // Above zstd's worst-case expansion.
        let max_frame = u64::from(chunk_bytes + chunk_bytes / 128 + 128);
        let table = index.transformed_chunks.as_deref();
        let bounds = table.and_then(|table| decode_bounds(table, count, max_frame));
        Ok(Self {
            chunk_bytes,
            file_bytes,
            bounds: bounds.ok_or_else(|| invalid("transformedChunks"))?,
        })
    }

    pub(crate) const fn chunk_bytes(&self) -> u32 {
        self.chunk_bytes
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.bounds.last().copied().unwrap_or(0)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of_val(&*self.bounds)
    }

    /// Returns the part of the object that holds `range`, which must be within the file.
    pub(crate) fn stored_range(&self, range: &Range<u32>) -> Range<u64> {
        let chunks = self.covering(range);
        self.bounds[chunks.start as usize]..self.bounds[chunks.end as usize]
    }

    /// Returns `range` of the file, given the bytes of its [`stored_range`](Self::stored_range).
    pub(crate) fn decompress(&self, range: &Range<u32>, mut stored: Bytes) -> Result<Bytes, Fault> {
        let (mut decompressor, mut chunk) = (Decompressor::new(), Vec::new());
        let mut out = Vec::with_capacity(range.len());
        for index in self.covering(range) {
            let frame = self.bounds[index as usize + 1] - self.bounds[index as usize];
            let frame = stored.split_to(frame.try_into().map_err(Fault::corrupt)?);
            let start = index * self.chunk_bytes;
            let size = self.chunk_bytes.min(self.file_bytes - start) as usize;
            let result = decompressor.decompress(Codec::Zstd, &frame, size, &mut chunk);
            if result.is_err() || chunk.len() != size {
                return Err(Fault::Corrupt(format!(
                    "chunk {index} is not {size} bytes of zstd data"
                )));
            }
            chunk.truncate((range.end - start) as usize);
            out.extend_from_slice(&chunk[range.start.saturating_sub(start) as usize..]);
        }
        Ok(out.into())
    }

    const fn covering(&self, range: &Range<u32>) -> Range<u32> {
        range.start / self.chunk_bytes..range.end.div_ceil(self.chunk_bytes)
    }
}

fn decode_bounds(text: &str, count: usize, max_frame: u64) -> Option<Vec<u64>> {
    let (packed, mut table) = (BASE64_STANDARD.decode(text).ok()?, Vec::new());
    Decompressor::new().decompress(Codec::Zstd, &packed, 9 + 4 * count, &mut table).ok()?;
    let mut table = &table[..];
    let mut next = |width: usize| table.try_get_uint(width).ok();
    if next(4)? != count as u64 {
        return None;
    }
    let (base, width) = if count > 1 { (next(4)?, next(1)?) } else { (0, 4) };
    let width = usize::try_from(width).ok().filter(|width| (1..=4).contains(width))?;
    let mut bounds = vec![0; count + 1];
    for index in 1..=count {
        let size = if index < count { base + next(width)? } else { next(4)? };
        if !(1..=max_frame).contains(&size) {
            return None;
        }
        bounds[index] = bounds[index - 1] + size;
    }
    Some(bounds)
}
