//! Deletes the oldest segment of a `DropOldest` log, at its cap or on a full disk.

use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_log_manager::LogError;
use alluvium_platform::file::disk_space;
use alluvium_segment::replace::{Replacement, split_by_size};

use super::OpenLog;
use super::backup_copy::Threat;
use super::cursor::Cursor;
use super::deletion::Cause;
use crate::disk::partition::{free_space, second_base, sync};
use crate::disk::source::Source;
use crate::values::error::{Error, Result};
use crate::values::stored_record::RecordRef;
use crate::values::units::{from_offset, to_offset};

/// How often a write is repeated on a full disk. Concurrent writers can take the freed space first.
pub(crate) const FULL_DISK_RETRIES: usize = 16;
/// How often in a row a log frees space that none of its writers gets.
const MAX_FUTILE_DROPS: u8 = 4;
/// No smaller segment is rolled early.
const MIN_ROLL_BYTES: u64 = 1 << 20;

impl OpenLog {
    /// Rolls a `DropOldest` log whose active segment has an eighth of the size of the others. On a
    /// full disk, a log far below its cap could otherwise free space only by losing most records.
    /// Returns how many more bytes can be appended before the next check.
    pub(crate) fn roll_early(&self) -> u64 {
        let segments = if self.usage.drops_oldest() { self.raw.segments() } else { Vec::new() };
        let Some(active) = segments.last().map(|it| u64::from(it.1)) else { return u64::MAX };
        let limit = MIN_ROLL_BYTES.max(self.raw.size_bytes().saturating_sub(active) / 8);
        if active < limit || limit >= self.raw.config().roll_bytes().into() {
            return limit.saturating_sub(active);
        }
        if let Some(_still) = self.try_keep_segments() {
            // The append has succeeded, and the next one repeats this.
            drop(self.raw.roll());
            self.usage.remeasure(&self.raw);
        }
        0
    }

    /// Deletes the segment that ends at `next`, or splits it if it predates the cap.
    pub(crate) fn drop_oldest(&self, next: u64) -> Result<()> {
        sync(&self.raw, self.raw.log_end_offset())?;
        let Some(permit) = self.permit(Cause::SizeCap)? else { return Ok(()) };
        if second_base(&self.raw) != Some(next) || split_first(self, next)? {
            return Ok(());
        }
        let start = from_offset(self.raw.log_start_offset());
        let whole = from_offset(self.raw.hosting().end_of_transactions_at(to_offset(next)));
        let end = whole.min(permit.below).max(start);
        let count = count_records(self, start, end);
        self.note_gap(&permit.start, end)?;
        let trimmed = self.delete_below(&permit, end, u32::MAX);
        if from_offset(self.raw.log_start_offset()) >= end {
            self.usage.dropped.fetch_add(count, Ordering::Relaxed);
        }
        trimmed
    }

    /// Drops segments after a write of `bytes` has failed on a full disk. Returns whether to repeat
    /// the write. The caller holds no lock of the store.
    #[cold]
    pub(crate) fn free_disk(&self, error: &Error, bytes: usize) -> bool {
        if !error.is_storage_full() || error.must_reopen() || !self.allows(Cause::SizeCap) {
            return false;
        }
        let (end, drops) = &mut *self.deleting.begin_freeing();
        let (_no_snapshot, before) = (self.disk.deletions.admit_nested(), self.raw.size_bytes());
        let is_full = || {
            let space = disk_space(&self.raw.dir().path());
            self.disk.reserve.is_disk_full() || space.is_ok_and(|it| it.free_bytes < bytes as u64)
        };
        if !is_full() {
            return true;
        }
        let now = from_offset(self.raw.log_end_offset());
        *drops = if mem::replace(end, now) == now { *drops + 1 } else { 1 };
        if *drops > MAX_FUTILE_DROPS {
            *drops = 0;
            return false;
        }
        let is_small = (bytes as u64..=2 * MIN_ROLL_BYTES).contains(&before);
        if is_small && second_base(&self.raw).is_none() {
            let _no_truncation = self.deleting.lock();
            drop(self.disk.reserve.retry_if_full(|| Ok(self.raw.roll()?)));
        }
        // The limit keeps one call from emptying the log if the space does not return.
        while let Some(next) = second_base(&self.raw)
            && before.saturating_sub(self.raw.size_bytes()) <= bytes as u64
            && is_full()
        {
            self.holds.preserve(Threat::FreeBelow(next));
            if self.drop_oldest(next).is_err() || second_base(&self.raw) == Some(next) {
                break;
            }
        }
        // Concurrent appends can have restored both the size and the shortage.
        self.raw.size_bytes() < before || from_offset(self.raw.log_end_offset()) > now || !is_full()
    }
}

/// Splits the first segment if it is larger than the config allows and part of it can stay. Returns
/// whether it did.
fn split_first(log: &OpenLog, next: u64) -> Result<bool> {
    let view = log.raw.cleaning().view()?;
    let (limit, [first, _, ..]) = (view.config.roll_bytes(), &view.segments[..]) else {
        return Ok(false);
    };
    let (size, cap) = (u64::from(first.size_bytes()), log.usage.limits().cap.map_or(0, |it| it.0));
    let later = log.raw.size_bytes().saturating_sub(size);
    if first.size_bytes() <= limit
        || later >= cap
        || from_offset(view.log_start_offset) >= next
        || first.first_batch()?.is_none_or(|batch| batch.size_bytes >= first.size_bytes())
    {
        return Ok(false);
    }
    log.holds.preserve(Threat::DeleteBelow(next));
    let parts = match split_by_size(first, view.config.segment(), limit).map_err(Error::from) {
        // Without space for the copy, the whole segment is deleted if enough records remain.
        Err(error) if error.is_storage_full() && later >= size.min(cap / 2) => return Ok(false),
        parts => parts?,
    };
    match log.raw.cleaning().replace_segments(Replacement::new(
        log.raw.dir(),
        parts,
        vec![Arc::clone(first)],
    )?) {
        Ok(()) | Err(LogError::SegmentsChanged { .. }) => free_space(&log.raw).map(|()| true),
        Err(error) => Err(error.into()),
    }
}

/// Counts the records in `start..end`. Reads them only if the log has had transactions.
fn count_records(log: &OpenLog, start: u64, end: u64) -> u64 {
    let (mut count, has_markers) = (0, log.producers.is_used());
    let add = |_: RecordRef<'_>| {
        count += 1;
        ControlFlow::<()>::Continue(())
    };
    let records = Cursor::new(Source::Raw(log.raw.clone()), Some(start), Some(end));
    if has_markers && records.visit(add).is_ok() { count } else { end - start }
}
