//! Checks an offset index during the scan of its segment.

use alluvium_record_format::{Offset, Position};
use alluvium_segment::EntryHead;
use alluvium_sparse_index::{OffsetEntry, OffsetIndex};

use super::entries::{Entries, Slot};
use super::finding::{FindingKind, Findings};
use super::segment::Content;
use crate::{LogFile, RepairError};

/// Compares each index entry with its batch when the scan reaches it.
#[derive(Debug)]
pub(super) struct OffsetIndexCheck<'f> {
    entries: Entries<'f>,
    base: Offset,
    /// The entry whose batch has not been reached.
    next: Option<Slot<OffsetEntry>>,
    /// The previous entry.
    before: Option<OffsetEntry>,
    /// An entry with a valid position whose offset must end a later batch.
    open: Option<Slot<OffsetEntry>>,
    /// The number of entries with the offset of a later batch.
    old_style: u64,
}

impl<'f> OffsetIndexCheck<'f> {
    /// Starts checking the index of the segment at `base`.
    pub(super) fn new(file: &'f LogFile, base: Offset) -> Result<Self, RepairError> {
        let mut check = Self {
            entries: Entries::new(file, OffsetIndex::ENTRY_LEN),
            base,
            next: None,
            before: None,
            open: None,
            old_style: 0,
        };
        check.read()?;
        Ok(check)
    }

    /// Compares the entries that point to or before this batch.
    pub(super) fn batch(
        &mut self,
        head: &EntryHead,
        content: Content,
        findings: &mut Findings,
    ) -> Result<(), RepairError> {
        self.close(head.base_offset, findings);
        while let Some(slot) = self.next
            && slot.entry.position <= head.position
        {
            self.order(slot, findings);
            if slot.entry.position < head.position {
                let detail =
                    format!("points to byte {}, where no batch begins", slot.entry.position);
                findings.add(FindingKind::IndexEntry, self.entries.path(), slot.at, detail);
            } else if !content.is_valid {
                // The offsets of a corrupt batch are unreliable.
            } else if slot.entry.offset > head.last_offset {
                self.open = Some(slot);
            } else if slot.entry.offset < head.last_offset {
                let detail = format!(
                    "lists offset {}, but the batch at byte {} ends at {}",
                    slot.entry.offset, slot.entry.position, head.last_offset
                );
                findings.add(FindingKind::IndexEntry, self.entries.path(), slot.at, detail);
            }
            self.read()?;
        }
        if self.open.take_if(|slot| slot.entry.offset == head.last_offset).is_some() {
            self.old_style += 1;
        }
        Ok(())
    }

    /// Returns whether the last compared entry lists `offset`.
    pub(super) fn is_at(&self, offset: Offset) -> bool {
        self.before.is_some_and(|it| it.offset == offset)
    }

    /// Reports the entries that remain after the last batch.
    pub(super) fn finish(
        mut self,
        is_active: bool,
        findings: &mut Findings,
    ) -> Result<(), RepairError> {
        self.close(Offset::MAX, findings);
        while let Some(slot) = self.next {
            self.order(slot, findings);
            let detail = format!("points to byte {}, past the last batch", slot.entry.position);
            findings.add(FindingKind::IndexEntry, self.entries.path(), slot.at, detail);
            self.read()?;
        }
        let path = self.entries.path();
        if self.old_style > 0 {
            findings.add(FindingKind::IndexOld, path, None, format!("{} entries", self.old_style));
        }
        self.entries.report_padding(is_active, findings);
        self.entries.finish(findings);
        Ok(())
    }

    /// Reports the open entry if no batch before `reached` matched it.
    fn close(&mut self, reached: Offset, findings: &mut Findings) {
        if let Some(slot) = self.open.take_if(|slot| slot.entry.offset < reached) {
            let detail = format!("no batch ends at offset {}", slot.entry.offset);
            findings.add(FindingKind::IndexEntry, self.entries.path(), slot.at, detail);
        }
    }

    fn order(&mut self, slot: Slot<OffsetEntry>, findings: &mut Findings) {
        let OffsetEntry { offset, position, .. } = slot.entry;
        if let Some(before) = self.before.replace(slot.entry)
            && (offset <= before.offset || position <= before.position)
        {
            let detail = format!(
                "offset {offset} at byte {position} is not above offset {} at byte {}",
                before.offset, before.position
            );
            findings.add(FindingKind::IndexEntry, self.entries.path(), slot.at, detail);
        }
        self.entries.report_inner_padding(FindingKind::IndexEntry, slot.at, findings);
    }

    /// Reads the next entry that is not padding.
    fn read(&mut self) -> Result<(), RepairError> {
        let (base, padding) = (self.base, OffsetEntry::new(self.base, Position::new(0)));
        let parse = |bytes: &[u8]| OffsetIndex::new(base, bytes).entry(0);
        self.next = self.entries.next_skipping(&padding, parse)?;
        Ok(())
    }
}
