//! Deletes the newest records, at an exact offset.
//!
//! The log below this crate truncates whole batches. To split one, the store first saves the part
//! that stays in the state log, then truncates the batch and appends that part again. Recovery
//! only ever repeats the append, so a stale entry deletes nothing.

mod delivered;
mod history;
mod plan;
#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering;

use alluvium_log_manager::Log as RawLog;
use alluvium_record_format::{Batch, LeaderEpoch, Position};

pub(crate) use self::delivered::Delivered;
pub(crate) use self::history::History;
use crate::backup::Threat;
use crate::error::{Error, ErrorKind, Result};
use crate::log::{Log, LogState, sync};
use crate::maintenance::Core;
use crate::state_log::{Change, Entries, key, set};
use crate::trim::raise_start;
use crate::units::{from_offset, to_offset};

/// The steps that a truncation has left. Appends and reads first complete them.
#[derive(Debug, Default)]
pub(crate) struct Truncation {
    cut: Option<Cut>,
    /// The records that stay of a split batch.
    kept: Option<Vec<u8>>,
    /// Whether to seal the segment, which drops its stale index entries. The new segment also
    /// records an end offset that follows a gap.
    needs_roll: bool,
}

#[derive(Clone, Copy, Debug)]
enum Cut {
    /// Deletes the batches from this offset on.
    From(u64),
    /// Deletes everything, and starts at this offset.
    Restart(u64),
}

impl Truncation {
    /// Returns what a crash has left to do, including for records that a power failure took.
    pub(crate) fn recover(entries: &Entries, log: &RawLog, name: &str) -> Option<Self> {
        let end = from_offset(log.log_end_offset());
        let kept = unrestored(entries, name, end).map(<[u8]>::to_vec);
        (!outdated(entries, name, end).is_empty()).then(|| Self { kept, ..Self::default() })
    }
}

/// Returns the kept part of a split batch, if a log that ends at `end` lacks it.
pub(crate) fn unrestored<'a>(entries: &'a Entries, name: &str, end: u64) -> Option<&'a [u8]> {
    let kept = entries.get(&key::kept_batch(name))?;
    let base = Batch::parse(kept, Position::new(0)).ok()?.header().base_offset();
    (end <= from_offset(base)).then_some(kept)
}

/// Returns the changes that remove every reference to an offset past `end`.
fn outdated(entries: &Entries, name: &str, end: u64) -> Vec<Change> {
    let consumers = entries.offsets(key::consumer(name, "")).filter(|it| it.1 > end);
    let decisions = entries.offsets(key::decision(name, "")).filter(|it| it.1 >= end);
    (consumers.map(|(key, _)| set(key.clone(), end)))
        .chain(decisions.map(|(key, _)| (key.clone(), None)))
        .chain(crate::record_gaps::truncation(entries, name, end))
        .chain(entries.removal(key::kept_batch(name)))
        .collect()
}

impl Log {
    /// Durably deletes the records at and after `offset`, which becomes the end offset.
    ///
    /// `offset` can be inside a batch. Readers and tails that have passed it get `OutOfRange`, and
    /// consumers move back to it. An `offset` at the end offset changes nothing. Reads the deleted
    /// records once, and costs about ten syncs.
    ///
    /// A crash keeps every record below `offset`, and can leave the oldest of the others.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` unless `offset` is between the start and end offsets, and `Conflict`
    /// while a [`Transaction`](crate::Transaction) exists. Returns `InvalidInput` for a tiered log,
    /// for an `offset` inside a transaction, and below the active segment of a compacted log.
    /// Returns `Corrupt` if the record before `offset` is.
    ///
    /// After a [shortage](Error::shortage), the truncation has either not started, or completes
    /// before the next append or read.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Store::open(&dir)?.log("raft")?;
    /// log.append([Record::unkeyed("agreed"), Record::unkeyed("diverged")])?;
    /// log.truncate(1)?;
    /// assert_eq!(log.append([Record::unkeyed("from the leader")])?, 1);
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[doc(alias = "truncate_back", alias = "truncate_to", alias = "rollback")]
    pub fn truncate(&self, offset: u64) -> Result<()> {
        self.change_end(|| {
            let range = self.start_offset()..=self.end_offset();
            if !range.contains(&offset) {
                let name = self.name();
                let message = format!("cannot truncate log `{name}` at {offset}: it has {range:?}");
                return Err(Error::new(ErrorKind::OutOfRange, message));
            }
            let plan = || Ok((offset, plan::plan(self, offset)?));
            (offset < *range.end()).then(plan).transpose()
        })
    }

    /// Durably deletes all records, and gives the next one this `offset`.
    ///
    /// A Raft follower does this after it installs a snapshot. Readers and consumers are treated as
    /// by [`truncate`](Self::truncate) and [`trim`](Self::trim). A crash can leave the log
    /// unchanged, or empty at its old end offset.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if `offset` is 2^62 or more. Otherwise fails like `truncate`.
    #[doc(alias = "reset", alias = "clear", alias = "truncate_fully")]
    pub fn restart_at(&self, offset: u64) -> Result<()> {
        if offset >= 1 << 62 {
            return Err(Error::invalid(format!(
                "offset {offset} is too large; use less than 2^62"
            )));
        }
        self.change_end(|| {
            // Otherwise a crash could bring back trimmed records, or keep some of the others.
            // The checkpoint comes first, because a trim deletes one segment at a time.
            self.engine.core.note_gap(&self.raw, &self.state, self.end_offset())?;
            raise_start(&self.raw, self.end_offset())?;
            self.engine.core.store_start(&self.state)?;
            self.trim_locked(self.end_offset())?;
            let restart = Truncation { cut: Some(Cut::Restart(offset)), ..Truncation::default() };
            Ok((offset != self.end_offset()).then_some((offset, restart)))
        })
    }

    /// Runs the truncation that `plan` returns with its offset, while appends wait.
    fn change_end(&self, plan: impl FnOnce() -> Result<Option<(u64, Truncation)>>) -> Result<()> {
        let (core, state, name) = (&*self.engine.core, &*self.state, self.name());
        let _no_snapshot = core.deletion_lock.read();
        let mut trimming = state.trimming.lock();
        *trimming = None;
        if self.raw.config().remote_storage() {
            let message = format!("cannot truncate log `{name}`, because it uses tiered storage");
            return Err(Error::invalid(message));
        }
        core.finish_interrupted(&self.raw, state)?;
        let mut pending = state.gate.write();
        core.finish_truncation(&self.raw, state, &mut pending)?;
        if !state.producers.lock().retire_all() {
            let message = format!("cannot truncate log `{name}` while it has a transaction");
            return Err(Error::conflict(message, self.end_offset()));
        }
        self.sync()?;
        let Some((offset, truncation)) = plan()? else { return Ok(()) };
        let _positions = state.positions.lock();
        // Recovery must not judge an earlier atomic write by the truncated log.
        core.commit_state(|_| Ok(Vec::new()))?;
        if let Some(kept) = &truncation.kept {
            core.commit_state(|_| Ok(vec![(key::kept_batch(name), Some(kept.clone()))]))?;
        }
        state.history.begin(offset);
        *pending = Some(truncation);
        core.finish_truncation(&self.raw, state, &mut pending)
    }
}

impl LogState {
    /// Waits for a running truncation, or completes an interrupted one.
    #[inline]
    pub(crate) fn settle(&self, core: &Core, log: &RawLog) -> Result<()> {
        if self.history.is_truncating() {
            core.finish_truncation(log, self, &mut self.gate.write())?;
        }
        Ok(())
    }
}

impl Core {
    /// Runs the remaining steps. Each can be repeated after a shortage.
    pub(crate) fn finish_truncation(
        &self,
        log: &RawLog,
        state: &LogState,
        pending: &mut Option<Truncation>,
    ) -> Result<()> {
        let Some(truncation) = pending else { return Ok(()) };
        let (manager, partition) = (&self.manager, &state.partition());
        // The name may belong to a new log by now.
        log.check_open()?;
        if let Some(cut) = truncation.cut {
            state.preserve(match cut {
                Cut::From(offset) => Threat::TruncateFrom(offset),
                Cut::Restart(_) => Threat::DeleteBelow(u64::MAX),
            });
            self.reserve.retry_if_full(|| match cut {
                Cut::From(offset) => {
                    Ok(manager.truncate_to(partition, to_offset(offset)).map(drop)?)
                }
                Cut::Restart(offset) => {
                    manager.truncate_fully_and_start_at(partition, to_offset(offset), None)?;
                    Ok(manager.checkpoint_log_start_offset(partition)?)
                }
            })?;
            truncation.cut = None;
        }
        if let Some(kept) = &truncation.kept {
            let epoch = LeaderEpoch::new(i32::MAX);
            self.reserve.retry_if_full(|| Ok(log.append_as_follower(kept, epoch)?))?;
            truncation.kept = None;
        }
        if truncation.needs_roll {
            self.reserve.retry_if_full(|| Ok(log.roll().and_then(|_| log.flush(true))?))?;
            truncation.needs_roll = false;
        }
        sync(log, log.log_end_offset())?;
        let end = from_offset(log.log_end_offset());
        self.commit_state(|entries| Ok(outdated(entries, state.name(), end)))?;
        // Only corruption hides a transaction from the plan.
        state.producers.lock().adopt_open(log, &self.state, state.name())?;
        state.usage.freed();
        state.gaps_noted.store(0, Ordering::Relaxed);
        state.config_changed();
        *pending = None;
        state.history.end();
        Ok(())
    }
}
