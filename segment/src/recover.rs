//! Recovers a single segment: truncates a torn tail and rebuilds the indexes.

use alluvium_record_format::{Offset, Position};

use crate::active::has_blocks_ahead;
use crate::error::{IoOp, SegmentError};
use crate::names::FileKind;
use crate::segment::Segment;
use crate::walk::Resync;

impl Segment {
    /// Verifies every batch, truncates a torn or preallocated tail, and rebuilds the offset and
    /// time indexes. Returns the number of truncated bytes.
    ///
    /// # Errors
    ///
    /// Returns `Refused`, and changes nothing, if a valid batch follows a corrupt one or has an
    /// offset that is out of order. `alluvium_recovery::load` repairs such a segment without
    /// destroying it. Also fails if the directory is read-only, the segment has a writer, or I/O
    /// fails.
    pub fn recover(&self) -> Result<u64, SegmentError> {
        self.dir().lock()?;
        let path = || self.path(FileKind::Log);
        let (end, next_offset) = self.valid_prefix()?;
        let truncated = self.while_sealed(|| {
            self.dir().remove_resume_point()?;
            let file = self.log_for_write()?;
            let stat = file.metadata().map_err(|e| SegmentError::file(IoOp::Stat, &path(), e))?;
            let len = u64::from(end.get());
            let _truncation = self.begin_truncation();
            self.publish_size(end.get());
            self.set_written_end(Offset::MAX);
            self.log().truncations().record(end.get());
            // After a power loss, even a sealed segment can have preallocated blocks.
            if stat.len() != len || has_blocks_ahead(&stat) {
                let cut = self.dir().io().set_spare_len(&file, &path, len);
                cut.map_err(|source| SegmentError::file(IoOp::SetLen, &path(), source))?;
            }
            self.log().mark_unsynced(end);
            Ok(stat.len().saturating_sub(len))
        })?;
        self.rebuild_indexes()?;
        // The entry of a truncated abort marker would hide the records that reuse its offsets.
        match self.truncate_aborted(next_offset) {
            Err(error) if !error.is_corruption() => Err(error),
            _ => Ok(truncated),
        }
    }

    /// Returns the position and the offset after the last valid batch, if only a torn tail follows.
    fn valid_prefix(&self) -> Result<(Position, Offset), SegmentError> {
        let (base, mut walker) = (self.base_offset(), self.walk(Position::new(0))?.verifying());
        let (mut end, mut next_offset) = (Position::new(0), base);
        loop {
            let entry = match walker.next_entry() {
                Ok(None) | Err(SegmentError::Corrupt { .. }) => None,
                entry => entry?,
            };
            let fits = |last: Offset| last >= next_offset && last.relative_to(base).is_some();
            let Some(entry) = entry.filter(|it| fits(it.last_offset())) else { break };
            next_offset = Offset::new(entry.last_offset().get().saturating_add(1));
            end = end.saturating_add_len(entry.bytes().len());
        }
        // With a base offset, the search finds legacy messages, but no batch of another segment.
        let found = [walker.resync(end, Some(base))?, walker.resync(end, None)?];
        if found.iter().all(|it| matches!(it, Resync::Zeros | Resync::Noise)) {
            return Ok((end, next_offset));
        }
        let reason =
            format!("batches follow the corruption at byte {end}; load the log to repair it");
        Err(SegmentError::refused(self.path(FileKind::Log), reason))
    }
}
