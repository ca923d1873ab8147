//! Commits the waiting atomic writes together.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;
use std::{io, mem, slice};

use alluvium_log_manager::hosting::{GroupCommit, directory_error};
use alluvium_record_format::TxnOutcome;
use parking_lot::Mutex;

use super::output::Output;
use super::recovery::confirm;
use super::rooms::Rooms;
use super::write::{Write, distinct, interrupted};
use crate::disk::Disk;
use crate::disk::entries::{Change, key, set};
use crate::disk::partition::commit_below;
use crate::log::OpenLog;
use crate::log::consumers::workers::{Advances, Caller};
use crate::log::drop_oldest::FULL_DISK_RETRIES;
use crate::log::room::usage::Waiter;
use crate::values::error::{Error, Result};
use crate::values::options::Durability;
use crate::values::units::to_offset;

/// The atomic writes of one store.
pub(crate) struct Rounds {
    disk: Arc<Disk>,
    /// Held during a round. Taken after the list of logs, and before any log's locks.
    running: Mutex<()>,
    waiting: Mutex<Vec<Arc<Write>>>,
    group: GroupCommit,
}

impl Rounds {
    pub(crate) fn new(disk: Arc<Disk>) -> Self {
        let (running, waiting, group) = Default::default();
        Self { disk, running, waiting, group }
    }

    /// Waits for a running round, and delays the next one.
    pub(crate) fn exclude(&self) -> impl Sized + '_ {
        self.running.lock()
    }

    /// Waits for room, and commits one write.
    pub(crate) fn commit(&self, write: &Arc<Write>) -> Result<Vec<u64>> {
        let mut waiter = None;
        let _rooms = loop {
            match write.rooms(Caller::current(), true)? {
                Rooms::Granted(rooms) => break rooms,
                Rooms::Refused(log, seen) => Waiter::on(&mut waiter, &log.usage).sleep(seen),
            }
        };
        drop(waiter);
        self.commit_writes(slice::from_ref(write));
        write.take_outcome()
    }

    /// Blocks until each of `writes` has its outcome. The caller has room for them.
    pub(crate) fn commit_writes(&self, writes: &[Arc<Write>]) {
        self.join_round(writes);
        for write in writes {
            let has_freed =
                |error: &Error| write.outputs().any(|it| it.free_disk(error, write.size_bound()));
            for _ in (0..FULL_DISK_RETRIES).take_while(|_| write.clear_failure(has_freed)) {
                self.join_round(slice::from_ref(write));
            }
            write.outputs().for_each(|it| it.enforce_size());
        }
    }

    fn join_round(&self, writes: &[Arc<Write>]) {
        let Some(last) = writes.last() else { return };
        self.waiting.lock().extend_from_slice(writes);
        let lead = || {
            let (_running, started) = (self.running.lock(), Instant::now());
            let writes = mem::take(&mut *self.waiting.lock());
            let mut replies = Replies { writes, outcomes: Vec::new() };
            replies.outcomes = self.outcomes(&replies.writes);
            Ok::<_, Infallible>(started.elapsed())
        };
        let Ok(()) = self.group.join(|| Ok(last.has_outcome()), lead);
    }

    fn outcomes(&self, writes: &[Arc<Write>]) -> Vec<Result<Vec<u64>>> {
        match Round::run(&self.disk, writes) {
            Ok(outcomes) => outcomes,
            Err(error) if writes.len() == 1 => vec![Err(error)],
            Err(error) if error.must_reopen() => {
                writes.iter().map(|_| Err(error.for_other_caller())).collect()
            }
            // Nothing has taken effect, and one write must not fail the others.
            Err(_) => writes.chunks(1).flat_map(|write| self.outcomes(write)).collect(),
        }
    }
}

/// Guard that gives every write of a round an outcome, even if the leader panics.
struct Replies {
    writes: Vec<Arc<Write>>,
    outcomes: Vec<Result<Vec<u64>>>,
}

impl Drop for Replies {
    fn drop(&mut self) {
        let mut outcomes = self.outcomes.drain(..);
        for write in self.writes.drain(..) {
            write.set_outcome(outcomes.next().unwrap_or_else(|| Err(interrupted())));
        }
    }
}

struct Round<'a> {
    disk: &'a Disk,
    /// Sorted by [`OpenLog::id`].
    outputs: Vec<Output<'a>>,
    /// The new position of each acknowledged consumer, and its log.
    positions: BTreeMap<&'a str, (u64, &'a Arc<OpenLog>)>,
    advances: Advances,
}

impl<'a> Round<'a> {
    /// Returns the outcome of each write. After an error, none has taken effect, unless the store
    /// must be reopened.
    fn run(disk: &'a Disk, writes: &'a [Arc<Write>]) -> Result<Vec<Result<Vec<u64>>>> {
        let logs = distinct(writes.iter().flat_map(|it| it.outputs()));
        let checks_keys = writes.iter().flat_map(|it| &it.appends).any(|it| it.latest.is_some());
        let outputs =
            logs.iter().map(|log| Output::lock(log, checks_keys)).collect::<Result<_>>()?;
        let inputs = distinct(writes.iter().flat_map(|it| it.inputs()));
        let _positions: Vec<_> = inputs.iter().map(|it| it.lock_positions()).collect();
        let mut round =
            Self { disk, outputs, positions: BTreeMap::new(), advances: Advances::default() };
        let outcomes = writes.iter().map(|write| round.add(write)).collect();
        let positions = round.positions.iter().map(|(key, it)| set((*key).to_owned(), it.0));
        let changes: Vec<_> =
            round.outputs.iter().filter_map(Output::decision).chain(positions).collect();
        if changes.is_empty() {
            return Ok(outcomes);
        }
        if let Err(error) = round.write(&changes) {
            return Err(round.fail(error, logs.first().or(inputs.first()).copied()));
        }
        let all = logs.iter().chain(&inputs);
        let publishing: Vec<_> = all.map(|it| it.visibility.begin_publishing()).collect();
        confirm(disk, changes);
        round.outputs.iter_mut().for_each(|it| it.end(TxnOutcome::Commit));
        drop(publishing);
        for log in &inputs {
            log.acknowledged();
        }
        Ok(outcomes)
    }

    /// Adds a write if its conditions hold after the earlier ones. Writes nothing.
    fn add(&mut self, write: &'a Write) -> Result<Vec<u64>> {
        let offsets: Result<_> =
            write.appends.iter().map(|it| self.output(&it.log).add(it)).collect();
        let outcome = offsets.and_then(|offsets| self.add_acks(write).map(|()| offsets));
        write.outputs().for_each(|log| self.output(log).end_write(outcome.is_ok()));
        outcome
    }

    fn output(&mut self, log: &Arc<OpenLog>) -> &mut Output<'a> {
        let index = self.outputs.partition_point(|it| it.log.id() < log.id());
        &mut self.outputs[index]
    }

    fn add_acks(&mut self, write: &'a Write) -> Result<()> {
        for (log, ack) in &write.acks {
            let entries = self.disk.state.entries();
            let moved = self.positions.get(&*ack.key).map(|it| it.0);
            ack.check_exclusive(&entries, log, moved, &mut self.advances)?;
        }
        for (log, ack) in &write.acks {
            let (position, _) = self.positions.entry(&ack.key).or_insert((0, log));
            *position = (ack.offset + 1).max(*position);
            ack.advance(&mut self.advances);
        }
        Ok(())
    }

    /// Makes the batches and the tentative entries durable.
    fn write(&mut self, changes: &[Change]) -> Result<()> {
        // A power failure must not keep the output and lose the input that it acknowledges.
        for (position, log) in self.positions.values() {
            let end = match self.disk.durability {
                Durability::Synced => to_offset(*position),
                Durability::Buffered => log.raw.log_end_offset(),
            };
            commit_below(&log.raw, end)?;
        }
        self.outputs.iter_mut().try_for_each(Output::write)?;
        let tentative = |(key, value): &Change| (key::tentative(key), value.clone());
        // If the journal has the batches, this one sync covers them too.
        self.disk.commit_state(|_| Ok(changes.iter().map(tentative).collect()))?;
        self.outputs.iter().try_for_each(Output::sync).map_err(|it| it.needing_reopen(true))
    }

    /// Aborts the round. If it may be durable, takes the store offline, so that recovery decides.
    fn fail(mut self, error: Error, log: Option<&Arc<OpenLog>>) -> Error {
        self.advances.undo();
        if let Some(raw) = log.filter(|_| error.must_reopen()).map(|it| &it.raw) {
            let cause = io::Error::other(error.to_string());
            drop(raw.hosting().dir_failed(directory_error(raw.dir().path(), cause)));
        } else {
            self.outputs.iter_mut().for_each(|it| it.end(TxnOutcome::Abort));
        }
        error
    }
}
