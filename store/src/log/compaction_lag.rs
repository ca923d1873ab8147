//! Applies `max.compaction.lag.ms` to the active segment, which Kafka rolls only on an append.

use alluvium_log_manager::Log as RawLog;
use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::FileKind;
use parking_lot::Mutex;

use super::OpenLog;
use crate::values::deadlines::NEVER;
use crate::values::error::Result;
use crate::values::units::{signed, to_timestamp};

/// An offset, and a time before which no later record was appended.
///
/// The lag of those records counts from there. Otherwise an import with old timestamps would
/// rewrite the table in every maintenance pass.
#[derive(Debug)]
pub(super) struct LagStart(Mutex<(Offset, Timestamp)>);

impl LagStart {
    pub(super) fn at_open(log: &RawLog) -> Self {
        let created = || {
            let active = log.segment_list().1.pop().filter(|it| it.size_bytes() > 0)?;
            let time = active.path(FileKind::Log).metadata().ok()?.created().ok()?;
            Some((active.base_offset(), to_timestamp(time).filter(|it| *it <= log.now())?))
        };
        let created = log.config().cleanup_policy().compacts().then(created).flatten();
        Self(Mutex::new(created.unwrap_or_else(|| (log.log_end_offset(), log.now()))))
    }

    pub(super) fn at(&self, offset: Offset) -> Option<Timestamp> {
        let (end, time) = *self.0.lock();
        (offset >= end).then_some(time)
    }
}

impl OpenLog {
    /// Returns when the first record of a table's active segment reaches the maximum lag.
    pub(super) fn roll_deadline(&self) -> i64 {
        let config = self.raw.config();
        let lag_ms = signed(config.max_compaction_lag_ms());
        let applies = config.cleanup_policy().compacts() && lag_ms != NEVER;
        let active = applies.then(|| self.raw.segment_list().1.pop()).flatten();
        let Some(active) = active.filter(|it| it.size_bytes() > 0) else { return NEVER };
        let first = match active.first_batch() {
            Ok(batch) => batch.and_then(|it| it.max_timestamp),
            // The next pass reads it again.
            Err(_) => return self.raw.now().get().saturating_add(1000),
        };
        let since = first.max(self.lag_start.at(active.base_offset()));
        since.unwrap_or_default().get().saturating_add(lag_ms)
    }

    /// Seals the active segment if it is overdue, so that the cleaner compacts it.
    pub(super) fn roll_if_overdue(&self) -> Result<()> {
        let now = self.raw.now();
        if self.roll_deadline() < now.get()
            && let Some(_no_truncation) = self.try_keep_segments()
        {
            let base = self.disk.reserve.retry_if_full(|| Ok(self.raw.roll()?))?;
            *self.lag_start.0.lock() = (base, now);
        }
        Ok(())
    }
}
