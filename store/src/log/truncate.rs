//! Deletes the newest records, at an exact offset.
//!
//! The log below this crate truncates whole batches. To split one, the store first saves the part
//! that stays in the state log, then truncates the batch and appends that part again. Recovery
//! only ever repeats the append, so a stale entry deletes nothing.

pub(crate) mod delivered;
pub(crate) mod history;
pub(crate) mod plan;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::atomic::Ordering;

use alluvium_log_manager::Log as RawLog;
use alluvium_record_format::{Batch, LeaderEpoch, Position};

use super::OpenLog;
use super::backup_copy::Threat;
use super::deletion::Permit;
use crate::disk::entries::{Change, Entries, key, set};
use crate::disk::partition::sync;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::units::{from_offset, to_offset};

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
        .chain(super::record_gaps::truncation(entries, name, end))
        .chain(entries.removal(key::kept_batch(name)))
        .collect()
}

impl OpenLog {
    /// See [`Log::truncate`](crate::Log::truncate).
    pub(crate) fn truncate(&self, offset: u64) -> Result<()> {
        self.change_end(|_| {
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

    /// See [`Log::restart_at`](crate::Log::restart_at).
    pub(crate) fn restart_at(&self, offset: u64) -> Result<()> {
        if offset >= 1 << 62 {
            return Err(Error::invalid(format!(
                "offset {offset} is too large; use less than 2^62"
            )));
        }
        self.change_end(|permit| {
            // Otherwise a crash could bring back trimmed records, or keep some of the others.
            // Unlike a trim, this does not proceed on a disk without room for the checkpoint.
            self.note_gap(&permit.start, self.end_offset())?;
            self.commit_start(self.end_offset())?;
            self.trim_with(permit, self.end_offset())?;
            let restart = Truncation { cut: Some(Cut::Restart(offset)), ..Truncation::default() };
            Ok((offset != self.end_offset()).then_some((offset, restart)))
        })
    }

    /// Runs the truncation that `plan` returns with its offset, while appends wait.
    fn change_end(
        &self,
        plan: impl FnOnce(&Permit<'_>) -> Result<Option<(u64, Truncation)>>,
    ) -> Result<()> {
        let name = self.name();
        if self.raw.config().remote_storage() {
            let message = format!("cannot truncate log `{name}`, because it uses tiered storage");
            return Err(Error::invalid(message));
        }
        let mut permit = self.permit_request(None)?;
        *permit.start = None;
        self.finish_interrupted()?;
        let mut pending = self.exclude_writers()?;
        if !self.producers.retire_all() {
            let message = format!("cannot truncate log `{name}` while it has a transaction");
            return Err(Error::conflict(message, self.end_offset()));
        }
        self.sync()?;
        let Some((offset, truncation)) = plan(&permit)? else { return Ok(()) };
        let _positions = self.lock_positions();
        // Recovery must not judge an earlier atomic write by the truncated log.
        self.disk.commit_state(|_| Ok(Vec::new()))?;
        if let Some(kept) = &truncation.kept {
            self.disk.commit_state(|_| Ok(vec![(key::kept_batch(name), Some(kept.clone()))]))?;
        }
        self.history.begin(offset);
        *pending = Some(truncation);
        self.finish_truncation(&mut pending)
    }

    /// Waits for a running truncation, or completes an interrupted one.
    #[inline]
    pub(crate) fn settle(&self) -> Result<()> {
        if self.history.is_truncating() {
            self.finish_truncation(&mut self.gate.write())?;
        }
        Ok(())
    }

    /// Runs the remaining steps. Each can be repeated after a shortage.
    pub(crate) fn finish_truncation(&self, pending: &mut Option<Truncation>) -> Result<()> {
        let Some(truncation) = pending else { return Ok(()) };
        let (manager, partition) = (&self.disk.manager, &self.partition());
        // The name may belong to a new log by now.
        self.raw.hosting().check_open()?;
        if let Some(cut) = truncation.cut {
            self.holds.preserve(match cut {
                Cut::From(offset) => Threat::TruncateFrom(offset),
                Cut::Restart(_) => Threat::DeleteBelow(u64::MAX),
            });
            self.disk.reserve.retry_if_full(|| match cut {
                Cut::From(offset) => {
                    Ok(manager.truncate_to(partition, to_offset(offset)).map(drop)?)
                }
                Cut::Restart(offset) => {
                    manager.truncate_fully_and_start_at(partition, to_offset(offset), None)?;
                    Ok(manager.hosting().checkpoint_log_start_offset(partition)?)
                }
            })?;
            truncation.cut = None;
        }
        if let Some(kept) = &truncation.kept {
            let epoch = LeaderEpoch::new(i32::MAX);
            self.disk.reserve.retry_if_full(|| Ok(self.raw.append_as_follower(kept, epoch)?))?;
            truncation.kept = None;
        }
        if truncation.needs_roll {
            self.disk
                .reserve
                .retry_if_full(|| Ok(self.raw.roll().and_then(|_| self.raw.flush(true))?))?;
            truncation.needs_roll = false;
        }
        sync(&self.raw, self.raw.log_end_offset())?;
        let end = from_offset(self.raw.log_end_offset());
        self.disk.commit_state(|entries| Ok(outdated(entries, self.name(), end)))?;
        // Only corruption hides a transaction from the plan.
        self.producers.adopt_open(&self.raw, &self.disk.state, self.name())?;
        self.usage.freed();
        self.gaps_noted.store(0, Ordering::Relaxed);
        self.size_check.make_due();
        self.holds.truncated();
        *pending = None;
        self.history.end();
        Ok(())
    }
}
