//! Named consumers and their durable positions.

pub(crate) mod ack;
pub(crate) mod callers;
pub(crate) mod delivery;
pub(crate) mod workers;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use self::callers::Callers;
use self::delivery::Delivery;
use self::workers::Workers;
use super::OpenLog;
use super::cursor::Cursor;
use super::record_gaps::skip;
use super::truncate::delivered::Delivered;
use crate::disk::entries::{Change, Entries, key, set};
use crate::disk::partition::start_offset;
use crate::disk::source::Source;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::units::from_offset;

const MAX_NAME_BYTES: usize = 249;

/// The consumers of one log. Their positions are in the state log.
#[derive(Debug, Default)]
pub(super) struct Consumers {
    /// Held while a position changes, which for an atomic write includes the sync.
    positions: Mutex<()>,
    /// The callers of each consumer that was opened, by its key.
    callers: Mutex<BTreeMap<String, Arc<Callers>>>,
}

/// One handle's use of a consumer.
#[derive(Clone, Debug)]
pub(crate) struct Subscription {
    log: Arc<OpenLog>,
    key: String,
    delivered: Arc<Delivered>,
    workers: Workers,
    callers: Arc<Callers>,
}

impl OpenLog {
    /// Opens a consumer, or durably creates it at the start offset.
    pub(crate) fn subscribe(self: &Arc<Self>, name: &str) -> Result<Subscription> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            let message = format!("a consumer name has {} bytes; use 1 to 249", name.len());
            return Err(Error::invalid(message));
        }
        let delivered = Arc::new(Delivered::new(Arc::clone(self)));
        let key = key::consumer(self.name(), name);
        self.change_consumers(false, |entries| {
            entries.check_complete()?;
            let start = || set(key.clone(), self.start_offset());
            Ok(entries.get(&key).is_none().then(start).into_iter().collect())
        })?;
        let callers = Arc::clone(self.consumers.callers.lock().entry(key.clone()).or_default());
        Ok(Subscription {
            log: Arc::clone(self),
            key,
            delivered,
            workers: Workers::default(),
            callers,
        })
    }

    pub(crate) fn delete_consumer(&self, name: &str) -> Result<()> {
        let key = key::consumer(self.name(), name);
        self.change_consumers(true, |entries| {
            entries.get(&key).ok_or_else(|| unknown(&key, ErrorKind::InvalidInput))?;
            Ok(with_loss_accepted(entries, (key.clone(), None)))
        })?;
        self.consumers.callers.lock().remove(&key);
        Ok(())
    }

    /// Keeps other threads from moving the log's consumers.
    pub(crate) fn lock_positions(&self) -> impl Sized + '_ {
        self.consumers.positions.lock()
    }

    /// Commits a change that a concurrent trim or truncation must not miss.
    fn change_consumers(
        &self,
        is_deletion: bool,
        decide: impl Fn(&Entries) -> Result<Vec<Change>>,
    ) -> Result<()> {
        let mut start = self.deleting.lock();
        *start = None;
        self.settle()?;
        self.gaps_noted.store(0, Ordering::Relaxed);
        if is_deletion {
            self.store_queue_start(&start)?;
        }
        self.visibility.await_atomic_write();
        let _positions = self.lock_positions();
        self.disk.commit_state(|entries| {
            self.raw.hosting().check_open().map_or_else(|it| Err(it.into()), |()| decide(entries))
        })?;
        self.acknowledged();
        Ok(())
    }
}

impl Subscription {
    pub(crate) fn position(&self) -> u64 {
        let (_, position) = self.positions();
        self.workers.swap_asked(Some(position));
        self.callers.reads.swap_asked(Some(position));
        position
    }

    pub(crate) fn lag(&self) -> u64 {
        let (position, (end, _)) = (self.positions().1, self.log.readable_below(None, None));
        lag(self.log.source(), position, self.log.start_offset()..end)
    }

    /// Returns a cursor over the unacknowledged records that are committed now.
    pub(crate) fn cursor(&self) -> Cursor {
        loop {
            let (stored, position) = self.positions();
            let cursor = self.log.cursor(&(position..));
            // The position and the end must be those of one instant.
            if self.positions().0 == stored {
                return self.deliver(cursor, stored);
            }
        }
    }

    /// Returns a cursor that also returns later appends. Waits for no write, because
    /// `Consumer::stream` calls this on a runtime thread.
    pub(crate) fn follow(&self) -> Cursor {
        // An atomic write moves all its positions at once, before its records appear. The cursor's
        // first read waits for those records.
        let (stored, position) = self.log.disk.state.peek(|entries| self.positions_in(entries));
        self.deliver(self.log.follow(position), stored)
    }

    fn deliver(&self, cursor: Cursor, stored: u64) -> Cursor {
        let missed = self.log.disk.state.peek_number(&key::missed_delete(&self.key));
        let missed = missed.map(|offset| {
            let (name, log) = (name_in(&self.key), self.log.name());
            let message = format!(
                "consumer `{name}` of log `{log}` has missed deletes near offset {offset}; discard \
                 its copy of the table, and seek to the start offset"
            );
            Error::new(ErrorKind::OutOfRange, message)
        });
        cursor.delivering(Delivery::new(self, stored), missed)
    }

    pub(crate) fn seek(&self, offset: u64) -> Result<()> {
        let stays = |entries: &Entries| {
            entries.number(&self.key) == Some(offset)
                && entries.get(&key::missed_delete(&self.key)).is_none()
        };
        let released = || self.log.holds.removed_below().max(offset);
        let released_before = released();
        let moves = !stays(&self.log.disk.state.entries());
        // This read can be long, so it precedes the locks.
        let is_complete =
            moves && offset > self.log.start_offset() && self.log.keeps_all_from(offset)?;
        self.log.change_consumers(false, |entries| {
            entries.get(&self.key).ok_or_else(|| unknown(&self.key, ErrorKind::Closed))?;
            let range = self.log.start_offset()..=from_offset(self.log.raw.last_stable_offset());
            if !range.contains(&offset) {
                let message = format!("offset {offset} is out of range ({range:?})");
                return Err(Error::new(ErrorKind::OutOfRange, message));
            }
            let is_safe = stays(entries) || (is_complete && released() == released_before);
            let kept_from = self.log.tombstones_kept_from();
            if !is_safe && (range.start() + 1..kept_from).contains(&offset) {
                let message = format!(
                    "cannot seek to offset {offset} of log `{}`, because compaction may have removed \
                     deletes below {kept_from}; discard the copy of the table, and seek to the start \
                     offset",
                    self.log.name()
                );
                return Err(Error::new(ErrorKind::OutOfRange, message));
            }
            Ok(with_loss_accepted(entries, set(self.key.clone(), offset)))
        })?;
        self.note_seek(offset);
        Ok(())
    }

    pub(crate) fn note_seek(&self, offset: u64) {
        self.workers.seek(offset);
        self.callers.reads.seek(offset);
    }

    /// Returns the stored position, and the position after any deleted offsets without a record.
    fn positions(&self) -> (u64, u64) {
        self.log.visibility.await_atomic_write();
        self.positions_in(&self.log.disk.state.entries())
    }

    fn positions_in(&self, entries: &Entries) -> (u64, u64) {
        let start = start_offset(&self.log.raw);
        let stored = entries.number(&self.key).unwrap_or(start);
        (stored, skip(entries, self.log.name(), stored, start))
    }
}

/// Adds the change that clears a consumer's missed deletes to one that moves or deletes it.
fn with_loss_accepted(entries: &Entries, change: Change) -> Vec<Change> {
    let mark = key::missed_delete(&change.0);
    entries.get(&mark).map(|_| (mark, None)).into_iter().chain([change]).collect()
}

/// Returns the lowest offset that a consumer of the log may still need.
pub(crate) fn slowest(entries: &Entries, log: &str) -> Option<u64> {
    let stored = entries.offsets(key::consumer(log, "")).map(|it| it.1).min()?;
    Some(skip(entries, log, stored, u64::MAX))
}

/// Returns the number of offsets from the first record at or after `position` to the end of `log`.
pub(crate) fn lag(source: Source, position: u64, log: Range<u64>) -> u64 {
    let next = Cursor::new(source, Some(position), Some(log.end)).next();
    next.map_or(0, |it| log.end.saturating_sub(it.map_or(position.max(log.start), |it| it.offset)))
}

/// Returns the names and positions of a log's consumers.
pub(crate) fn consumers(entries: &Entries, log: &str, start: u64) -> Vec<(String, u64)> {
    let stored = entries.offsets(key::consumer(log, ""));
    stored.map(|(key, it)| (name_in(key).to_owned(), skip(entries, log, it, start))).collect()
}

fn name_in(key: &str) -> &str {
    key.splitn(3, '/').last().unwrap_or(key)
}

fn unknown(key: &str, kind: ErrorKind) -> Error {
    let log = key.split('/').next().unwrap_or(key);
    Error::new(kind, format!("log `{log}` has no consumer `{}`", name_in(key)))
}
