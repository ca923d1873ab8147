//! Searches the bytes after a corruption for a valid batch.

use alluvium_record_format::Offset;

use super::window::{Window, to_usize};
use super::{LogFile, Step, Walk};
use crate::FileError;

/// The offset, length and magic of an entry are within this many bytes, in every format.
const PREFIX_BYTES: usize = 17;

/// The number of positions tested per read.
const STRIDE: usize = 64 << 10;

static ZEROS: [u8; STRIDE + PREFIX_BYTES - 1] = [0; STRIDE + PREFIX_BYTES - 1];

/// Returns whether an entry with a valid CRC starts at or after `from`.
///
/// The search takes linear time: once false candidates have cost four times the searched range
/// plus 16 MiB, it returns `true`, so that the caller keeps the bytes.
pub(crate) fn has_valid_batch(file: &LogFile, from: u32, base: Offset) -> Result<bool, FileError> {
    let mut walk = Walk::content(file, from);
    loop {
        match walk.step()? {
            Step::Batch(_) => return Ok(true),
            Step::Bad(..) => {}
            Step::Damage(_) | Step::End => break,
        }
    }
    // A length field may be corrupt, so try every position.
    let range = to_usize(file.len().saturating_sub(from));
    let mut budget = range.saturating_mul(4).saturating_add(16 << 20);
    let mut window = Window::new(file);
    for start in (from..file.len()).step_by(STRIDE) {
        let block = window.bytes(start, ZEROS.len(), ZEROS.len())?;
        let block = block.get(..ZEROS.len()).unwrap_or(block);
        if ZEROS.starts_with(block) {
            continue;
        }
        for (at, prefix) in (start..).zip(block.windows(PREFIX_BYTES)) {
            let room = file.len().saturating_sub(at);
            let Some(len) = plausible_length(prefix, base).filter(|len| *len < room) else {
                continue;
            };
            walk.jump(at);
            budget = budget.saturating_sub(to_usize(len));
            if budget == 0 || matches!(walk.step()?, Step::Batch(_)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the length field, if `prefix` could start an entry of the segment at `base`.
fn plausible_length(prefix: &[u8], base: Offset) -> Option<u32> {
    prefix.last().filter(|magic| **magic <= 2)?;
    let (offset, rest) = prefix.split_first_chunk()?;
    Offset::new(i64::from_be_bytes(*offset)).relative_to(base)?;
    Some(u32::from_be_bytes(*rest.first_chunk()?)).filter(|len| *len > 0)
}
