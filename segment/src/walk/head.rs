//! The result of one step of a walk.

use alluvium_record_format::{BatchHeader, Corruption, Offset, Position, Prefix, Timestamp};

/// The position of the timestamp in a v1 message.
const LEGACY_TIMESTAMP_AT: usize = 18;

/// The result of [`BatchWalker::step`](super::BatchWalker::step).
#[derive(Clone, Copy, Debug)]
#[expect(clippy::exhaustive_enums, reason = "a caller must handle every outcome")]
pub enum WalkStep {
    /// An entry that is complete according to its length field. The walker is now after it.
    Entry(EntryHead),
    /// Bytes that do not form a complete entry. The walker has not moved.
    Corrupt(Corruption),
    /// The end of the range.
    End,
}

/// The unverified header fields of an entry of any magic.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct EntryHead {
    /// The position of the first byte.
    pub position: Position,
    /// The total size.
    pub size_bytes: u32,
    /// The first offset. Magic 0 and 1 store only the last offset, which is repeated here.
    pub base_offset: Offset,
    /// The last offset.
    pub last_offset: Offset,
    /// The largest timestamp, if the entry states one.
    pub max_timestamp: Option<Timestamp>,
    /// The fields common to all formats.
    pub prefix: Prefix,
    /// The batch header, for magic 2.
    pub header: Option<BatchHeader>,
}

impl EntryHead {
    /// Returns the position after the entry.
    #[must_use]
    pub const fn end(&self) -> Position {
        Position::new(self.position.get().saturating_add(self.size_bytes))
    }

    #[inline]
    pub(super) fn parse(prefix: Prefix, bytes: &[u8], at: Position) -> Result<Self, Corruption> {
        let (header, last_offset, max_timestamp) = if prefix.magic() == 2 {
            let header = BatchHeader::parse(bytes, at)?;
            (Some(*header), header.last_offset(), header.max_timestamp())
        } else {
            let stored = bytes.get(LEGACY_TIMESTAMP_AT..).and_then(<[u8]>::first_chunk);
            let time = stored.map(|stored| i64::from_be_bytes(*stored));
            let time = time.filter(|time| prefix.magic() == 1 && *time != -1);
            (None, prefix.offset(), time.map(Timestamp::new))
        };
        let size_bytes = u32::try_from(prefix.size_bytes()).unwrap_or(u32::MAX);
        let (position, base_offset) = (at, prefix.offset());
        Ok(Self { position, size_bytes, base_offset, last_offset, max_timestamp, prefix, header })
    }
}
