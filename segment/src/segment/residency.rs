//! Page cache residency of a segment's log file.

use super::Segment;
use crate::error::{IoOp, SegmentError};
use crate::names::FileKind;
use crate::page_cache::{self, Residency};

impl Segment {
    /// Returns which pages of the log file are cached, up to the current size.
    ///
    /// Does not read the file or change the cache. See [`page_cache::residency`] for the cost.
    ///
    /// # Errors
    ///
    /// Returns `Gone` or `Io`. The kind is `PermissionDenied` if the caller neither owns the file
    /// nor has write access.
    pub fn residency(&self) -> Result<Residency, SegmentError> {
        let log = self.log_file()?;
        let asked = page_cache::residency(&log, 0..u64::from(self.size_bytes()));
        asked.map_err(|source| {
            SegmentError::io(IoOp::PageCache, self.path(FileKind::Log), 0, source)
        })
    }
}
