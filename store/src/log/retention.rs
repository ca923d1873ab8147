//! Deletes segments by age and size.

use std::sync::atomic::{AtomicI64, Ordering};

use alluvium_log_manager::Timestamp;
use parking_lot::Mutex;

use super::OpenLog;
use super::deletion::Cause;
use crate::disk::partition::free_space;
use crate::values::deadlines::NEVER;
use crate::values::error::{Error, Result};
use crate::values::units::signed;

/// The bounds on the bytes appended between two checks of a size limit.
const MIN_CHECK_BYTES: u64 = 16 << 10;

const MAX_CHECK_BYTES: u64 = 16 << 20;

/// Decides which append checks the size limit.
#[derive(Debug, Default)]
pub(crate) struct SizeCheck {
    /// The bytes that can be appended before the next check.
    unchecked_bytes: AtomicI64,
    /// Serializes the appends that apply `retention.bytes`.
    checking: Mutex<()>,
}

impl SizeCheck {
    pub(super) fn make_due(&self) {
        self.unchecked_bytes.store(0, Ordering::Relaxed);
    }

    pub(crate) fn count(&self, bytes: usize) {
        self.unchecked_bytes.fetch_sub(signed(bytes), Ordering::Relaxed);
    }
}

impl OpenLog {
    /// Applies retention and frees the space, unless a backup is running.
    pub(super) fn retain(&self, cause: Cause) -> Result<()> {
        let Some(_permit) = self.permit(cause)? else { return Ok(()) };
        let log = &self.raw;
        // The tiering thread reports a failure.
        drop(self.disk.tiering().map(|it| it.expire(log)));
        // A pass that fails can still have deleted some segments.
        self.disk.reserve.retry_if_full(|| {
            log.delete_old_segments().map_err(Error::from).and(free_space(log))
        })?;
        self.usage.remeasure(log);
        Ok(())
    }

    /// Returns when retention deletes a segment of an unchanged log.
    pub(super) fn retention_deadline(&self) -> i64 {
        let hosting = self.raw.hosting();
        if hosting.has_segment_below_start()
            || (self.raw.size_bytes() > 0 && self.bytes_until_expiry() == 0)
        {
            return 0;
        }
        // The pass reports a failure.
        hosting.retention_deadline().map_or(0, |it| it.map_or(NEVER, Timestamp::get))
    }

    /// Applies `retention.bytes` as soon as it allows a deletion, so that a fast writer cannot
    /// outrun the timer.
    pub(crate) fn enforce_size(&self) {
        let unchecked = &self.size_check.unchecked_bytes;
        if unchecked.load(Ordering::Relaxed) > 0 {
            return;
        }
        // Other writers wait here, because they would outrun the deletion.
        let _checking = self.size_check.checking.lock();
        let before = unchecked.load(Ordering::Relaxed);
        if before > 0 {
            return;
        }
        if self.bytes_until_expiry() == 0 {
            // The append has succeeded. The log records a failure, and maintenance repeats this.
            drop(self.retain(Cause::RetentionBytes));
        }
        let room = signed(
            self.bytes_until_expiry()
                .clamp(MIN_CHECK_BYTES, MAX_CHECK_BYTES)
                .min(self.roll_early()),
        );
        // Keep what was appended concurrently.
        let add = |now: i64| (now <= before).then(|| room.saturating_add(now - before));
        let _ = unchecked.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }

    /// Returns how much the later segments can grow before the oldest exceeds `retention.bytes`.
    fn bytes_until_expiry(&self) -> u64 {
        let later = || self.raw.segments().into_iter().skip(1).map(|it| u64::from(it.1)).sum();
        self.raw.config().retention_bytes().map_or(u64::MAX, |limit| limit.saturating_sub(later()))
    }
}
