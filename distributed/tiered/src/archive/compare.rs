//! Finds the backed-up records that a partition lacks, and that compaction does not select.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use alluvium_log_manager::repair::Partition;
use alluvium_record_format::{Offset, ProducerId, TxnOutcome};

use super::part::Part;
use super::records::{Hashed, LocalRecords, read_log, read_part};
use super::{ArchivedLog, Result};
use crate::Bucket;

/// The missing keys that are collected before the source is searched for them.
const MAX_KEYS: usize = 1 << 20;

/// The comparison of one generation with its source.
pub(super) struct Comparison<'a> {
    source: &'a Partition,
    end: Offset,
    /// Compaction may have removed records below this offset.
    compacted_below: Offset,
    /// The offset of each missing key's last record, and whether that is a tombstone.
    keys: HashMap<u64, (Offset, bool)>,
    transactions: Transactions,
    found: Difference,
}

#[derive(Default)]
pub(super) struct Difference {
    /// The span of the lost records.
    pub(super) lost: Option<Range<Offset>>,
    /// Whether the source has another record at one of their offsets.
    pub(super) is_rewritten: bool,
    /// Whether the source has any of the compared records.
    pub(super) has_match: bool,
    /// The last record of each missing key. Empty if anything else is missing too.
    pub(super) keys: BTreeSet<Offset>,
    /// Whether later offsets have a gap for a tombstone of each key.
    pub(super) fits_tombstones: bool,
}

impl Difference {
    pub(super) fn add(&mut self, offsets: Range<Offset>) {
        if !offsets.is_empty() {
            self.keys.clear();
            let lost = self.lost.get_or_insert(offsets.clone());
            *lost = lost.start.min(offsets.start)..lost.end.max(offsets.end);
        }
    }

    fn add_record(&mut self, offset: Offset) {
        self.add(offset..offset.checked_add(1).unwrap_or(Offset::MAX));
    }
}

/// Holds transactional records back until their marker.
#[derive(Default)]
struct Transactions(HashMap<ProducerId, Vec<Hashed>>);

impl Transactions {
    /// Passes the records that `record` commits to `visit`, which is itself outside a transaction.
    fn push(&mut self, record: Hashed, mut visit: impl FnMut(Hashed)) {
        match (record.producer, record.outcome) {
            (None, _) => visit(record),
            (Some(id), None) => self.0.entry(id).or_default().push(record),
            (Some(id), Some(outcome)) => {
                let committed = self.0.remove(&id).filter(|_| outcome == TxnOutcome::Commit);
                committed.into_iter().flatten().for_each(visit);
            }
        }
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn new(source: &'a Partition, end: Offset, compacted_below: Offset) -> Self {
        let (keys, transactions, found) = Default::default();
        Self { source, end, compacted_below, keys, transactions, found }
    }

    /// Compares the records in `offsets` of consecutive parts. A later leader has replaced those
    /// from `discarded` on, so their markers end no transaction.
    pub(super) fn compare(
        &mut self,
        bucket: &Bucket,
        parts: &[Part],
        offsets: &Range<Offset>,
        discarded: Offset,
    ) -> Result<()> {
        let Some(first) = parts.first() else { return Ok(()) };
        let mut local = LocalRecords::new(self.source, first.segment.key.start_offset, self.end);
        for part in parts {
            let is_same =
                |it: Hashed, saved: Hashed| (it.content, it.epoch) == (saved.content, saved.epoch);
            read_part(bucket, &part.segment, |it| {
                if it.offset >= discarded {
                    return Ok(());
                }
                self.visit(it, &mut local, offsets, is_same)
            })?;
        }
        while !self.transactions.0.is_empty()
            && let Some(it) = local.next_until(Offset::MAX)?
        {
            if it.outcome.is_some() {
                self.collect(it);
            }
        }
        Ok(())
    }

    /// Compares the records in `offsets` of a log, without their leader epochs.
    pub(super) fn compare_restored(
        mut self,
        log: &ArchivedLog,
        offsets: &Range<Offset>,
    ) -> Result<Difference> {
        let mut local = LocalRecords::new(self.source, offsets.start, self.end);
        read_log(log, offsets.start, |it| {
            self.visit(it, &mut local, offsets, |a, b| a.content == b.content)
        })?;
        // A restore aborts the transactions that are open at the end of the backup.
        self.transactions.0.clear();
        self.finish(log.offsets().end)
    }

    fn visit(
        &mut self,
        saved: Hashed,
        local: &mut LocalRecords,
        offsets: &Range<Offset>,
        is_same: fn(Hashed, Hashed) -> bool,
    ) -> Result<()> {
        let mut same = None;
        while same.is_none()
            && let Some(it) = local.next_until(saved.offset)?
        {
            same = (it.offset == saved.offset).then(|| is_same(it, saved));
        }
        if offsets.contains(&saved.offset) {
            self.judge(saved, same);
        }
        if saved.outcome.is_some() {
            self.collect(saved);
        }
        if self.keys.len() < MAX_KEYS { Ok(()) } else { self.search_keys(Offset::MAX).map(drop) }
    }

    fn judge(&mut self, saved: Hashed, is_same: Option<bool>) {
        match is_same {
            Some(true) => self.found.has_match = true,
            // The cleaner removes markers, and records without a key.
            None if saved.offset < self.compacted_below => {
                if saved.key.is_some() {
                    self.collect(saved);
                }
            }
            _ => {
                self.found.is_rewritten |= is_same.is_some();
                self.found.add_record(saved.offset);
            }
        }
    }

    fn collect(&mut self, record: Hashed) {
        self.transactions.push(record, |it| {
            let Some(key) = it.key else { return };
            let last = self.keys.entry(key).or_default();
            *last = (it.offset, it.is_tombstone).max(*last);
        });
    }

    /// Drops the keys that compaction explains. Returns the number of offsets from `unseen` on that
    /// have no record.
    fn search_keys(&mut self, unseen: Offset) -> Result<u64> {
        let mut local = LocalRecords::new(self.source, Offset::default(), self.end);
        let mut gaps = u64::try_from(self.end.get().saturating_sub(unseen.get())).unwrap_or(0);
        let mut transactions = Transactions::default();
        while let Some(record) = local.next_until(Offset::MAX)? {
            gaps = gaps.saturating_sub((record.offset >= unseen).into());
            if record.outcome.is_none() && record.key.is_none_or(|it| !self.keys.contains_key(&it))
            {
                continue;
            }
            transactions.push(record, |it| match it.key.and_then(|key| self.keys.get_mut(&key)) {
                Some(last) if it.offset > last.0 => *last = (Offset::MAX, true),
                // Without its tombstone, this value is visible again.
                Some(last) if last.0 < Offset::MAX => last.1 &= it.is_tombstone,
                _ => {}
            });
        }
        self.keys.retain(|_, (_, is_explained)| !*is_explained);
        if self.keys.len() > MAX_KEYS / 4 * 3 {
            self.keys.drain().for_each(|(_, it)| self.found.add_record(it.0));
        }
        Ok(gaps)
    }

    /// Returns the result. From `unseen` on, tombstones and markers may have been written and
    /// removed without a backup. Each has left an offset without a record.
    pub(super) fn finish(mut self, unseen: Offset) -> Result<Difference> {
        if !(self.keys.is_empty() && self.transactions.0.is_empty()) {
            let gaps = self.search_keys(unseen)?;
            let count = (self.keys.len() + self.transactions.0.len()) as u64;
            self.found.fits_tombstones = count <= gaps;
            let undecided = self.transactions.0.values().flatten().map(|it| it.offset);
            let keys: BTreeSet<_> = self.keys.values().map(|it| it.0).chain(undecided).collect();
            let has_only_keys = self.found.lost.is_none();
            for offset in &keys {
                self.found.add_record(*offset);
            }
            if has_only_keys {
                self.found.keys = keys;
            }
        }
        Ok(self.found)
    }
}
