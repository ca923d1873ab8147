//! A snappy reader for xerial framing or a single raw block. See `docs/format/codecs.md#snappy`.

mod writer;

use alloc::vec::Vec;

pub(super) use self::writer::Writer;
use super::decode::{DecodeError, reserve};

/// Reads the chunks of one payload.
pub(crate) struct Reader<'s> {
    rest: &'s [u8],
    framed: bool,
}

impl<'s> Reader<'s> {
    pub(super) fn open(input: &'s [u8]) -> Result<Self, DecodeError> {
        if input.is_empty() {
            return Err(DecodeError::Malformed);
        }
        // The version fields of the first header are ignored.
        match input.split_at_checked(HEADER_LEN) {
            Some((header, rest)) if header.starts_with(&MAGIC) => Ok(Self { rest, framed: true }),
            _ => Ok(Self { rest: input, framed: false }),
        }
    }

    pub(super) fn pull(&mut self, out: &mut Vec<u8>, room: usize) -> Result<usize, DecodeError> {
        while let Some(chunk) = self.next_chunk()? {
            let added = decode(chunk, out, room)?;
            if added > 0 {
                return Ok(added);
            }
        }
        Ok(0)
    }

    /// Returns the next raw block. Up to three trailing bytes are ignored.
    fn next_chunk(&mut self) -> Result<Option<&'s [u8]>, DecodeError> {
        if !self.framed {
            let block = core::mem::take(&mut self.rest);
            return Ok((!block.is_empty()).then_some(block));
        }
        while let Some((len, rest)) = self.rest.split_first_chunk() {
            if *len == MAGIC_HEAD {
                self.skip_header()?;
                continue;
            }
            let len = i32::from_be_bytes(*len);
            let len = usize::try_from(len).map_err(|_negative| DecodeError::Malformed)?;
            let (chunk, rest) = rest.split_at_checked(len).ok_or(DecodeError::Malformed)?;
            self.rest = rest;
            return Ok(Some(chunk));
        }
        Ok(None)
    }

    /// Skips the header of a concatenated stream.
    fn skip_header(&mut self) -> Result<(), DecodeError> {
        let (header, rest) =
            self.rest.split_at_checked(HEADER_LEN).ok_or(DecodeError::Malformed)?;
        let version = header.strip_prefix(&MAGIC).and_then(<[u8]>::first_chunk);
        if version.is_none_or(|version| i32::from_be_bytes(*version) < 1) {
            return Err(DecodeError::Malformed);
        }
        self.rest = rest;
        Ok(())
    }
}

/// Decodes one raw block and appends it to `out`.
fn decode(block: &[u8], out: &mut Vec<u8>, room: usize) -> Result<usize, DecodeError> {
    if block.is_empty() {
        return Err(DecodeError::Malformed);
    }
    // The declared length is untrusted, so bound it before allocating.
    let claimed = snap::raw::decompress_len(block).map_err(|_detail| DecodeError::Malformed)?;
    if claimed > block.len().saturating_mul(MAX_EXPANSION) {
        return Err(DecodeError::Malformed);
    }
    if claimed > room {
        return Err(DecodeError::TooLong);
    }
    let start = out.len();
    reserve(out, claimed, room);
    out.resize(start.saturating_add(claimed), 0);
    let into = out.get_mut(start..).unwrap_or_default();
    match snap::raw::Decoder::new().decompress(block, into) {
        Ok(added) => Ok(added),
        Err(_detail) => {
            out.truncate(start);
            Err(DecodeError::Malformed)
        }
    }
}

const MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
const MAGIC_HEAD: [u8; 4] = *b"\x82SNA";

/// Size of the xerial header: magic, version and minimum compatible version.
const HEADER_LEN: usize = 16;

/// Maximum compression ratio: a 64-byte copy is encoded in three bytes.
const MAX_EXPANSION: usize = 22;
