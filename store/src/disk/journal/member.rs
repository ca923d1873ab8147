//! One log's use of the journal.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use alluvium_log_manager::LogError;
use alluvium_log_manager::hosting::{JournalMember, WeakLog};
use alluvium_record_format::Offset;
use alluvium_recovery::journal::Entry;
use parking_lot::Mutex;

use super::{Journal, MAX_APPEND_BYTES, MAX_UNCOMMITTED_BYTES, Ticket};
use crate::values::error::Result;

/// What the journal holds of one log.
#[derive(Debug)]
pub(super) struct Member {
    journal: Arc<Journal>,
    log: WeakLog,
    coverage: Mutex<Coverage>,
}

#[derive(Debug, Default)]
struct Coverage {
    /// The offset below which every batch is durable or has an entry.
    end: Offset,
    /// The sequence number after the last entry.
    end_sequence: u64,
    uncommitted_bytes: usize,
    /// The last two laps with an entry, newest first, and the first segment that each refers to.
    laps: [(u64, Offset); 2],
    /// The number of operations that keep new entries out.
    suspensions: u32,
    /// Whether an entry has sealed a lap whose checkpoint is not yet scheduled.
    owes_checkpoint: bool,
}

impl Coverage {
    fn note(&mut self, ticket: Ticket, base: Offset) {
        self.end_sequence = ticket.end;
        self.owes_checkpoint |= ticket.has_sealed;
        if self.laps[0].0 != ticket.lap {
            self.laps = [(ticket.lap, base), self.laps[0]];
        }
    }

    /// Returns the journaled bytes that neither a commit nor a flush has covered.
    fn pending_bytes(&self, durable: Offset) -> usize {
        if durable >= self.end { 0 } else { self.uncommitted_bytes }
    }

    /// Returns whether an append of this size at `log_end` may be journaled.
    fn accepts(&self, log_end: Offset, durable: Offset, bytes: usize) -> bool {
        self.suspensions == 0
            && log_end <= self.end.max(durable)
            && bytes <= MAX_APPEND_BYTES
            && self.pending_bytes(durable) + bytes <= MAX_UNCOMMITTED_BYTES
    }
}

impl Member {
    pub(super) fn new(journal: Arc<Journal>, log: WeakLog) -> Self {
        Self { journal, log, coverage: Mutex::default() }
    }

    fn append(&self, coverage: &mut Coverage, entry: &Entry<'_>) -> Option<Ticket> {
        let ticket = self.journal.append(entry, &self.log, coverage.laps[0].0)?;
        coverage.note(ticket, entry.place.map_or(Offset::new(0), |(base, _)| base));
        Some(ticket)
    }
}

impl JournalMember for Member {
    fn make_room(&self, log: &str, bytes: usize, pending: Range<Offset>) -> bool {
        let is_accepted = self.coverage.lock().accepts(pending.end, pending.start, bytes);
        is_accepted && self.journal.make_room(Entry::new_log(log, &[]).size_bytes() + bytes)
    }

    fn batches_written(&self, entry: &Entry<'_>, pending: Range<Offset>, end: Offset) -> bool {
        let (coverage, bytes) = (&mut *self.coverage.lock(), entry.bytes.len());
        if coverage.accepts(pending.end, pending.start, bytes)
            && self.append(coverage, entry).is_some()
        {
            let earlier = coverage.pending_bytes(pending.start);
            (coverage.end, coverage.uncommitted_bytes) = (end, earlier + bytes);
        }
        coverage.owes_checkpoint
    }

    fn commit(&self, offset: Offset) -> Result<Option<Offset>, LogError> {
        let mut coverage = self.coverage.lock();
        let (end, end_sequence) = (coverage.end, coverage.end_sequence);
        if end < offset {
            return Ok(None);
        }
        coverage.uncommitted_bytes = 0;
        drop(coverage);
        Ok(self.journal.commit(end_sequence)?.then_some(end))
    }

    fn make_room_for_log(&self, entry: &Entry<'_>) -> bool {
        self.journal.make_room(entry.size_bytes())
    }

    fn log_created(&self, entry: &Entry<'_>) -> Result<bool, LogError> {
        let ticket = self.append(&mut self.coverage.lock(), entry);
        ticket.map_or(Ok(false), |ticket| self.journal.commit(ticket.end))
    }

    fn unlocked(&self) {
        let is_owed = mem::take(&mut self.coverage.lock().owes_checkpoint);
        if is_owed {
            self.journal.schedule_checkpoint();
        }
    }

    fn release(&self, last_base: Offset) -> Result<(), LogError> {
        let laps = self.coverage.lock().laps;
        let newest = laps.iter().find(|(_, first_base)| *first_base <= last_base);
        newest.map_or(Ok(()), |(lap, _)| self.journal.release_through(*lap))
    }

    fn suspend(&self) {
        self.coverage.lock().suspensions += 1;
    }

    fn resume(&self) {
        self.coverage.lock().suspensions -= 1;
    }

    fn truncated(&self, offset: Offset) {
        let mut coverage = self.coverage.lock();
        coverage.end = coverage.end.min(offset);
    }
}
