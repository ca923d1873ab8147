//! Completes a roll at the recovery point.
//!
//! A roll trims the previous segment's files and adds its last time index entry. If that segment
//! was already flushed, a power failure can undo these changes although its records are intact.

use alluvium_record_format::Offset;
use alluvium_segment::{FileKind, SegmentFileName};

use super::{Change, Loader, Reason};
use crate::FileError;
use crate::scan::is_zero_from;

impl Loader<'_> {
    /// Trims the preallocated space of the sealed segment `base..next`, if it ends at the recovery
    /// point after an unclean shutdown. Returns whether its indexes must be rebuilt.
    pub(super) fn finish_last_roll(
        &mut self,
        base: Offset,
        next: Offset,
    ) -> Result<bool, FileError> {
        let config = self.config;
        if config.clean_shutdown || next != config.recovery_point || next <= self.log_start_offset {
            return Ok(false);
        }
        let log = SegmentFileName::new(base, FileKind::Log);
        let tail = self.directory.tail(log)?;
        if let Some(last) = tail.last.filter(|_| tail.damage.is_some() && tail.next_offset >= next)
        {
            let file = self.directory.open_log(log)?;
            if is_zero_from(&file, last.end())? {
                let (from_bytes, to_bytes) = (file.len().into(), last.end().get().into());
                let change = Change::Cut { file: log, from_bytes, to_bytes };
                self.directory.change_synced(change, Reason::Excess)?;
            }
        }
        Ok(!tail.index_fits
            || self.directory.is_time_index_torn(base)?
            || self.directory.last_indexed_timestamp(base)? < tail.max_timestamp)
    }
}
