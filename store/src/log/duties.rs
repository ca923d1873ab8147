//! The maintenance of one log: its steps, and when each is due.

use std::collections::BTreeSet;

use alluvium_cleaner::LogCleaner;
use alluvium_log_manager::Timestamp;
use alluvium_log_manager::hosting::PeriodicWork;
use alluvium_log_manager::tasks::TaskKind;
use alluvium_segment::platform::Shortage;

use super::OpenLog;
use super::consumers::slowest;
use super::deletion::Cause;
use super::missing::lost_active_segment;
use crate::disk::Disk;
use crate::disk::deletion_locks::Shared;
use crate::disk::partition::free_space;
use crate::values::deadlines::NEVER;
use crate::values::error::Result;
use crate::values::units::from_offset;

/// One step of a log's maintenance.
#[derive(Clone, Copy)]
enum Duty {
    Retention,
    Unlink,
    LostSegment,
    Flush,
    Interrupted,
    Acknowledged,
    Room,
    Roll,
    /// The periodic work of every log, except for retention, which needs the store's permit.
    Periodic,
}

/// The steps that free space come first.
const DUTIES: [Duty; 9] = [
    Duty::Retention,
    Duty::Unlink,
    Duty::LostSegment,
    Duty::Flush,
    Duty::Interrupted,
    Duty::Acknowledged,
    Duty::Room,
    Duty::Roll,
    Duty::Periodic,
];

/// What one maintenance pass knows about all logs.
pub(crate) struct Pass<'a> {
    is_retention_due: bool,
    /// The logs whose retention has met a shortage.
    retried: BTreeSet<String>,
    /// The logs whose flush has met a full disk.
    unflushed: BTreeSet<String>,
    pub(crate) admitted: Shared<'a>,
}

impl<'a> Pass<'a> {
    pub(crate) fn begin(disk: &'a Disk, is_retention_due: bool) -> Self {
        let failing = |kind, is_cause: fn(Shortage) -> bool| {
            let status = disk.manager.tasks().status(kind);
            let shortage = status.last_failure.and_then(|failure| failure.shortage);
            if shortage.is_some_and(is_cause) { status.failing } else { BTreeSet::new() }
        };
        Self {
            admitted: disk.deletions.admit(),
            is_retention_due,
            retried: failing(TaskKind::Retention, |_| true),
            unflushed: failing(TaskKind::Flush, Shortage::is_storage),
        }
    }
}

impl OpenLog {
    /// Runs every step, and returns the first failure.
    pub(crate) fn maintain(&self, pass: &Pass<'_>) -> Result<()> {
        DUTIES.map(|it| it.run(self, pass)).into_iter().collect()
    }

    /// Returns when [`maintain`](Self::maintain) or the cleaner has work on an unchanged log.
    pub(crate) fn deadline(&self, cleaner: &LogCleaner) -> i64 {
        let compaction = match self.raw.config().cleanup_policy().compacts() {
            true if self.holds.delays_compaction() => 0,
            true => cleaner.deadline(&self.partition()).map_or(NEVER, Timestamp::get),
            false => NEVER,
        };
        DUTIES.iter().map(|it| it.deadline(self)).fold(compaction, i64::min)
    }

    fn roll_deadline(&self) -> i64 {
        match self.raw.cleaning().compaction_roll_deadline() {
            Ok(deadline) => deadline.map_or(NEVER, Timestamp::get),
            // The next pass reads the segment again.
            Err(_) => self.raw.now().get().saturating_add(1000),
        }
    }

    fn roll_if_overdue(&self) -> Result<()> {
        if self.roll_deadline() < self.raw.now().get()
            && let Some(_no_truncation) = self.try_keep_segments()
        {
            self.disk.reserve.retry_if_full(|| Ok(self.raw.cleaning().roll_for_compaction()?))?;
        }
        Ok(())
    }
}

impl Duty {
    fn run(self, log: &OpenLog, pass: &Pass<'_>) -> Result<()> {
        let (raw, name) = (&log.raw, log.raw.name());
        match self {
            Self::Retention if pass.is_retention_due || pass.retried.contains(name) => {
                log.retain(Cause::Retention)?;
            }
            Self::Unlink => free_space(raw)?,
            // Appends to a deleted file would be lost too. Once it is sealed, reads report it.
            Self::LostSegment if lost_active_segment(raw).is_some() => drop(raw.roll()),
            // A flush also writes the index entries that readers of a full disk wait for.
            Self::Flush if pass.unflushed.contains(name) => {
                drop(log.disk.reserve.retry_if_full(|| Ok(raw.flush(false)?)));
            }
            Self::Roll if pass.is_retention_due => log.roll_if_overdue()?,
            Self::Periodic if pass.is_retention_due => {
                let others = PeriodicWork::ALL.iter().filter(|it| **it != PeriodicWork::Retention);
                others.copied().try_for_each(|work| raw.hosting().run_periodic_paced(work))?;
            }
            Self::Retention | Self::LostSegment | Self::Flush | Self::Roll | Self::Periodic => {}
            Self::Interrupted => log.finish_interrupted().inspect_err(|error| {
                tracing::warn!(log = name, %error, "cannot end a transaction; will retry");
            })?,
            Self::Acknowledged => log.delete_acknowledged(0).inspect_err(|error| {
                raw.tasks().failed(TaskKind::Retention, name, error.get_ref());
            })?,
            Self::Room => log.usage.remeasure(raw),
        }
        Ok(())
    }

    fn deadline(self, log: &OpenLog) -> i64 {
        let raw = &log.raw;
        let is_due = match self {
            Self::Retention => return log.retention_deadline(),
            Self::Roll => return log.roll_deadline(),
            // Only a change or a failure causes this work, and either keeps the log active.
            Self::Unlink | Self::LostSegment | Self::Flush => false,
            // A log that is not loaded has no producers in memory, so this is no reason to load it.
            Self::Periodic => return NEVER,
            Self::Interrupted => {
                log.producers.has_abandoned()
                    || log.history.is_truncating()
                    || raw.last_stable_offset() < raw.log_end_offset()
            }
            Self::Acknowledged => {
                log.usage.limits().is_queue
                    && slowest(&log.disk.state.entries(), log.name())
                        > Some(from_offset(raw.log_start_offset()))
            }
            Self::Room => log.usage.blocked().0 > 0,
        };
        if is_due { 0 } else { NEVER }
    }
}
