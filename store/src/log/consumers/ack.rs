//! Checks and writes acknowledgements.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::workers::{Advances, Caller, Expected};
use super::{Subscription, name_in, unknown};
use crate::disk::entries::{Change, Entries, set};
use crate::disk::partition::start_offset;
use crate::log::OpenLog;
use crate::log::record_gaps::skip;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::units::from_offset;

#[derive(Debug)]
pub(crate) struct Ack {
    pub(crate) key: String,
    pub(crate) offset: u64,
    /// The truncation epoch in which the record was read.
    epoch: u64,
    start: Start,
    /// The highest position that it may expect. See [`Ack::submit`].
    max_expected: u64,
    /// The expectations that it advances.
    expected: Vec<Expected>,
}

/// Where the records begin that the caller has processed.
#[derive(Debug)]
enum Start {
    Offset(u64),
    /// At the position that a read through the same handle or a clone expects.
    OwnRead(Expected),
    /// No later than the position that the caller's read through another handle expects.
    OtherRead(Expected),
}

impl Subscription {
    pub(crate) fn new_ack(&self, offset: u64) -> Ack {
        let is_acknowledged = || self.log.disk.state.peek_number(&self.key) > Some(offset);
        let (mut expected, is_delivered) = self.workers.expectations(offset, is_acknowledged);
        let reads = self.callers.reads.reads_of(Caller::current());
        self.callers.note_ack();
        // The caller may have read the log itself, from the position.
        let asked = [&self.workers, &self.callers.reads].map(|it| it.swap_asked(None));
        let start = match (expected.first(), asked, reads.iter().rfind(|it| offset < it.1)) {
            (Some(own), ..) if is_delivered => Start::OwnRead(Arc::clone(own)),
            (_, [None, _], Some((other, _))) => Start::OtherRead(Arc::clone(other)),
            (_, [own, other], _) => Start::Offset(own.or(other).unwrap_or(offset)),
        };
        expected.extend(reads.into_iter().map(|it| it.0));
        let epoch = self.delivered.epoch_of(offset);
        Ack { key: self.key.clone(), offset, epoch, start, max_expected: u64::MAX, expected }
    }
}

impl OpenLog {
    /// Writes an acknowledgement to the page cache.
    pub(crate) fn write_ack(&self, ack: &Ack) -> Result<()> {
        self.visibility.await_atomic_write();
        let _positions = self.lock_positions();
        self.disk.write_state(|entries| Ok(ack.change(entries, self)?.into_iter().collect()))?;
        ack.advance(&mut Advances::default());
        self.acknowledged();
        Ok(())
    }
}

impl Ack {
    pub(crate) fn starting_at(self, first: u64) -> Self {
        Self { start: Start::Offset(first), ..self }
    }

    /// Fixes its place among the worker's acknowledgements. A later one can overtake it in the
    /// commit queue, and must not vouch for its records then.
    pub(crate) fn submit(mut self) -> Self {
        if let Start::OwnRead(read) | Start::OtherRead(read) = &self.start {
            self.max_expected =
                read.position.load(Ordering::SeqCst).max(read.submitted.load(Ordering::SeqCst));
        }
        for read in &self.expected {
            read.submitted.fetch_max(self.offset.saturating_add(1), Ordering::SeqCst);
        }
        self
    }

    /// Returns the consumer's position.
    pub(crate) fn position(&self, entries: &Entries, log: &OpenLog) -> u64 {
        skip(entries, log.name(), entries.number(&self.key).unwrap_or(0), start_offset(&log.raw))
    }

    /// Records that the worker has finished the records up to this one.
    pub(crate) fn advance(&self, advances: &mut Advances) {
        self.expected.iter().for_each(|it| advances.push(it, self.offset + 1));
    }

    /// Fails if no earlier write can still make the acknowledgement valid.
    pub(crate) fn check_early(&self, entries: &Entries, log: &OpenLog) -> Result<()> {
        log.raw.hosting().check_open()?;
        if entries.number(&self.key).is_some_and(|position| position <= self.offset) {
            return Ok(());
        }
        self.check_exclusive(entries, log, None, &mut Advances::default())
    }

    /// Fails with `Conflict` if another worker may have processed one of the records. `moved` is
    /// the position after the round's earlier writes.
    pub(crate) fn check_exclusive(
        &self,
        entries: &Entries,
        log: &OpenLog,
        moved: Option<u64>,
        advances: &mut Advances,
    ) -> Result<()> {
        self.change(entries, log)?;
        let stored = moved.or_else(|| entries.number(&self.key)).unwrap_or(0);
        let position_of = |it: &Expected| it.position.load(Ordering::SeqCst).min(self.max_expected);
        let (first, expected) = match &self.start {
            Start::Offset(first) => (self.offset.min(*first), stored),
            Start::OwnRead(expected) => (self.offset, position_of(expected)),
            Start::OtherRead(first) => (self.offset.min(position_of(first)), stored),
        };
        let reason = if first < stored {
            format!("has already acknowledged offset {first}")
        } else if expected != stored {
            "has moved since this worker read from it; read its records again".to_owned()
        } else {
            return Ok(());
        };
        // A worker that continues with its next record must not acknowledge an unprocessed one.
        self.advance(advances);
        let position = moved.unwrap_or_else(|| self.position(entries, log));
        let (name, log) = (name_in(&self.key), log.name());
        let message = format!("consumer `{name}` of log `{log}` is at {position}, and {reason}");
        Err(Error::conflict(message, position))
    }

    /// Returns the change that moves the position, unless that is done.
    fn change(&self, entries: &Entries, log: &OpenLog) -> Result<Option<Change>> {
        let (key, offset) = (&self.key, self.offset);
        // The name and keys of a deleted log may belong to a new one.
        log.raw.hosting().check_open()?;
        entries.get(key).ok_or_else(|| unknown(key, ErrorKind::Closed))?;
        if entries.number(key).is_some_and(|position| offset < position) {
            return Ok(None);
        }
        let end = from_offset(log.raw.last_stable_offset());
        let reason = match log.history.lowest_since(self.epoch) {
            _ if offset >= end => format!("the log is readable below {end}"),
            Some(lowest) if lowest <= offset => {
                format!("the log was truncated at {lowest}; read the consumer's records again")
            }
            _ => return Ok(Some(set(key.clone(), offset + 1))),
        };
        let message = format!("cannot acknowledge offset {offset}: {reason}");
        Err(Error::new(ErrorKind::OutOfRange, message))
    }
}
