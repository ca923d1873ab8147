//! Keeps entries and padding distinct, because the file does not store the number of entries.

use core::sync::atomic::Ordering;
use std::os::unix::fs::FileExt;

use alluvium_platform::reclaim::retry_at;

use super::{IndexFile, Writer, u64_of, usize_of};
use crate::IndexError;
use crate::entry::TIME_ENTRY_LEN;

static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

impl IndexFile {
    /// Keeps only the first `entries` entries, without changing the file length.
    pub(crate) fn truncate(&self, writer: &mut Writer, entries: usize) {
        let old_end = u64_of(self.map.view().valid_bytes());
        let bytes = entries.saturating_mul(self.entry_len.into());
        self.map.truncate(u32::try_from(bytes).unwrap_or(u32::MAX));
        // A truncation must work during a shortage. The next flush reports one that lasts.
        self.has_stale_entries
            .fetch_or(self.erase_until(writer, old_end).is_err(), Ordering::Relaxed);
    }

    pub(crate) fn has_stale_entries(&self) -> bool {
        self.has_stale_entries.load(Ordering::Relaxed)
            && u64_of(self.map.view().valid_bytes()) < self.file_bytes()
    }

    /// Makes the file reopen with exactly the published entries.
    pub(super) fn settle_padding(&self, writer: &mut Writer) -> Result<(), IndexError> {
        let valid_bytes = u64_of(self.map.view().valid_bytes());
        if self.map.is_in_memory() || self.map.is_detached() || valid_bytes == self.file_bytes() {
            return Ok(());
        }
        let is_ambiguous = match self.len() {
            0 => self.is_one_time_slot(),
            1 => self.starts_with_zeros(writer)?,
            _ => false,
        };
        if is_ambiguous || self.has_stale_entries.load(Ordering::Relaxed) {
            self.set_len(writer, valid_bytes)?;
            self.has_stale_entries.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns whether zeros count as an entry, which they do as the only slot of a time index.
    fn is_one_time_slot(&self) -> bool {
        [self.map.file_bytes(), self.entry_len.into()] == [TIME_ENTRY_LEN; 2]
    }

    /// Reads the file, because the mapping of a file that was shortened externally would fault.
    fn starts_with_zeros(&self, writer: &Writer) -> Result<bool, IndexError> {
        let mut slot = vec![0; self.entry_len.into()];
        let read = self.reopen(writer)?.read_exact_at(&mut slot, 0);
        read.map(|()| ZEROS.starts_with(&slot)).map_err(|source| writer.io("read", 0, source))
    }

    fn erase_until(&self, writer: &mut Writer, end: u64) -> Result<(), IndexError> {
        let start = u64_of(self.map.view().valid_bytes());
        if start >= end {
            return Ok(());
        }
        if self.is_one_time_slot() {
            return self.set_len(writer, 0).map(drop);
        }
        let file = self.reopen(writer)?;
        (start..end).step_by(ZEROS.len()).try_for_each(|at| {
            let zeros = ZEROS.get(..usize_of(end.saturating_sub(at))).unwrap_or(&ZEROS);
            retry_at(&writer.path, || file.write_all_at(zeros, at))
                .map_err(|source| writer.io("write", at, source))
        })
    }
}
