//! Limits a search for which the writers of other logs wait.

use std::cell::Cell;

/// The most segment bytes that a quick search indexes or scans.
const QUICK_BYTES: u64 = 512 << 10;

/// The work that a search may still do. The default is unlimited.
#[derive(Debug, Default)]
pub(super) struct Effort {
    left_bytes: Option<Cell<u64>>,
}

impl Effort {
    /// Returns the limit of a search that neither writes an index nor reads the bucket.
    pub(super) const fn quick() -> Self {
        Self { left_bytes: Some(Cell::new(QUICK_BYTES)) }
    }

    pub(super) const fn is_quick(&self) -> bool {
        self.left_bytes.is_some()
    }

    /// Deducts `bytes`, or returns `None` if fewer are left.
    pub(super) fn spend(&self, bytes: u64) -> Option<()> {
        if let Some(left) = &self.left_bytes {
            left.set(left.get().checked_sub(bytes)?);
        }
        Some(())
    }
}
