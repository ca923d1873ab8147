//! Splits a corrupt segment into valid entries and lost ranges.

use alluvium_record_format::{Corruption, Offset};
use alluvium_segment::{EntryHead, Resync, WalkStep};

use crate::log_file::position_of;
use crate::{LogFile, RepairError, ScanStep, Scanner};

/// A part of a log.
pub(super) enum Piece {
    /// An entry with a valid checksum.
    Valid(EntryHead),
    Lost(Loss),
}

/// A byte range that cannot be salvaged.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Loss {
    /// The first byte and the byte after the last.
    pub bytes: (u64, u64),
    /// The first and last offset according to the unverified header.
    pub offsets: Option<(Offset, Offset)>,
    /// Why the bytes were not copied.
    pub reason: String,
}

/// A scan that also searches inside entries with a bad checksum, whose length may be corrupt.
pub(super) struct Scan<'f> {
    file: &'f LogFile,
    walk: Scanner,
    /// The position up to which the search for valid batches has run.
    searched: u64,
}

impl<'f> Scan<'f> {
    pub(super) fn new(file: &'f LogFile) -> Self {
        Self { file, walk: Scanner::new(file, 0), searched: 0 }
    }

    /// Returns the scanner, for reading the current entry.
    pub(super) const fn walk(&mut self) -> &mut Scanner {
        &mut self.walk
    }

    /// Returns the next piece, or `None` at the end.
    pub(super) fn step(&mut self) -> Result<Option<Piece>, RepairError> {
        let lost = match self.walk.step()? {
            ScanStep::Entry(head) => match self.damage(&head)? {
                None => return Ok(Some(Piece::Valid(head))),
                Some(corruption) => {
                    let end = self.end_of(&head)?;
                    self.walk.0.seek(position_of(end));
                    Loss {
                        bytes: (u64::from(head.position.get()), end),
                        offsets: Some((head.base_offset, head.last_offset)),
                        reason: corruption.kind().to_string(),
                    }
                }
            },
            ScanStep::Corrupt { at, corruption, .. } => Loss {
                bytes: (at, self.walk.position().max(at)),
                offsets: None,
                reason: corruption.kind().to_string(),
            },
            ScanStep::Tail { at, left, .. } => Loss {
                bytes: (at, at + left),
                offsets: None,
                reason: "incomplete batch".to_owned(),
            },
            ScanStep::End => return Ok(None),
        };
        Ok(Some(Piece::Lost(lost)))
    }

    fn damage(&mut self, head: &EntryHead) -> Result<Option<Corruption>, RepairError> {
        Ok(self.walk.entry(head)?.and_then(|entry| entry.verify_crc()).err())
    }

    /// Returns the end of an entry with a bad checksum: its stated end, or an earlier valid batch
    /// if its length is corrupt. Each byte is searched once. Moves the scanner, to reuse its
    /// buffer.
    fn end_of(&mut self, head: &EntryHead) -> Result<u64, RepairError> {
        let (from, end) = (u64::from(head.position.get()) + 1, u64::from(head.end().get()));
        if self.searched < from && !self.is_followed(head)? {
            self.searched = match self.walk.0.resync(position_of(from), None)? {
                Resync::Entry(at) => at.get().into(),
                Resync::Zeros | Resync::Noise | Resync::Undecided => self.file.size_bytes(),
            };
        }
        Ok(if (from..end).contains(&self.searched) { self.searched } else { end })
    }

    /// Returns whether the next entry continues this entry's offsets, which confirms its length.
    /// This keeps batches embedded in record values from being salvaged.
    fn is_followed(&mut self, head: &EntryHead) -> Result<bool, RepairError> {
        let end = u64::from(head.end().get());
        if end == self.file.size_bytes() {
            return Ok(true);
        }
        let WalkStep::Entry(next) = self.walk.0.step()? else { return Ok(false) };
        let is_contiguous = head.last_offset.checked_add(1) == Some(next.base_offset);
        Ok(is_contiguous && self.damage(&next)?.is_none())
    }
}
