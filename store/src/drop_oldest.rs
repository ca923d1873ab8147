//! Deletes the oldest segment of a `DropOldest` log, at its cap or on a full disk.

use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_log_manager::{Log as RawLog, LogError, Replacement};
use alluvium_platform::file::disk_space;
use alluvium_segment::replace::split_by_size;

use crate::backup::Threat;
use crate::cursor::{Cursor, Source};
use crate::error::{Error, Result};
use crate::log::{LogState, sync};
use crate::maintenance::{Core, free_space};
use crate::room::second_base;
use crate::units::from_offset;

/// How often a write is repeated on a full disk. Concurrent writers can take the freed space first.
pub(crate) const FULL_DISK_RETRIES: usize = 16;
/// How often in a row a log frees space that none of its writers gets.
const MAX_FUTILE_DROPS: u8 = 4;
/// No smaller segment is rolled early.
const MIN_ROLL_BYTES: u64 = 1 << 20;

impl Core {
    /// Rolls a `DropOldest` log whose active segment has an eighth of the size of the others. On a
    /// full disk, a log far below its cap could otherwise free space only by losing most records.
    /// Returns how many more bytes can be appended before the next check.
    pub(crate) fn roll_early(&self, log: &RawLog, state: &LogState) -> u64 {
        let segments = if state.usage.drops_oldest() { log.segments() } else { Vec::new() };
        let Some(active) = segments.last().map(|it| u64::from(it.1)) else { return u64::MAX };
        let limit = MIN_ROLL_BYTES.max(log.size_bytes().saturating_sub(active) / 8);
        if active < limit || limit >= log.config().roll_bytes().into() {
            return limit.saturating_sub(active);
        }
        let no_snapshot = self.deletion_lock.try_read_recursive();
        let no_truncation = state.trimming.try_lock();
        if no_snapshot.is_some() && no_truncation.is_some() && !state.history.is_truncating() {
            // The append has succeeded, and the next one repeats this.
            drop(log.roll());
            state.usage.remeasure(log);
        }
        0
    }

    pub(crate) fn may_drop(&self, state: &LogState) -> bool {
        state.usage.drops_oldest() && self.state.entries().check_complete().is_ok()
    }

    /// Deletes the segment that ends at `next`, or splits it if it predates the cap. The caller
    /// holds the deletion lock.
    pub(crate) fn drop_oldest(&self, log: &RawLog, state: &LogState, next: u64) -> Result<()> {
        sync(log, log.log_end_offset())?;
        let _trimming = state.trimming.lock();
        state.settle(self, log)?;
        if second_base(log) != Some(next) || split_first(log, state, next)? {
            return Ok(());
        }
        let start = from_offset(log.log_start_offset());
        let end = next.min(from_offset(log.last_stable_offset())).max(start);
        let count = count_records(log, state, start, end);
        self.note_gap(log, state, end)?;
        let trimmed = self.trim(log, state, end, u32::MAX);
        if from_offset(log.log_start_offset()) >= end {
            state.usage.dropped.fetch_add(count, Ordering::Relaxed);
        }
        trimmed
    }

    /// Drops segments after a write of `bytes` has failed on a full disk. Returns whether to repeat
    /// the write. The caller holds no lock of the store.
    #[cold]
    pub(crate) fn free_disk(
        &self,
        log: &RawLog,
        state: &LogState,
        error: &Error,
        bytes: usize,
    ) -> bool {
        if !error.is_storage_full() || error.must_reopen() || !self.may_drop(state) {
            return false;
        }
        let (end, drops) = &mut *state.usage.futile_drops.lock();
        let (_no_snapshot, before) = (self.deletion_lock.read_recursive(), log.size_bytes());
        let is_full = || {
            let space = disk_space(&log.dir().path());
            self.reserve.is_disk_full() || space.is_ok_and(|it| it.free_bytes < bytes as u64)
        };
        if !is_full() {
            return true;
        }
        let now = from_offset(log.log_end_offset());
        *drops = if mem::replace(end, now) == now { *drops + 1 } else { 1 };
        if *drops > MAX_FUTILE_DROPS {
            *drops = 0;
            return false;
        }
        let is_small = (bytes as u64..=2 * MIN_ROLL_BYTES).contains(&before);
        if is_small && second_base(log).is_none() {
            let _no_truncation = state.trimming.lock();
            drop(self.reserve.retry_if_full(|| Ok(log.roll()?)));
        }
        // The limit keeps one call from emptying the log if the space does not return.
        while let Some(next) = second_base(log)
            && before.saturating_sub(log.size_bytes()) <= bytes as u64
            && is_full()
        {
            state.preserve(Threat::FreeBelow(next));
            if self.drop_oldest(log, state, next).is_err() || second_base(log) == Some(next) {
                break;
            }
        }
        // Concurrent appends can have restored both the size and the shortage.
        log.size_bytes() < before || from_offset(log.log_end_offset()) > now || !is_full()
    }
}

/// Splits the first segment if it is larger than the config allows and part of it can stay. Returns
/// whether it did.
fn split_first(log: &RawLog, state: &LogState, next: u64) -> Result<bool> {
    let view = log.cleaning_view()?;
    let (limit, [first, _, ..]) = (view.config.roll_bytes(), &view.segments[..]) else {
        return Ok(false);
    };
    let (size, cap) =
        (u64::from(first.size_bytes()), state.usage.limits().cap.map_or(0, |it| it.0));
    let later = log.size_bytes().saturating_sub(size);
    if first.size_bytes() <= limit
        || later >= cap
        || from_offset(view.log_start_offset) >= next
        || first.first_batch()?.is_none_or(|batch| batch.size_bytes >= first.size_bytes())
    {
        return Ok(false);
    }
    state.preserve(Threat::DeleteBelow(next));
    let parts = match split_by_size(first, view.config.segment(), limit).map_err(Error::from) {
        // Without space for the copy, the whole segment is deleted if enough records remain.
        Err(error) if error.is_storage_full() && later >= size.min(cap / 2) => return Ok(false),
        parts => parts?,
    };
    match log.replace_segments(Replacement::new(log.dir(), parts, vec![Arc::clone(first)])?) {
        Ok(()) | Err(LogError::SegmentsChanged { .. }) => free_space(log).map(|()| true),
        Err(error) => Err(error.into()),
    }
}

/// Counts the records in `start..end`. Reads them only if the log has had transactions.
fn count_records(log: &RawLog, state: &LogState, start: u64, end: u64) -> u64 {
    let (mut count, has_markers) = (0, state.producers.lock().is_used());
    let add = |_: crate::RecordRef<'_>| {
        count += 1;
        ControlFlow::<()>::Continue(())
    };
    let records = Cursor::new(Source::Raw(log.clone()), Some(start), Some(end));
    if has_markers && records.visit(add).is_ok() { count } else { end - start }
}
