//! The steps in which an index file grows, chosen so that an append waits for no write.

use std::fs::File;

use alluvium_platform::cache::page_bytes;
use alluvium_platform::file::{MappedWrites, is_on_btrfs, is_on_xfs};

/// How appends extend an index file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Growth {
    /// To the last whole entry of a page.
    Pages,
    /// To a length of whole pages and whole entries. To extend a file that ends inside a block, XFS
    /// writes that block and waits for it.
    AlignedPages,
    /// By each entry, which needs neither `fallocate` nor a trim. On Btrfs, both calls write the
    /// last dirty block and wait for it.
    Entries,
}

impl Growth {
    /// Returns the growth for the file system of `file`. `writes` saves most of them a system call.
    pub(super) fn of(file: &File, writes: MappedWrites) -> Self {
        match writes {
            MappedWrites::Prefaulted if is_on_xfs(file) => Self::AlignedPages,
            MappedWrites::CopyOnWrite if is_on_btrfs(file) => Self::Entries,
            _ => Self::Pages,
        }
    }

    /// Returns the unit to which a new length is rounded up.
    pub(super) fn unit(self, entry_len: u8) -> u64 {
        match self {
            Self::Pages => page_bytes(),
            // The page size is a multiple of the entry length's even part.
            Self::AlignedPages => {
                page_bytes().saturating_mul((entry_len >> entry_len.trailing_zeros()).into())
            }
            Self::Entries => entry_len.into(),
        }
    }
}
