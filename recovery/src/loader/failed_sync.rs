//! Keeps a load from trusting the pages that a failed sync left unwritten:
//! `docs/internals/recovery.md#after-a-failed-sync`.

use alluvium_record_format::Offset;
use alluvium_segment::{FileKind, SegmentFileName, Suffix, files};
use alluvium_sparse_index::OffsetIndex;

use super::LoadConfig;
use super::directory::Directory;
use super::tail::is_batch_of;
use crate::FileError;
use crate::durable::{read_start, repeat_lost_writes, sync_file};

/// The state files that can be written in place. Every other is synced before it gets its name.
const WRITTEN_IN_PLACE: [&str; 3] = [files::FIRST_SEGMENT, files::LOG_STATE, files::LEADER_EPOCHS];
/// A log file of at most this size is checked whole.
const SMALL_LOG_BYTES: u64 = 64 << 10;
/// An offset index is searched up to this fraction of its log's size.
const LOG_BYTES_PER_INDEX_BYTE: u64 = 256;

impl Directory {
    /// Repeats the lost writes of every file that is not known to be synced. Runs before the scan,
    /// so that the scan sees what the next flush makes durable.
    pub(super) fn distrust_cache(&mut self, config: &LoadConfig) -> Result<(), FileError> {
        if config.clean_shutdown {
            return Ok(());
        }
        let (io, dir) = (self.dir().io().clone(), self.path().clone());
        let synced = self.sync_evidence()?.synced_offset(config.recovery_point);
        // A roll at the recovery point has also changed the indexes of the segment before it.
        let first = self.bases().into_iter().rfind(|base| *base < config.recovery_point);
        let is_unflushed =
            |name: &SegmentFileName| name.suffix == Suffix::None && Some(name.offset) >= first;
        for name in self.names().into_iter().filter(is_unflushed) {
            let from = match self.resume_point().map_or(0, |it| it.bytes_of(name)) {
                0 if name.kind == FileKind::Log => self.synced_bytes(name, synced)?,
                // The load rewrites the end of an index that is still preallocated.
                1.. if name.kind != FileKind::Log && self.is_padded(name)? => continue,
                durable => durable,
            };
            repeat_lost_writes(&io, &self.dir().file_path(name), from)?;
        }
        for path in WRITTEN_IN_PLACE.map(|name| dir.join(name)) {
            // No flush syncs these again unless they change.
            if repeat_lost_writes(&io, &path, 0)? {
                sync_file(&io, &path)?;
            }
        }
        Ok(())
    }

    /// Returns whether an index ends in more zeros than any two entries have.
    fn is_padded(&self, index: SegmentFileName) -> Result<bool, FileError> {
        Ok(self.read_end(index, 68)?.1 == [0; 68])
    }

    /// Returns a position below which a log file has only offsets below `synced`.
    fn synced_bytes(&mut self, log: SegmentFileName, synced: Offset) -> Result<u32, FileError> {
        let (base, len) = (log.offset, self.len(log)?);
        if self.next_base(base).is_some_and(|next| next <= synced) {
            return Ok(u32::MAX);
        }
        if synced <= base || len <= SMALL_LOG_BYTES || !self.has(base, FileKind::OffsetIndex) {
            return Ok(0);
        }
        let path = self.dir().file_path(SegmentFileName::new(base, FileKind::OffsetIndex));
        let file = self.open_log(log)?;
        let max_bytes = usize::try_from(len / LOG_BYTES_PER_INDEX_BYTE).unwrap_or(0);
        let index = read_start(self.dir().io(), &path, max_bytes)?;
        let entry = OffsetIndex::new(base, &index).without_padding().lookup(synced);
        // The index is itself unsynced, so the batch must confirm the entry.
        let is_valid = entry.offset <= synced && is_batch_of(&file, entry, base)?;
        Ok(if is_valid { entry.position.get() } else { 0 })
    }
}
