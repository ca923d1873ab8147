//! The commit journal that the logs of a store share: `docs/format/journal.md`.
//!
//! A caller of [`Journal::checkpoint`] holds neither a flush lock nor a writer lock.

pub(crate) mod checkpoint;
pub(crate) mod file;
pub(crate) mod member;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use alluvium_log_manager::LogError;
use alluvium_log_manager::hosting::{
    CommitJournal, GroupCommit, InFlight, JournalMember, SharedSync, WeakLog,
};
use alluvium_log_manager::tasks::Background;
use alluvium_recovery::journal::{Entry, HEADER_BYTES, header};
use parking_lot::Mutex;

use self::file::JournalFile;
use self::member::Member;
use crate::values::error::Result;

/// The `tracing` target, which the journal shares with its logs.
const TARGET: &str = "alluvium_log_manager::log";

/// The largest append that is journaled, and the most uncommitted bytes of one log. Above these,
/// one sync of the segment costs little per byte, and spares the disk a second copy.
const MAX_APPEND_BYTES: usize = 192 << 10;
const MAX_UNCOMMITTED_BYTES: usize = 512 << 10;

/// Makes the appends to all logs of a directory durable with one write.
#[derive(Debug)]
pub(crate) struct Journal {
    this: Weak<Self>,
    disk: SharedSync,
    background: Arc<dyn Background>,
    /// Whether batches are journaled, and not only new logs.
    has_appends: bool,
    state: Mutex<State>,
    /// The sequence number below which every entry is durable or released.
    durable: AtomicU64,
    /// The number of the last lap that a checkpoint has released.
    released: AtomicU64,
    /// Whether a write has failed. No entry is accepted until every lap is released.
    is_broken: AtomicBool,
    group: GroupCommit,
    /// Serializes checkpoints and the creation of files. Holds the time of the last failure to
    /// create them.
    checkpointing: Mutex<Option<Instant>>,
    /// When the files were last cleared, on the monotonic clock.
    cleared_ms: Mutex<Option<i64>>,
    /// Whether a checkpoint also clears its file. Changes only under `checkpointing`.
    is_clearing: AtomicBool,
    tasks: Arc<InFlight>,
    /// The number of checkpoints in a row that have failed, and whether a retry is scheduled.
    retry: Mutex<(u32, bool)>,
}

#[derive(Debug, Default)]
struct State {
    next_sequence: u64,
    lap_count: u64,
    /// The lap that takes new entries.
    open: Option<Lap>,
    /// The full lap that awaits its checkpoint.
    sealed: Option<Lap>,
    /// The files that hold no lap.
    spare: Vec<Slot>,
    is_closed: bool,
}

/// One of the two files. Its size and path can be read during a write.
#[derive(Clone, Debug)]
struct Slot {
    file: Arc<Mutex<JournalFile>>,
    path: PathBuf,
    len: usize,
}

/// One pass over a file.
#[derive(Debug)]
struct Lap {
    number: u64,
    slot: Slot,
    free_bytes: usize,
    /// The bytes for the next write, and the number of entries in them.
    unwritten: Vec<u8>,
    unwritten_count: u32,
    /// The logs that have an entry.
    members: Vec<WeakLog>,
    started: Instant,
}

/// An accepted entry.
#[derive(Clone, Copy, Debug)]
struct Ticket {
    /// The sequence number after the entry.
    end: u64,
    lap: u64,
    /// Whether the previous lap was sealed for it, and needs a checkpoint.
    has_sealed: bool,
}

impl Journal {
    /// Creates the journal of a locked log directory that has been replayed. Writes nothing yet.
    pub(crate) fn new(
        disk: SharedSync,
        background: Arc<dyn Background>,
        has_appends: bool,
    ) -> Arc<Self> {
        let next_sequence = (RandomState::new().hash_one(disk.health().dir()) >> 2) | 1 << 61;
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            retry: Mutex::default(),
            disk,
            background,
            has_appends,
            state: Mutex::new(State { next_sequence, ..State::default() }),
            durable: AtomicU64::new(next_sequence),
            released: AtomicU64::new(0),
            is_broken: AtomicBool::new(false),
            group: GroupCommit::default(),
            checkpointing: Mutex::default(),
            cleared_ms: Mutex::default(),
            is_clearing: AtomicBool::new(false),
            tasks: Arc::default(),
        })
    }

    /// Returns whether an entry of this size would be accepted now.
    fn has_room(&self, bytes: usize) -> bool {
        let state = self.state.lock();
        !(state.is_closed || self.is_broken.load(Ordering::Acquire))
            && (state.open.as_ref().is_some_and(|lap| bytes <= lap.free_bytes)
                || !state.spare.is_empty())
    }

    /// Queues an entry for the next write, unless there is no room. `last_lap` is the lap of the
    /// log's previous entry.
    fn append(&self, entry: &Entry<'_>, log: &WeakLog, last_lap: u64) -> Option<Ticket> {
        let state = &mut *self.state.lock();
        if state.is_closed || self.is_broken.load(Ordering::Acquire) {
            return None;
        }
        let bytes = entry.size_bytes();
        let mut has_sealed = false;
        if state.open.as_ref().is_none_or(|lap| lap.free_bytes < bytes) {
            // There are two files, so a spare one means that at most one lap exists.
            let slot = state.spare.pop_if(|slot| bytes + HEADER_BYTES <= slot.len)?;
            state.lap_count += 1;
            let next = Lap::new(state.lap_count, slot, state.next_sequence);
            if let Some(full) = state.open.replace(next) {
                (state.sealed, has_sealed) = (Some(full), true);
            }
        }
        let lap = state.open.as_mut()?;
        entry.encode(state.next_sequence, lap.unwritten_count, &mut lap.unwritten);
        lap.unwritten_count += 1;
        lap.free_bytes -= bytes;
        if lap.number != last_lap {
            lap.members.push(log.clone());
        }
        state.next_sequence += 1;
        Some(Ticket { end: state.next_sequence, lap: lap.number, has_sealed })
    }

    /// Blocks until the entries below `end` are durable. Returns `false` if a shortage prevents
    /// that, so that the caller must sync its segments.
    fn commit(&self, end: u64) -> Result<bool, LogError> {
        let is_durable = || self.durable.load(Ordering::Acquire) >= end;
        if !is_durable() {
            let is_over = || {
                Ok(is_durable() || {
                    self.disk.health().check()?;
                    self.is_broken.load(Ordering::Acquire)
                })
            };
            self.group.join(is_over, || self.write())?;
        }
        Ok(is_durable())
    }

    /// Writes all queued entries, and returns the time taken. Only the leader of a round runs this.
    fn write(&self) -> Result<Duration, LogError> {
        let started = Instant::now();
        let mut state = self.state.lock();
        let end = state.next_sequence;
        let State { sealed, open, .. } = &mut *state;
        let writes = [sealed, open].map(|lap| lap.as_mut().and_then(Lap::take_unwritten));
        drop(state);
        let written = writes.iter().flatten().try_for_each(|(file, it)| file.lock().append(it));
        match written {
            Ok(()) => drop(self.durable.fetch_max(end, Ordering::AcqRel)),
            Err(source) => {
                self.is_broken.store(true, Ordering::Release);
                let error = self.failed(source);
                self.disk.health().check()?;
                let error: &dyn std::error::Error = &error;
                tracing::warn!(target: TARGET, error, "cannot write the commit journal; syncing the segments");
            }
        }
        Ok(started.elapsed())
    }
}

impl CommitJournal for Journal {
    fn disk(&self) -> &SharedSync {
        &self.disk
    }

    fn takes_appends(&self) -> bool {
        self.has_appends
    }

    fn join(self: Arc<Self>, log: WeakLog) -> Box<dyn JournalMember> {
        Box::new(Member::new(self, log))
    }

    fn checkpoint(&self) -> Result<(), LogError> {
        let last = self.state.lock().lap_count;
        self.release_through(last)
    }

    fn stop_tasks(&self) {
        self.tasks.refuse_and_wait();
    }

    fn close(&self) -> Result<(), LogError> {
        self.stop_tasks();
        self.state.lock().is_closed = true;
        self.checkpoint()?;
        let _checkpointing = self.checkpointing.lock();
        self.delete_spare();
        Ok(())
    }
}

impl Lap {
    fn new(number: u64, slot: Slot, sequence: u64) -> Self {
        Self {
            number,
            free_bytes: slot.len - HEADER_BYTES,
            slot,
            unwritten: header(sequence).into(),
            unwritten_count: 0,
            members: Vec::new(),
            started: Instant::now(),
        }
    }

    fn take_unwritten(&mut self) -> Option<(Arc<Mutex<JournalFile>>, Vec<u8>)> {
        (mem::take(&mut self.unwritten_count) > 0).then(|| {
            let next = Vec::with_capacity(self.unwritten.len().min(MAX_UNCOMMITTED_BYTES));
            (Arc::clone(&self.slot.file), mem::replace(&mut self.unwritten, next))
        })
    }
}
