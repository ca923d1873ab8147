//! Deletes the resume point, which a truncation invalidates.

use super::PartitionDir;
use crate::error::IoOp;
use crate::{SegmentError, files};

impl PartitionDir {
    /// Durably deletes the log's resume point, if it has one. The next recovery scans from the
    /// start of a segment. Truncating a segment calls this first.
    ///
    /// # Errors
    ///
    /// Returns `ReadOnly`, or `Io` if the file cannot be deleted.
    pub fn remove_resume_point(&self) -> Result<(), SegmentError> {
        self.lock()?;
        let path = self.path().join(files::RESUME_POINT);
        self.io().discard(&path).map_err(|it| SegmentError::file(IoOp::Remove, &path, it))
    }
}
