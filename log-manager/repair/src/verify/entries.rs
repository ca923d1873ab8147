//! Streams the entries of an index file.

use std::path::Path;

use alluvium_segment::BatchWalker;

use super::finding::{FindingKind, Findings};
use crate::log_file::position_of;
use crate::{LogFile, RepairError};

/// The number of entries per read when skipping padding.
const BLOCK_ENTRIES: usize = 4096;

/// An upper bound for any index: 34 bytes per 78-byte marker of a 2 GiB segment.
const MAX_INDEX_BYTES: u64 = 1 << 30;

/// An entry and its first byte in the file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot<T> {
    pub(super) at: u64,
    pub(super) entry: T,
}

/// The entries of an index file, in order.
#[derive(Debug)]
pub(super) struct Entries<'f> {
    file: &'f LogFile,
    reader: BatchWalker,
    position: u64,
    entry_len: usize,
    /// The number of zeroed slots since the last entry.
    padding: u64,
}

impl<'f> Entries<'f> {
    /// Creates a reader for entries of `entry_len` bytes.
    pub(super) fn new(file: &'f LogFile, entry_len: usize) -> Self {
        Self { file, reader: file.walker(MAX_INDEX_BYTES), position: 0, entry_len, padding: 0 }
    }

    pub(super) fn path(&self) -> &'f Path {
        self.file.path()
    }

    /// Parses the next entry. Returns `None` after the last complete one.
    pub(super) fn next<T>(
        &mut self,
        parse: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<Option<Slot<T>>, RepairError> {
        let at = self.position;
        let len = self.entry_len;
        let bytes = self.reader.bytes(position_of(self.position), len)?;
        if bytes.len() < len {
            return Ok(None);
        }
        let entry = parse(bytes);
        self.position += len as u64;
        Ok(entry.map(|entry| Slot { at, entry }))
    }

    /// Like [`next`](Self::next), but skips `padding`, the value of a zeroed slot.
    pub(super) fn next_skipping<T: PartialEq>(
        &mut self,
        padding: &T,
        parse: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Option<Slot<T>>, RepairError> {
        loop {
            let next = self.next(&parse)?;
            if next.as_ref().is_none_or(|slot| slot.entry != *padding) {
                return Ok(next);
            }
            self.padding += 1 + self.skip_zeros()?;
        }
    }

    /// Returns whether zeroed slots were skipped since the last entry.
    pub(super) const fn has_padding(&self) -> bool {
        self.padding > 0
    }

    /// Counts one zeroed slot as a real entry.
    pub(super) fn take_one_padding(&mut self) {
        self.padding = self.padding.saturating_sub(1);
    }

    /// Reports any padding before the entry at byte `at`.
    pub(super) fn report_inner_padding(
        &mut self,
        kind: FindingKind,
        at: u64,
        findings: &mut Findings,
    ) {
        let slots = std::mem::take(&mut self.padding);
        if slots > 0 {
            let detail = format_args!("an entry follows {slots} slots of zero padding");
            findings.add(kind, self.path(), at, detail);
        }
    }

    /// Reports trailing padding, unless the segment is active.
    pub(super) fn report_padding(&self, is_active: bool, findings: &mut Findings) {
        if self.padding > 0 && !is_active {
            let detail = format_args!("{} slots", self.padding);
            findings.add(FindingKind::IndexPadding, self.path(), None, detail);
        }
    }

    /// Skips zeroed slots and returns their count.
    fn skip_zeros(&mut self) -> Result<u64, RepairError> {
        let len = self.entry_len;
        let mut skipped = 0;
        loop {
            let bytes = self.reader.bytes(position_of(self.position), len * BLOCK_ENTRIES)?;
            let whole = bytes.len() / len;
            let zeros = leading_zeros(bytes) / len;
            self.position += (zeros * len) as u64;
            skipped += zeros as u64;
            if zeros < whole || whole == 0 {
                return Ok(skipped);
            }
        }
    }

    /// Reports bytes after the last complete entry.
    pub(super) fn finish(&self, findings: &mut Findings) {
        let spare = self.file.size_bytes().saturating_sub(self.position);
        if spare >= self.entry_len as u64 {
            let detail = format!("{spare} bytes past the maximum index size");
            findings.add(FindingKind::IndexLength, self.path(), self.position, detail);
        } else if spare > 0 {
            let detail = format!("{spare} bytes after the last complete entry");
            findings.add(FindingKind::IndexLength, self.path(), self.position, detail);
        }
    }
}

/// Counts the zeros at the start of `bytes`. Padding has megabytes, so it compares whole blocks.
fn leading_zeros(bytes: &[u8]) -> usize {
    static ZEROS: [u8; 1024] = [0; 1024];
    let blocks = bytes.chunks(ZEROS.len()).take_while(|block| **block == ZEROS).count();
    let skipped = blocks * ZEROS.len();
    skipped + bytes[skipped..].iter().take_while(|byte| **byte == 0).count()
}
