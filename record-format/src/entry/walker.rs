//! Finds entry boundaries. Rules: `docs/format/record-batch.md#walking`.

use super::Prefix;
use crate::{CorruptKind, Corruption, LegacyEntry, Position};

/// A cursor that finds entry boundaries from the first 17 bytes of each entry.
///
/// The caller supplies the bytes, so the same rules apply to files and buffers. The magic must be
/// 0, 1 or 2. Kafka's file reader, unlike its in-memory reader, accepts any magic.
///
/// A magic 0 or 1 message directly after a magic 2 batch must have a valid CRC. Otherwise it is a
/// batch with a corrupt magic, which the batch's own CRC does not cover.
///
/// # Examples
///
/// ```
/// # use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, Position, SimpleRecord};
/// use alluvium_record_format::Walker;
///
/// # let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
/// # builder.append(&SimpleRecord::new().value(b"v"))?;
/// let mut file = builder.finish()?.to_vec();
/// file.extend([0; 5]); // a torn tail
///
/// let mut walker = Walker::new(Position::new(0), Position::new(74));
/// let first = walker.step(&file)?.expect("an entry");
/// assert_eq!((first.magic(), first.size_bytes()), (2, 69));
/// assert!(walker.step(&file[69..]).is_err());
/// assert_eq!(walker.position(), Position::new(69));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Walker {
    position: Position,
    end: Position,
    seen_batch: bool,
}

impl Walker {
    /// Creates a walker over the byte range `start..end` of a file or buffer.
    #[must_use]
    pub const fn new(start: Position, end: Position) -> Self {
        Self { position: start, end, seen_batch: false }
    }

    /// Returns the position of the next entry, just after the last complete one.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }

    /// Returns the prefix of the entry at [`position`](Self::position) and advances past that
    /// entry. Returns `None` at the end of the range.
    ///
    /// `head` must start at that position and contain at least 17 bytes, or all remaining bytes.
    /// For a message directly after a batch, it must contain the whole message. After a `Magic`
    /// error, a file reader repeats the call with [`Prefix::size_bytes`] bytes.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::Truncated`] if the entry extends past the range,
    /// [`CorruptKind::Magic`] if `head` does not show such a message to be valid, and any error
    /// from [`Prefix::parse`]. The walker does not advance on error.
    pub fn step<'h>(&mut self, head: &'h [u8]) -> Result<Option<&'h Prefix>, Corruption> {
        let have = self.end.get().saturating_sub(self.position.get());
        if have == 0 {
            return Ok(None);
        }
        let prefix = Prefix::parse(head, self.position)?;
        // The size is computed in 64 bits, so a length field near 2^31 cannot wrap.
        let next = u32::try_from(prefix.size_bytes())
            .ok()
            .filter(|size| *size <= have)
            .and_then(|size| self.position.checked_add(size));
        let Some(next) = next else {
            let need = usize::try_from(prefix.size_bytes()).unwrap_or(usize::MAX);
            let have = usize::try_from(have).unwrap_or(usize::MAX);
            return Err(CorruptKind::Truncated { need, have }.at(self.position));
        };
        if self.seen_batch && prefix.magic() != 2 && !is_valid_message(head) {
            return Err(prefix.magic_error(self.position));
        }
        self.position = next;
        self.seen_batch = prefix.magic() == 2;
        Ok(Some(prefix))
    }
}

#[cold]
fn is_valid_message(bytes: &[u8]) -> bool {
    LegacyEntry::parse(bytes, Position::new(0)).is_ok_and(|it| it.verify_crc().is_ok())
}
