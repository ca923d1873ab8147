//! Checks an offset index during the scan of its segment.

use alluvium_record_format::{Offset, Position};
use alluvium_segment::EntryHead;
use alluvium_sparse_index::{OffsetEntry, OffsetIndex, TimeSkip};

use super::entries::{Entries, Slot};
use super::finding::{FindingKind, Findings};
use super::segment::Content;
use crate::{LogFile, RepairError};

/// Compares each index entry with its batch when the scan reaches it.
///
/// Accepts only the offsets that a broker writes: `docs/format/offset-index.md#older-brokers`.
/// Another offset can be the only evidence of a corrupt base offset, which no checksum covers.
#[derive(Debug)]
pub(super) struct OffsetIndexCheck<'f> {
    entries: Entries<'f>,
    base: Offset,
    /// The entry whose batch has not been reached.
    next: Option<Slot<OffsetEntry>>,
    /// The previous entry.
    before: Option<OffsetEntry>,
    /// The position in the entry that precedes `before`.
    earlier_position: Position,
    /// An entry with a valid position whose offset must end a later batch.
    open: Option<Slot<OffsetEntry>>,
    /// The number of entries that only an older broker writes.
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
            earlier_position: Position::new(0),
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
        self.close(head, content, findings);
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
            } else if slot.entry.offset == head.last_offset {
                // Current brokers write only this.
            } else if slot.entry.offset == content.first_offset(head)
                || content.may_end_at(head, slot.entry.offset)
            {
                self.old_style += 1;
            } else {
                let detail = format!(
                    "lists offset {}, but the batch at byte {} ends at {}",
                    slot.entry.offset, slot.entry.position, head.last_offset
                );
                findings.add(FindingKind::IndexEntry, self.entries.path(), slot.at, detail);
            }
            self.read()?;
        }
        Ok(())
    }

    /// Returns the position below which a [`TimeSkip`] to this batch checks no header, if the last
    /// compared entry lists one of its offsets.
    pub(super) fn unchecked_below(&self, head: &EntryHead, content: Content) -> Option<Position> {
        let offsets = content.first_offset(head)..=head.last_offset;
        let entry = self.before.filter(|it| offsets.contains(&it.offset))?;
        let checked_from = entry.position.get().saturating_sub(TimeSkip::CHECKED_BYTES);
        // The check starts at an earlier entry, and one append can separate the two by megabytes.
        Some(Position::new(checked_from).min(self.earlier_position))
    }

    /// Reports the entries that remain after the last batch.
    pub(super) fn finish(
        mut self,
        is_active: bool,
        findings: &mut Findings,
    ) -> Result<(), RepairError> {
        if let Some(slot) = self.open.take() {
            self.report_unmatched(slot, findings);
        }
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

    /// Compares the open entry with this batch, if the batch reaches its offset or the next entry.
    fn close(&mut self, head: &EntryHead, content: Content, findings: &mut Findings) {
        let has_entry = self.next.is_some_and(|next| next.entry.position == head.position);
        let is_due = |slot: &mut Slot<OffsetEntry>| slot.entry.offset <= head.last_offset;
        let Some(slot) = self.open.take_if(|slot| has_entry || is_due(slot)) else { return };
        if has_entry && slot.entry.offset >= head.base_offset {
            let detail = format!(
                "lists offset {}, which is past the next entry's position {}",
                slot.entry.offset, head.position
            );
            findings.add(FindingKind::IndexEntry, self.entries.path(), slot.at, detail);
        } else if content.may_end_at(head, slot.entry.offset) {
            self.old_style += 1;
        } else {
            self.report_unmatched(slot, findings);
        }
    }

    fn report_unmatched(&self, slot: Slot<OffsetEntry>, findings: &mut Findings) {
        let detail = format!("no batch ends at offset {}", slot.entry.offset);
        findings.add(FindingKind::IndexEntry, self.entries.path(), slot.at, detail);
    }

    fn order(&mut self, slot: Slot<OffsetEntry>, findings: &mut Findings) {
        let OffsetEntry { offset, position, .. } = slot.entry;
        self.earlier_position = self.before.map_or(Position::new(0), |it| it.position);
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
