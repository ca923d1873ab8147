//! Checks a time index during the scan of its segment.

use alluvium_record_format::{Offset, Position, Timestamp};
use alluvium_segment::EntryHead;
use alluvium_sparse_index::{TimeEntry, TimeIndex};

use super::entries::{Entries, Slot};
use super::finding::{FindingKind, Findings};
use super::segment::Content;
use crate::{LogFile, RepairError};

/// Compares each time index entry with the largest timestamp so far.
#[derive(Debug)]
pub(super) struct TimeIndexCheck<'f> {
    entries: Entries<'f>,
    base: Offset,
    /// The entry whose batch has not been reached.
    next: Option<Slot<TimeEntry>>,
    /// The previous entry.
    before: Option<TimeEntry>,
    /// The largest timestamp so far, and the last offset of the batch that reached it first.
    largest: Option<(Timestamp, Offset)>,
    /// Whether corruption has made the largest timestamp unknown.
    in_doubt: bool,
    old_style: u64,
    /// The position and offset of the first batch that is newer than the previous entry.
    unindexed: Option<(Position, Offset)>,
    /// That offset, if a lookup can skip it.
    missing: Option<Offset>,
    /// The first slot is all zeros: padding, or the entry of a record from 1970 at the base offset.
    is_first_zero: bool,
}

impl<'f> TimeIndexCheck<'f> {
    /// Starts checking the index of the segment at `base`.
    pub(super) fn new(file: &'f LogFile, base: Offset) -> Result<Self, RepairError> {
        let mut check = Self {
            entries: Entries::new(file, TimeIndex::ENTRY_LEN),
            base,
            next: None,
            before: None,
            largest: None,
            in_doubt: false,
            old_style: 0,
            unindexed: None,
            missing: None,
            is_first_zero: false,
        };
        check.read()?;
        check.is_first_zero = check.entries.has_padding();
        Ok(check)
    }

    /// Marks the largest timestamp as unknown.
    pub(super) fn doubt(&mut self) {
        self.in_doubt = true;
    }

    /// Compares the entries up to the last offset of this batch.
    pub(super) fn batch(
        &mut self,
        head: &EntryHead,
        content: Content,
        findings: &mut Findings,
    ) -> Result<(), RepairError> {
        self.in_doubt |= !content.is_valid;
        if let Some(time) = head.max_timestamp
            && self.largest.is_none_or(|(largest, _)| time > largest)
            && time.get() >= 0
        {
            self.largest = Some((time, head.last_offset));
            self.unindexed.get_or_insert((head.position, head.last_offset));
        }
        let zero = TimeEntry::new(Timestamp::new(0), self.base);
        if self.largest == Some((zero.timestamp, zero.offset))
            && std::mem::take(&mut self.is_first_zero)
        {
            self.entries.take_one_padding();
            (self.before, self.unindexed) = (Some(zero), None);
        }
        while let Some(slot) = self.next
            && slot.entry.offset <= head.last_offset
        {
            self.order(slot, findings);
            self.compare(slot, head, content, findings);
            self.read()?;
        }
        Ok(())
    }

    /// Notes that the last batch has an offset index entry, up to which a lookup can skip.
    /// The lookup checks no batch below `unchecked_below`.
    pub(super) fn require_entry(&mut self, unchecked_below: Position) {
        self.missing = self.unindexed.filter(|it| it.0 < unchecked_below).map(|it| it.1);
    }

    /// Reports the entries that remain after the last batch.
    pub(super) fn finish(
        mut self,
        is_active: bool,
        findings: &mut Findings,
    ) -> Result<(), RepairError> {
        let path = self.entries.path();
        while let Some(slot) = self.next {
            self.order(slot, findings);
            let detail = format_args!("lists offset {}, past the last batch", slot.entry.offset);
            findings.add(FindingKind::TimeIndexEntry, path, slot.at, detail);
            self.read()?;
        }
        if self.old_style > 0 {
            findings.add(
                FindingKind::IndexOld,
                path,
                None,
                format_args!("{} entries", self.old_style),
            );
        }
        self.entries.report_padding(is_active, findings);
        if let Some((largest, offset)) = self.largest
            && !is_active
            && !self.in_doubt
            && self.before.is_none_or(|last| last.timestamp < largest)
        {
            let detail = format_args!("{largest} at offset {offset} is missing at the end");
            findings.add(FindingKind::TimeIndexEnd, path, None, detail);
        } else {
            self.report_missing(None, findings);
        }
        self.entries.finish(findings);
        Ok(())
    }

    fn compare(
        &mut self,
        slot: Slot<TimeEntry>,
        head: &EntryHead,
        content: Content,
        findings: &mut Findings,
    ) {
        let TimeEntry { timestamp, offset, .. } = slot.entry;
        self.unindexed = None;
        if self.largest == Some((timestamp, head.last_offset)) {
            self.report_missing(Some(slot.at), findings);
        }
        self.missing = None;
        if self.in_doubt || self.largest == Some((timestamp, offset)) {
            return;
        }
        // Brokers before 4.0 indexed the record's offset instead of the batch's last offset.
        let is_old_style = self.largest == Some((timestamp, head.last_offset));
        if is_old_style && offset >= content.first_offset(head) {
            self.old_style += 1;
            return;
        }
        let found = match self.largest {
            Some((largest, at)) => format!("the log reached {largest} at offset {at}"),
            None => "no batch so far has a timestamp".to_owned(),
        };
        let detail = format_args!("says that {timestamp} was reached at offset {offset}; {found}");
        findings.add(FindingKind::TimeIndexEntry, self.entries.path(), slot.at, detail);
    }

    /// Reports an entry that is missing before position `at`, or else at the end.
    fn report_missing(&self, at: Option<u64>, findings: &mut Findings) {
        if let Some(offset) = self.missing.filter(|_| !self.in_doubt) {
            let text = "lacks an entry, so a lookup by time can miss offset";
            let detail = format_args!("{text} {offset}");
            findings.add(FindingKind::TimeIndexEntry, self.entries.path(), at, detail);
        }
    }

    fn order(&mut self, slot: Slot<TimeEntry>, findings: &mut Findings) {
        let TimeEntry { timestamp, offset, .. } = slot.entry;
        if let Some(before) = self.before.replace(slot.entry)
            && (timestamp <= before.timestamp || offset < before.offset)
        {
            let detail = format_args!(
                "{timestamp} at offset {offset} is not above {} at offset {}",
                before.timestamp, before.offset
            );
            findings.add(FindingKind::TimeIndexEntry, self.entries.path(), slot.at, detail);
        }
        self.entries.report_inner_padding(FindingKind::TimeIndexEntry, slot.at, findings);
    }

    /// Reads the next entry that is not padding.
    fn read(&mut self) -> Result<(), RepairError> {
        let (base, padding) = (self.base, TimeEntry::new(Timestamp::new(0), self.base));
        let parse = |bytes: &[u8]| TimeIndex::new(base, bytes).entry(0);
        self.next = self.entries.next_skipping(&padding, parse)?;
        Ok(())
    }
}
