//! Checks a transaction index during the scan of its segment.

use std::collections::HashMap;
use std::path::Path;

use alluvium_record_format::{Corruption, Offset, ProducerId, TxnOutcome};
use alluvium_segment::EntryHead;
use alluvium_sparse_index::{AbortedTxn, TransactionIndex};

use super::entries::{Entries, Slot};
use super::finding::{FindingKind, Findings};
use super::segment::Content;
use crate::{LogFile, RepairError};

/// Compares a transaction index, which may be missing, with the abort markers.
#[derive(Debug)]
pub(super) struct TxnIndexCheck<'f> {
    entries: Option<Entries<'f>>,
    log: &'f Path,
    base: Offset,
    /// The entry whose marker has not been reached.
    next: Option<Slot<Result<AbortedTxn, Corruption>>>,
    /// The last offset of the previous entry.
    before: Option<Offset>,
    /// The first offset in this segment of each open transaction.
    open: HashMap<ProducerId, Offset>,
    /// Whether corruption may have hidden a marker.
    in_doubt: bool,
}

impl<'f> TxnIndexCheck<'f> {
    /// Starts checking the segment at `base`.
    pub(super) fn new(
        file: Option<&'f LogFile>,
        log: &'f Path,
        base: Offset,
    ) -> Result<Self, RepairError> {
        let mut check = Self {
            entries: file.map(|file| Entries::new(file, TransactionIndex::ENTRY_LEN)),
            log,
            base,
            next: None,
            before: None,
            open: HashMap::new(),
            in_doubt: false,
        };
        check.read()?;
        Ok(check)
    }

    /// Records that transactional batches may be missing.
    pub(super) fn doubt(&mut self) {
        self.in_doubt = true;
    }

    /// Follows the transaction of a batch, and compares the entries up to its last offset.
    pub(super) fn batch(
        &mut self,
        head: &EntryHead,
        content: Content,
        findings: &mut Findings,
    ) -> Result<(), RepairError> {
        self.in_doubt |= !content.is_valid;
        let producer = head.header.as_ref().and_then(|header| {
            header.producer_id().filter(|_| header.attributes().is_transactional())
        });
        let mut began = None;
        if let (Some(producer), Some(header)) = (producer, &head.header) {
            if content.outcome.is_some() {
                began = self.open.remove(&producer);
            } else if !header.attributes().is_control() && header.record_count() > 0 {
                self.open.entry(producer).or_insert(head.base_offset);
            }
        }
        let aborted = producer.filter(|_| content.outcome == Some(TxnOutcome::Abort));
        let mut is_listed = false;
        while let Some(slot) = self.next {
            let Ok(txn) = slot.entry else {
                self.damage(slot, findings);
                self.read()?;
                continue;
            };
            if txn.last_offset > head.last_offset {
                break;
            }
            is_listed |= aborted == Some(txn.producer_id) && txn.last_offset == head.last_offset;
            self.compare(slot.at, txn, (head, aborted, began), findings);
            self.read()?;
        }
        if let (Some(producer), Some(began)) = (aborted, began)
            && !is_listed
            && !self.in_doubt
        {
            let detail = format_args!(
                "the transaction of producer {producer} from offset {began} was aborted at {}, \
                 but is not in the transaction index",
                head.last_offset
            );
            findings.add(
                FindingKind::TxnIndexEntry,
                self.log,
                u64::from(head.position.get()),
                detail,
            );
        }
        Ok(())
    }

    /// Reports the entries that remain after the last batch.
    pub(super) fn finish(mut self, findings: &mut Findings) -> Result<(), RepairError> {
        while let Some(slot) = self.next {
            match slot.entry {
                Ok(txn) => {
                    let detail = format!("lists offset {}, past the last batch", txn.last_offset);
                    self.add(slot.at, &detail, findings);
                }
                Err(_) => self.damage(slot, findings),
            }
            self.read()?;
        }
        if let Some(entries) = &self.entries {
            entries.finish(findings);
        }
        Ok(())
    }

    /// Compares an entry with the first batch at or after its last offset.
    fn compare(
        &mut self,
        at: u64,
        txn: AbortedTxn,
        (head, aborted, began): (&EntryHead, Option<ProducerId>, Option<Offset>),
        findings: &mut Findings,
    ) {
        let AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset, .. } = txn;
        let before = self.before.replace(last_offset);
        let is_here = last_offset >= head.base_offset;
        let detail = if before.is_some_and(|before| last_offset <= before) {
            Some(format!("offset {last_offset} does not increase"))
        } else if last_offset < self.base || first_offset > last_offset || first_offset.get() < 0 {
            Some(format!("offsets {first_offset} to {last_offset} are invalid"))
        } else if is_here && !self.in_doubt && aborted != Some(producer_id) {
            Some(format!("offset {last_offset} is not an ABORT marker of producer {producer_id}"))
        } else if is_here && began.is_some_and(|began| first_offset > began) {
            Some(format!("begins at offset {first_offset}, after the transaction's first record"))
        } else if last_stable_offset > self.last_stable(last_offset) || last_stable_offset.get() < 0
        {
            Some(format!("last stable offset {last_stable_offset} is invalid"))
        } else {
            None
        };
        if let Some(detail) = detail {
            self.add(at, &detail, findings);
        }
    }

    /// Returns an upper bound for the last stable offset after a marker.
    fn last_stable(&self, marker: Offset) -> Offset {
        let after = marker.checked_add(1).unwrap_or(marker);
        self.open.values().fold(after, |least, first| least.min(*first))
    }

    fn damage(&self, slot: Slot<Result<AbortedTxn, Corruption>>, findings: &mut Findings) {
        if let Err(corruption) = slot.entry {
            self.add(slot.at, &corruption.kind().to_string(), findings);
        }
    }

    fn add(&self, at: u64, detail: &str, findings: &mut Findings) {
        if let Some(entries) = &self.entries {
            findings.add(FindingKind::TxnIndexEntry, entries.path(), at, detail);
        }
    }

    fn read(&mut self) -> Result<(), RepairError> {
        let base = self.base;
        let Some(entries) = &mut self.entries else { return Ok(()) };
        self.next = entries.next(|bytes| TransactionIndex::new(base, bytes).iter().next())?;
        Ok(())
    }
}
