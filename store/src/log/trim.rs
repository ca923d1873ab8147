//! Deletes the oldest records: on request, and once a queue's consumers have acknowledged them.

use std::sync::atomic::Ordering;

use alluvium_record_format::Offset;

use super::OpenLog;
use super::backup_copy::Threat;
use super::deletion::{Cause, Permit, Start};
use crate::disk::partition::{delete_below_start, finish_interrupted_trim, prepare_start};
use crate::values::config::has_retention;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::units::from_offset;

/// An active segment of this size is sealed once it holds trimmed records.
const ROLL_BYTES: u32 = 1 << 20;

/// A queue that keeps catching up does not pay for a roll to free less than this.
const QUEUE_ROLL_BYTES: u32 = 64 << 10;

impl OpenLog {
    /// See [`Log::trim`](crate::Log::trim).
    pub(crate) fn trim(&self, offset: u64) -> Result<()> {
        self.trim_with(&self.permit_request(Some(offset))?, offset)
    }

    /// Stores the start offset, raises it and deletes the segments, in that order.
    pub(super) fn trim_with(&self, permit: &Permit<'_>, offset: u64) -> Result<()> {
        if offset > permit.below {
            let (name, readable) = (self.name(), permit.below);
            let message =
                format!("cannot trim log `{name}` to {offset}: it is readable to {readable}");
            return Err(Error::new(ErrorKind::OutOfRange, message));
        }
        self.note_remote_gap(&permit.start, offset)?;
        let is_stored = match self.commit_start(offset) {
            // Even the reserve is gone, so only the deletion can make room.
            Err(error) if error.is_storage_full() && !error.must_reopen() => false,
            stored => stored.map(|()| true)?,
        };
        let deleted = self.delete_below(permit, offset, 1);
        if !is_stored {
            self.commit_start(offset)?;
        }
        self.unconfirmed_start.store(0, Ordering::Relaxed);
        if self.disk.state.has_unwritten() {
            self.disk.commit_state(|_| Ok(Vec::new()))?;
        }
        deleted
    }

    /// Durably raises the start offset to at least `offset`, if necessary with the reserve's space.
    pub(super) fn commit_start(&self, offset: u64) -> Result<()> {
        let _no_check = self.exclude_conditions();
        let offset = prepare_start(&self.raw, offset)?;
        self.disk
            .reserve
            .retry_if_full(|| Ok(self.raw.hosting().commit_log_start_offset(offset).map(drop)?))
    }

    /// Remembers the log's checkpoint entry at startup, if it has not taken effect.
    pub(super) fn note_listed_start(&self, listed: Offset) {
        let has_limit = self.usage.has_cap() || has_retention(&self.raw.config());
        // A limit raises the start offset to a segment's base before the start file has it.
        let is_interrupted = || has_limit && self.raw.segments().iter().any(|it| it.0 == listed);
        if listed > self.raw.log_start_offset() && !is_interrupted() {
            tracing::warn!(log = self.name(), %listed, "ignoring an unconfirmed start offset");
            self.unconfirmed_start.store(from_offset(listed), Ordering::Relaxed);
        }
    }

    /// See [`LogStatus::unconfirmed_start`](crate::LogStatus::unconfirmed_start).
    pub(crate) fn unconfirmed_start(&self) -> Option<u64> {
        Some(self.unconfirmed_start.load(Ordering::Relaxed)).filter(|it| *it > self.start_offset())
    }

    /// Stores a queue's start offset, before its consumers stop implying it.
    pub(super) fn store_queue_start(&self, _start: &Start<'_>) -> Result<()> {
        if self.usage.limits().is_queue { self.commit_start(0) } else { Ok(()) }
    }

    /// Trims a queue to its slowest consumer, if that one has reached `min_offset`.
    pub(super) fn delete_acknowledged(&self, min_offset: u64) -> Result<()> {
        self.trim_queue(self.permit(Cause::Acknowledged)?.filter(|it| it.below >= min_offset))
    }

    /// Completes the deletions that a crash interrupted. Maintenance repeats a failure.
    pub(super) fn finish_deletions(&self) {
        drop(finish_interrupted_trim(&self.raw));
        // A queue deletes even if it cannot store its start offset.
        drop(self.permit_at_open(Cause::Acknowledged).and_then(|it| self.trim_queue(it)));
    }

    fn trim_queue(&self, permit: Option<Permit<'_>>) -> Result<()> {
        let start = from_offset(self.raw.log_start_offset());
        let Some(permit) =
            permit.filter(|it| it.below > start || self.raw.hosting().has_segment_below_start())
        else {
            return Ok(());
        };
        self.disk.state.sync()?;
        // Other processes read the stored offset. A shortage must not keep the queue from freeing
        // space, and recovery derives the same offset from the positions.
        self.commit_start(permit.below).or_else(Error::unless_shortage)?;
        self.delete_below(&permit, permit.below, QUEUE_ROLL_BYTES)
    }

    /// Raises the start offset in memory, and deletes the segments below it. Rolls a log that
    /// becomes empty if its active segment has `roll_bytes`.
    pub(super) fn delete_below(
        &self,
        permit: &Permit<'_>,
        offset: u64,
        roll_bytes: u32,
    ) -> Result<()> {
        let no_check = self.exclude_conditions();
        self.raw
            .hosting()
            .unhosted()
            .increment_log_start_offset(prepare_start(&self.raw, offset.min(permit.below))?)?;
        drop(no_check);
        self.delete_trimmed()?;
        let (start, Some(&(base, bytes))) =
            (self.raw.log_start_offset(), self.raw.segments().last())
        else {
            return Ok(());
        };
        let is_empty = start >= self.raw.log_end_offset();
        if base < start && bytes >= if is_empty { roll_bytes.min(ROLL_BYTES) } else { ROLL_BYTES } {
            self.disk.reserve.retry_if_full(|| Ok(self.raw.roll()?))?;
            self.delete_trimmed()?;
        }
        Ok(())
    }

    /// Deletes the segments below the start offset, also during a backup.
    fn delete_trimmed(&self) -> Result<()> {
        self.holds.preserve(Threat::DeleteBelow(from_offset(self.raw.log_start_offset())));
        let frees_segment = self.raw.hosting().has_segment_below_start();
        let deleted = self.disk.reserve.retry_if_full(|| delete_below_start(&self.raw));
        if frees_segment && !self.raw.hosting().has_segment_below_start() {
            self.usage.freed();
        }
        deleted
    }

    /// Keeps a trim from deleting a key's last record between the check of a condition and its
    /// write.
    fn exclude_conditions(&self) -> impl Sized + '_ {
        let last_write = self.keys.exclude_trims();
        self.visibility.reveal(*last_write);
        last_write
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, Record, Store};

    #[test]
    fn a_trim_that_is_not_stored_hides_and_deletes_nothing() {
        let calls = [crate::Log::trim, crate::Log::restart_at];
        for (config, call) in
            calls.map(|it| [(Config::new(), it), (Config::compacted(), it)]).concat()
        {
            let dir = tempfile::tempdir().unwrap();
            let store =
                Store::options().maintenance_interval(std::time::Duration::MAX).open(&dir).unwrap();
            let log = store.log_with("log", config.set("internal.segment.bytes", 1000)).unwrap();
            for key in 0..4 {
                log.append([Record::new([key], vec![0; 800])]).unwrap();
            }
            std::fs::create_dir(dir.path().join("log-start-offset-checkpoint.tmp")).unwrap();
            log.open.note_listed_start(super::Offset::new(2));
            call(&log, 3).unwrap_err();
            assert_eq!(log.open.unconfirmed_start(), Some(2));
            assert_eq!((log.start_offset(), log.raw().segments().len()), (0, 4));
        }
    }
}
