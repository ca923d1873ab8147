//! An index entry, as a lookup returns it and as the file stores it.

use alluvium_record_format::{Offset, Position};
use zerocopy::big_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// Set in an entry's size if the batch's transaction has no marker in the segment.
pub(crate) const UNDECIDED: u32 = 1 << 31;

/// A batch that has a key with the requested hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Hit {
    /// The position of the batch in its segment.
    pub position: Position,
    /// The size of the batch.
    pub size_bytes: u32,
    /// The offset of the batch's last record with that hash.
    pub last_offset: Offset,
    /// `false` if the batch is transactional, and the indexed batches do not include its marker.
    pub is_committed: bool,
}

#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
pub(crate) struct Entry {
    pub(crate) hash: U32,
    pub(crate) position: U32,
    pub(crate) size: U32,
    pub(crate) offset: U32,
}

impl Entry {
    pub(crate) fn hit(self, base: Offset) -> Hit {
        Hit {
            position: Position::new(self.position.get()),
            size_bytes: self.size.get() & !UNDECIDED,
            last_offset: Offset::new(base.get().saturating_add(self.offset.get().into())),
            is_committed: self.size.get() & UNDECIDED == 0,
        }
    }
}
