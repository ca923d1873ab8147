//! Lets a higher crate lower its stored offsets when a log without an owner is truncated.

use std::io;

use super::PartitionDir;
use crate::error::IoOp;
use crate::{Offset, Segment, SegmentError, Suffix};

pub(super) type TruncationHook = fn(&PartitionDir, Offset) -> io::Result<()>;

impl PartitionDir {
    /// Makes [`ActiveSegment::truncate_to`](crate::ActiveSegment::truncate_to) call `hook` with the
    /// new log end offset, before it changes a file. An error aborts the truncation.
    ///
    /// If the log ends at a lower offset, `hook` is called again afterwards. It is not called while
    /// the directory has an [`Owner`](super::Owner). A directory keeps its first hook.
    pub fn set_truncation_hook(&self, hook: fn(&Self, Offset) -> io::Result<()>) {
        self.truncation_hook.get_or_init(|| hook);
    }

    /// Calls [`DirLock::serialize`](crate::DirLock::serialize), unless the directory is read-only.
    #[must_use]
    pub fn serialize_siblings(&self) -> impl Sized + '_ {
        self.writable.as_ref().map(|(_, lock)| lock.serialize())
    }
}

impl Segment {
    /// Tells the truncation hook that the log ends at `end`, if this is its last segment.
    pub(crate) fn announce_end(&self, end: Offset) -> Result<(), SegmentError> {
        let dir = self.dir();
        if let Some(hook) = dir.truncation_hook.get()
            && !dir.has_owner()
            && self.suffix() == Suffix::None
            && dir.base_offsets()?.last() == Some(&self.base_offset())
        {
            hook(dir, end).map_err(|it| SegmentError::io(IoOp::Write, dir.path(), 0, it))?;
        }
        Ok(())
    }
}
