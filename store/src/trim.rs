//! Deletes the oldest records: on request, and once a queue's consumers have acknowledged them.

use alluvium_log_manager::{Log as RawLog, ManagerError};

use crate::backup::Threat;
use crate::consumer::slowest;
use crate::cursor::{Cursor, Source};
use crate::error::{Error, ErrorKind, Result};
use crate::log::{Log, LogState, sync};
use crate::maintenance::{Core, free_space};
use crate::record_gaps::skip;
use crate::units::{from_offset, to_offset};

/// An active segment of this size is sealed once it holds trimmed records.
const ROLL_BYTES: u32 = 1 << 20;
/// A queue that keeps catching up does not pay for a roll to free less than this.
const QUEUE_ROLL_BYTES: u32 = 64 << 10;

impl Log {
    /// Durably deletes the records below `offset`, which becomes the start offset.
    ///
    /// Frees every segment that holds no later record, including the last one. The bucket's
    /// segments are deleted in the background. An `offset` below the start offset changes nothing.
    /// Costs two syncs, and up to six more if it frees a segment.
    ///
    /// Readers below `offset`, and consumers that lose a record, get `OutOfRange`.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` if `offset` is past the end offset or an open transaction. After a
    /// [shortage](Error::shortage), repeat the call: the records can return after a crash.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Store::open(&dir)?.log("wal")?;
    /// log.append([Record::unkeyed("applied"), Record::unkeyed("pending")])?;
    /// log.trim(1)?;
    /// assert_eq!((log.start_offset(), log.records(..).count()), (1, 1));
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[doc(alias = "purge", alias = "truncate_front", alias = "delete_records")]
    pub fn trim(&self, offset: u64) -> Result<()> {
        // A backup cannot preserve remote segments.
        let _no_backup =
            self.raw.config().remote_storage().then(|| self.engine.core.backup_lock.read());
        let _no_snapshot = self.engine.core.deletion_lock.read();
        let _trimming = self.state.trimming.lock();
        self.state.settle(&self.engine.core, &self.raw)?;
        self.trim_locked(offset)
    }

    /// The caller holds the deletion lock and the log's trim lock.
    pub(crate) fn trim_locked(&self, offset: u64) -> Result<()> {
        self.sync()?;
        let (core, (readable, error)) =
            (&self.engine.core, self.readable_below(None, Some(offset)));
        error.map_or(Ok(()), Err)?;
        if offset > readable {
            let name = self.name();
            let message =
                format!("cannot trim log `{name}` to {offset}: it is readable to {readable}");
            return Err(Error::new(ErrorKind::OutOfRange, message));
        }
        core.note_gap_in(Source::Open(self.clone()), &self.raw, &self.state, offset)?;
        // The checkpoint makes the trim atomic, because segments are deleted one at a time.
        let raising = self.begin_trim(offset)?;
        let is_stored = match core.store_start(&self.state) {
            // Even the reserve is gone, so only the deletion can make room.
            Err(error) if error.is_storage_full() && !error.must_reopen() => false,
            stored => stored.map(|()| true)?,
        };
        drop(raising);
        let trimmed = core.trim(&self.raw, &self.state, offset, 1);
        if !is_stored {
            core.store_start(&self.state)?;
        }
        if core.state.has_unwritten() {
            core.commit_state(|_| Ok(Vec::new()))?;
        }
        trimmed
    }

    /// Raises the start offset. Readers and retention wait until the guard is dropped.
    fn begin_trim(&self, offset: u64) -> Result<impl Sized + '_> {
        let _no_check = self.state.exclude_conditions();
        let guard =
            (self.engine.core.start_lock.read(), self.state.visibility.raising_start.lock());
        raise_start(&self.raw, offset).map(|()| guard)
    }
}

impl LogState {
    /// Keeps a trim from deleting a key's last record between the check of a condition and its
    /// write.
    fn exclude_conditions(&self) -> impl Sized + '_ {
        let last_write = self.keys.conditions.lock();
        self.visibility.reveal(*last_write);
        last_write
    }
}

impl Core {
    /// Durably stores a log's start offset, if necessary with the reserve's space.
    pub(crate) fn store_start(&self, state: &LogState) -> Result<()> {
        self.reserve.retry_if_full(|| {
            match self.manager.checkpoint_log_start_offset(&state.partition()) {
                // The log was deleted, which the caller's next step reports.
                Err(ManagerError::Unknown { .. }) => Ok(()),
                stored => Ok(stored?),
            }
        })
    }

    /// Stores a queue's start offset, before its consumers stop implying it. The caller holds the
    /// log's trim lock.
    pub(crate) fn store_queue_start(&self, state: &LogState) -> Result<()> {
        if state.usage.limits().is_queue { self.store_start(state) } else { Ok(()) }
    }

    /// Deletes the segments below the start offset, also during a backup.
    fn delete_trimmed(&self, log: &RawLog, state: &LogState) -> Result<()> {
        state.preserve(Threat::DeleteBelow(from_offset(log.log_start_offset())));
        let frees_segment = has_dead_segment(log);
        let deleted = self.reserve.retry_if_full(|| delete_below_start(log));
        if frees_segment && !has_dead_segment(log) {
            state.usage.freed();
        }
        deleted
    }

    /// Raises the start offset in memory, and deletes the segments below it. Rolls a log that
    /// becomes empty if its active segment has `roll_bytes`.
    ///
    /// The caller holds the deletion lock and the log's trim lock.
    pub(crate) fn trim(
        &self,
        log: &RawLog,
        state: &LogState,
        offset: u64,
        roll_bytes: u32,
    ) -> Result<()> {
        let no_check = state.exclude_conditions();
        raise_start(log, offset)?;
        drop(no_check);
        self.delete_trimmed(log, state)?;
        let (start, Some(&(base, bytes))) = (log.log_start_offset(), log.segments().last()) else {
            return Ok(());
        };
        let is_empty = start >= log.log_end_offset();
        if base < start && bytes >= if is_empty { roll_bytes.min(ROLL_BYTES) } else { ROLL_BYTES } {
            self.reserve.retry_if_full(|| Ok(log.roll()?))?;
            self.delete_trimmed(log, state)?;
        }
        Ok(())
    }

    /// Trims a queue to its slowest consumer, if that one has reached `min_offset`. The caller
    /// holds the deletion lock.
    pub(crate) fn delete_acknowledged(
        &self,
        log: &RawLog,
        state: &LogState,
        min_offset: u64,
    ) -> Result<()> {
        if !state.usage.limits().is_queue || self.state.entries().check_complete().is_err() {
            return Ok(());
        }
        let mut unread = state.trimming.lock();
        state.settle(self, log)?;
        let Some(mut slowest) = slowest(&self.state.entries(), state.name()) else { return Ok(()) };
        let end = from_offset(log.last_stable_offset());
        if slowest < end && *unread != Some(slowest) {
            let mut rest = Cursor::new(Source::Raw(log.clone()), Some(slowest), Some(end));
            if rest.next().is_some() {
                *unread = Some(slowest);
            } else {
                // Only markers and aborted records are left, which no consumer acknowledges.
                self.note_gap(log, state, end)?;
                slowest = skip(&self.state.entries(), state.name(), slowest, end);
            }
        }
        let start = from_offset(log.log_start_offset());
        if slowest < min_offset || (slowest <= start && !has_dead_segment(log)) {
            return Ok(());
        }
        self.state.sync()?;
        self.trim(log, state, slowest.min(end), QUEUE_ROLL_BYTES)
    }
}

/// Deletes the segments that a crash left below the start offset. Recovery does not repair them.
pub(crate) fn finish_interrupted_trim(log: &RawLog) -> Result<()> {
    if has_dead_segment(log) { delete_below_start(log) } else { Ok(()) }
}

fn delete_below_start(log: &RawLog) -> Result<()> {
    // A call that fails can still have deleted some segments.
    log.delete_segments_below_start().map_err(Error::from).and(free_space(log))
}

/// Returns whether the first segment is entirely below the start offset.
pub(crate) fn has_dead_segment(log: &RawLog) -> bool {
    log.segments().get(1).is_some_and(|(base, _)| *base <= log.log_start_offset())
}

/// Raises the start offset in memory. Deletes no file.
pub(crate) fn raise_start(log: &RawLog, offset: u64) -> Result<()> {
    let offset = to_offset(offset);
    // A power failure must not end the log before its start.
    sync(log, offset)?;
    if let Some(lost) = log.missing_start().filter(|it| it.offsets.start < offset) {
        log.accept_missing(lost.offsets.start..offset.min(lost.offsets.end))?;
    }
    log.unhosted().increment_log_start_offset(offset)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use crate::{Config, Record, Store};

    #[test]
    fn retention_deletes_nothing_for_a_trim_that_is_not_stored() {
        let dir = tempfile::tempdir().unwrap();
        let store =
            Store::options().maintenance_interval(Duration::from_millis(5)).open(&dir).unwrap();
        let log = store.log_with("log", Config::new().set("internal.segment.bytes", 1000)).unwrap();
        for _ in 0..4 {
            log.append([Record::unkeyed(vec![0; 800])]).unwrap();
        }
        thread::scope(|scope| {
            let _unstored = log.begin_trim(3).unwrap();
            scope.spawn(|| store.run_maintenance().unwrap());
            thread::sleep(Duration::from_millis(200));
            assert_eq!(log.raw.segments().len(), 4);
        });
        assert_eq!(log.raw.segments().len(), 1);
    }
}
