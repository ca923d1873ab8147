//! Page cache residency of a segment's files.

use alluvium_record_format::Position;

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
        asked.map_err(|source| self.page_cache_error(FileKind::Log, source))
    }

    /// Returns which pages of one of the segment's files are cached.
    ///
    /// Returns `None` if the file does not exist; most segments have no transaction index. Index
    /// files are opened on each call.
    ///
    /// # Errors
    ///
    /// See [`Self::residency`].
    ///
    /// # Panics
    ///
    /// Panics for [`FileKind::Snapshot`], which is not a segment file.
    pub fn file_residency(&self, kind: FileKind) -> Result<Option<Residency>, SegmentError> {
        if kind == FileKind::Log {
            return self.residency().map(Some);
        }
        let path = self.path(kind);
        let file = match self.dir().io().open(&path, false) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(SegmentError::io(IoOp::Open, path, 0, source)),
        };
        let len = file.metadata().map_err(|source| self.page_cache_error(kind, source))?.len();
        let asked = page_cache::residency(&file, 0..len);
        asked.map(Some).map_err(|source| self.page_cache_error(kind, source))
    }

    fn page_cache_error(&self, kind: FileKind, source: std::io::Error) -> SegmentError {
        let (op, path) = (IoOp::PageCache, self.path(kind));
        SegmentError::Io { op, path, position: Position::new(0), source }
    }
}
