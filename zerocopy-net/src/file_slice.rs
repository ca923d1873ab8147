//! A byte range of a file to send.

use std::fs::File;
use std::sync::Arc;

use alluvium_segment::SegmentSlice;

/// A byte range of a regular file, usually converted from a [`SegmentSlice`].
///
/// The slice keeps the file open, so it remains readable after a rename or deletion.
#[derive(Clone, Debug)]
pub struct FileSlice {
    file: Arc<File>,
    position: u64,
    len: u64,
}

impl FileSlice {
    /// Creates a slice of the bytes `position..position + len` of `file`.
    #[must_use]
    pub const fn new(file: Arc<File>, position: u64, len: u64) -> Self {
        Self { file, position, len }
    }

    /// Returns the file.
    #[must_use]
    pub const fn file(&self) -> &Arc<File> {
        &self.file
    }

    /// Returns the position of the first unsent byte.
    #[must_use]
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// Returns the number of unsent bytes.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.len
    }

    /// Returns whether the length is zero.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Consumes the first `count` bytes.
    pub(crate) const fn advance(&mut self, count: u64) {
        debug_assert!(count <= self.len, "more was sent than the slice has");
        self.position = self.position.saturating_add(count);
        self.len = self.len.saturating_sub(count);
    }
}

impl From<&SegmentSlice> for FileSlice {
    fn from(slice: &SegmentSlice) -> Self {
        let position = u64::from(slice.position().get());
        Self::new(Arc::clone(slice.file()), position, u64::from(slice.len()))
    }
}

impl From<SegmentSlice> for FileSlice {
    fn from(slice: SegmentSlice) -> Self {
        Self::from(&slice)
    }
}
