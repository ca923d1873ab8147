//! A gzip reader that matches `java.util.zip.GZIPInputStream`. See `docs/format/codecs.md#gzip`.

mod writer;

use alloc::vec::Vec;

use flate2::{Decompress, FlushDecompress, Status};

pub(super) use self::writer::Writer;
use super::decode::{DecodeError, reserve};

/// Reads the members of one payload.
pub(crate) struct Reader<'s> {
    inflate: &'s mut Decompress,
    input: &'s [u8],
    /// Position of the next compressed byte.
    at: usize,
    /// Position from which Java's input buffer refills are counted.
    fills_from: usize,
    crc: crc32fast::Hasher,
    done: bool,
}

impl<'s> Reader<'s> {
    pub(super) fn open(inflate: &'s mut Decompress, input: &'s [u8]) -> Result<Self, DecodeError> {
        let at = header_len(input).ok_or(DecodeError::Malformed)?;
        inflate.reset(false);
        let crc = crc32fast::Hasher::new();
        Ok(Self { inflate, input, at, fills_from: at, crc, done: false })
    }

    pub(super) fn pull(&mut self, out: &mut Vec<u8>, room: usize) -> Result<usize, DecodeError> {
        while !self.done {
            reserve(out, 1, room);
            let rest = self.input.get(self.at..).unwrap_or_default();
            let (taken_before, len_before) = (self.inflate.total_in(), out.len());
            let status = self
                .inflate
                .decompress_vec(rest, out, FlushDecompress::None)
                .map_err(|_detail| DecodeError::Malformed)?;
            let taken = self.inflate.total_in().saturating_sub(taken_before);
            let taken = usize::try_from(taken).unwrap_or(usize::MAX);
            let piece = out.get(len_before..).unwrap_or_default();
            self.at = self.at.saturating_add(taken);
            self.crc.update(piece);
            let added = piece.len();
            if status == Status::StreamEnd {
                self.end_member()?;
            } else if added == 0 && (taken == 0 || taken == rest.len()) {
                return Err(DecodeError::Malformed);
            }
            if added > 0 {
                return Ok(added);
            }
        }
        Ok(0)
    }

    /// Verifies the trailer and continues with the next member if Java would.
    ///
    /// Java looks for another member if input remains past its buffer, or if the buffer holds more
    /// than 26 bytes. Otherwise it ignores the remaining bytes. It also ignores them if they do not
    /// start with a valid header.
    fn end_member(&mut self) -> Result<(), DecodeError> {
        let after = self.at.saturating_add(TRAILER_LEN);
        let trailer = self.input.get(self.at..after).ok_or(DecodeError::Malformed)?;
        let crc = core::mem::take(&mut self.crc).finalize().to_le_bytes();
        let [s0, s1, s2, s3, ..] = self.inflate.total_out().to_le_bytes();
        let (stored_crc, stored_size) =
            trailer.split_at_checked(4).ok_or(DecodeError::Malformed)?;
        if stored_crc != crc || stored_size != [s0, s1, s2, s3] {
            return Err(DecodeError::Malformed);
        }

        let fills = self.at.saturating_sub(self.fills_from).div_ceil(JAVA_BUFFER_LEN);
        let filled_to = self.fills_from.saturating_add(fills.saturating_mul(JAVA_BUFFER_LEN));
        let filled_to = filled_to.min(self.input.len());
        let buffered = filled_to.saturating_sub(self.at);
        if buffered <= 26 && self.input.len() <= filled_to.max(after) {
            self.done = true;
            return Ok(());
        }
        let next = self.input.get(after..).unwrap_or_default();
        let Some(header_len) = header_len(next) else {
            self.done = true;
            return Ok(());
        };
        self.inflate.reset(false);
        self.at = after.saturating_add(header_len);
        if self.at >= filled_to {
            self.fills_from = self.at;
        }
        Ok(())
    }
}

/// Returns the length of the member header at the start of `bytes`, or `None` if it is invalid or
/// truncated. Unknown flags are ignored.
fn header_len(bytes: &[u8]) -> Option<usize> {
    let (fixed, mut rest) = bytes.split_at_checked(HEADER_LEN)?;
    let [0x1f, 0x8b, 8, flags, ..] = *fixed else { return None };
    if flags & EXTRA != 0 {
        let (len, tail) = rest.split_first_chunk()?;
        rest = tail.get(usize::from(u16::from_le_bytes(*len))..)?;
    }
    for text in [NAME, COMMENT] {
        if flags & text != 0 {
            let end = rest.iter().position(|byte| *byte == 0)?;
            rest = rest.get(end.checked_add(1)?..)?;
        }
    }
    let mut len = bytes.len().checked_sub(rest.len())?;
    if flags & HEADER_CRC != 0 {
        let [low, high, ..] = crc32fast::hash(bytes.get(..len)?).to_le_bytes();
        if *rest.first_chunk()? != [low, high] {
            return None;
        }
        len = len.checked_add(2)?;
    }
    Some(len)
}

const HEADER_LEN: usize = 10;
const TRAILER_LEN: usize = 8;
const HEADER_CRC: u8 = 0x02;
const EXTRA: u8 = 0x04;
const NAME: u8 = 0x08;
const COMMENT: u8 = 0x10;

/// Size of the input buffer that Kafka configures for `GZIPInputStream`.
const JAVA_BUFFER_LEN: usize = 8 << 10;
