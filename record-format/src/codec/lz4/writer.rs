//! Writes each payload as one LZ4 frame, with the same frame options as Kafka.

use alloc::vec::Vec;

use lz4_flex::block::{CompressTable, compress_into_with_table, get_maximum_output_size};

use super::high::HighCompressor;
use super::{MAGIC, STORED, VERSION_1_INDEPENDENT};
use crate::codec::compress::Failed;

/// A streaming LZ4 frame encoder that buffers one block.
pub(in crate::codec) struct Writer {
    encoder: BlockEncoder,
    block: Vec<u8>,
    begun: bool,
}

/// Compresses independent blocks.
enum BlockEncoder {
    /// The output buffer is reused to avoid zeroing it for each block.
    Fast(CompressTable, Vec<u8>),
    High(HighCompressor, Vec<u8>),
}

impl Writer {
    /// Creates a writer. Level 9 selects the fast compressor, and all others high compression.
    pub(in crate::codec) fn new(level: i32) -> Self {
        let encoder = if level == FAST_LEVEL {
            BlockEncoder::Fast(CompressTable::default(), Vec::new())
        } else {
            BlockEncoder::High(HighCompressor::new(level), Vec::new())
        };
        Self { encoder, block: Vec::new(), begun: false }
    }

    pub(in crate::codec) fn write(
        &mut self,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Failed> {
        self.begin(out);
        let mut rest = bytes;
        loop {
            let missing = BLOCK_LEN.saturating_sub(self.block.len());
            let Some((part, after)) = rest.split_at_checked(missing) else { break };
            if self.block.is_empty() {
                self.encoder.append(part, out)?;
            } else {
                self.block.extend_from_slice(part);
                self.encoder.append(&self.block, out)?;
                self.block.clear();
            }
            rest = after;
        }
        self.block.extend_from_slice(rest);
        Ok(())
    }

    pub(in crate::codec) fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), Failed> {
        self.begin(out);
        if !self.block.is_empty() {
            self.encoder.append(&self.block, out)?;
        }
        out.extend_from_slice(&END_MARK);
        self.reset();
        Ok(())
    }

    pub(in crate::codec) fn reset(&mut self) {
        self.block.clear();
        self.begun = false;
    }

    fn begin(&mut self, out: &mut Vec<u8>) {
        if !self.begun {
            out.extend_from_slice(&MAGIC);
            out.extend_from_slice(&[VERSION_1_INDEPENDENT, BLOCKS_OF_64_KIB, HEADER_CHECKSUM]);
            self.begun = true;
        }
    }
}

impl BlockEncoder {
    /// Appends one length-prefixed block to `out`, uncompressed if compression does not shrink it.
    fn append(&mut self, block: &[u8], out: &mut Vec<u8>) -> Result<(), Failed> {
        let compressed = self.encode(block)?;
        let (flag, bytes) =
            if compressed.len() < block.len() { (0, compressed) } else { (STORED, block) };
        let size = u32::try_from(bytes.len()).map_err(|_detail| Failed)?;
        out.extend_from_slice(&(size | flag).to_le_bytes());
        out.extend_from_slice(bytes);
        Ok(())
    }

    fn encode(&mut self, block: &[u8]) -> Result<&[u8], Failed> {
        match self {
            Self::Fast(table, compressed) => {
                let max_len = get_maximum_output_size(block.len());
                if compressed.len() < max_len {
                    compressed.resize(max_len, 0);
                }
                let len = compress_into_with_table(block, compressed, table);
                compressed.get(..len.map_err(|_detail| Failed)?).ok_or(Failed)
            }
            Self::High(compressor, compressed) => {
                compressed.clear();
                compressor.compress(block, compressed);
                Ok(compressed)
            }
        }
    }
}

/// Kafka's default level, and the only one that selects the fast compressor.
const FAST_LEVEL: i32 = 9;
const BLOCK_LEN: usize = 64 << 10;
const BLOCKS_OF_64_KIB: u8 = 0x40;

/// The second byte of the xxHash32 of `60 40`.
const HEADER_CHECKSUM: u8 = 0x82;
const END_MARK: [u8; 4] = [0; 4];
