//! Applies the `Walker`'s rule for a message after a batch without buffering the message.

use alluvium_record_format::{CorruptKind, Corruption, Position, Prefix, Walker, crc32_append};

use super::{HEADER_BLOCK_BYTES, LEGACY_CRC_START, to_usize};
use crate::error::SegmentError;

/// Returns whether `walker` has reported `error` for a magic 0 or 1 message with a valid CRC. Its
/// next step then accepts the message. `read` fills a buffer from a position.
#[cold]
pub(crate) fn admit_message(
    walker: &mut Walker,
    end: u32,
    error: Corruption,
    read: impl Fn(&mut [u8], u32) -> Result<usize, SegmentError>,
) -> Result<bool, SegmentError> {
    if !matches!(error.kind(), CorruptKind::Magic { found: 0 | 1, .. }) {
        return Ok(false);
    }
    let (at, mut buffer) = (walker.position(), vec![0; HEADER_BLOCK_BYTES]);
    let restarted = Walker::new(at, Position::new(end));
    let (mut after, len) = (restarted.clone(), read(&mut buffer[..Prefix::LEN], at.get())?);
    let Ok(Some(&prefix)) = after.step(&buffer[..len]) else { return Ok(false) };
    let (message_end, mut crc) = (after.position().get(), 0);
    let covered = at.saturating_add_len(LEGACY_CRC_START).get()..message_end;
    for from in covered.step_by(HEADER_BLOCK_BYTES) {
        let block = &mut buffer[..to_usize(message_end - from).min(HEADER_BLOCK_BYTES)];
        if read(block, from)? < block.len() {
            return Ok(false);
        }
        crc = crc32_append(crc, block);
    }
    let is_valid = crc == prefix.legacy_crc();
    if is_valid {
        *walker = restarted;
    }
    Ok(is_valid)
}
