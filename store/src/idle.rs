//! Keeps the cost of a store proportional to its active logs: `docs/format/idle-logs.md`.

mod deadlines;
mod list;
mod loading;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use alluvium_cleaner::LogCleaner;
use alluvium_log_manager::{Clock, Log as RawLog, LogVersion, SystemClock};
use parking_lot::Mutex;

pub(crate) use self::deadlines::{Deadlines, NEVER};
pub(crate) use self::list::IdleList;
use crate::consumer::slowest;
use crate::log::LogState;
use crate::maintenance::Core;
use crate::trim::has_dead_segment;
use crate::units::{from_offset, signed};

/// A log that is used again within this many periods waits twice as long the next time.
const MAX_PERIODS: u32 = 16;
const MIN_PERIOD: Duration = Duration::from_secs(1);
/// The checkpoints are written early once more than one log in this many is new and idle.
const NEW_LOG_SHARE: usize = 32;

/// The recent use of one log.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Set by a use that neither changes the log nor opens a file, such as an acknowledgement.
    is_touched: AtomicBool,
    quiet: Mutex<Option<Quiet>>,
}

#[derive(Clone, Copy, Debug)]
struct Quiet {
    version: LogVersion,
    since: Instant,
    /// The number of periods after which the log counts as idle.
    periods: u32,
    was_idle: bool,
}

impl Activity {
    /// Returns whether the log has stayed at `version` for long enough.
    fn is_quiet(&self, version: LogVersion, period: Duration) -> bool {
        let (mut quiet, since) = (self.quiet.lock(), Instant::now());
        let quiet = quiet.get_or_insert(Quiet { version, since, periods: 1, was_idle: false });
        if quiet.was_idle {
            let is_soon = quiet.since.elapsed() / MAX_PERIODS < period;
            quiet.periods = if is_soon { MAX_PERIODS.min(2 * quiet.periods) } else { 1 };
        }
        if self.is_touched.swap(false, Ordering::SeqCst)
            || quiet.was_idle
            || quiet.version != version
        {
            *quiet = Quiet { version, since, was_idle: false, ..*quiet };
        }
        quiet.since.elapsed() / quiet.periods >= period
    }
}

impl Core {
    /// Includes a log in the next maintenance pass. Call this after the change that needs one.
    #[inline]
    pub(crate) fn touch(&self, state: &LogState) {
        let is_touched = &state.activity.is_touched;
        if !is_touched.load(Ordering::SeqCst) && !is_touched.swap(true, Ordering::SeqCst) {
            self.manager.mark_active(&state.partition());
        }
    }

    /// Activates the logs whose retention is due, and returns all active logs.
    pub(crate) fn due_logs(&self) -> Vec<(RawLog, Arc<LogState>)> {
        let due = self.deadlines.lock().due();
        self.load_all(&due);
        for name in &due {
            // The next pass repeats a load that failed.
            if let Ok(state) = self.load(&mut self.logs.lock(), name) {
                self.deadlines.lock().set(name, NEVER);
                state.inspect(|it| self.touch(it));
            }
        }
        self.active_logs()
    }

    /// Returns the logs that are not idle.
    pub(crate) fn active_logs(&self) -> Vec<(RawLog, Arc<LogState>)> {
        let (partitions, logs) = (self.manager.active_partitions(), &mut self.logs.lock());
        let loaded = partitions.iter().filter_map(|it| {
            Some((self.manager.log(it).ok()?, self.load(logs, it.topic()).ok()??))
        });
        loaded.collect()
    }

    /// Closes the files of the logs that were unused for `period`, and stops visiting them.
    pub(crate) fn release_idle(
        &self,
        logs: &[(RawLog, Arc<LogState>)],
        cleaner: &LogCleaner,
        period: Duration,
    ) {
        // The name of a deleted log may belong to a new one.
        let all = logs
            .iter()
            .filter(|it| it.0.check_open().is_ok())
            .map(|(log, state)| (log, state, log.version()));
        let (quiet, busy): (Vec<_>, Vec<_>) =
            all.partition(|it| it.1.activity.is_quiet(it.2, period.max(MIN_PERIOD)));
        if quiet.is_empty() {
            return;
        }
        // A checkpoint also syncs the busy logs, so a few idle ones wait for the periodic one.
        let unsynced = quiet.iter().filter(|it| !it.0.is_synced()).count();
        if unsynced > 0 && unsynced >= busy.len() {
            // The task board has any failure.
            drop(self.manager.checkpoint_journal());
        }
        let failing: BTreeSet<_> =
            self.manager.tasks().all().into_iter().flat_map(|it| it.failing).collect();
        let (mut entries, is_listed) = (Vec::new(), self.has_many_logs());
        for (log, state, version) in quiet {
            let (due_ms, partition) = (self.due_ms(log, state, cleaner), state.partition());
            if failing.contains(log.name()) || log.last_stable_offset() < log.log_end_offset() {
                // The pending work may need the descriptors.
            } else if due_ms <= SystemClock.now().get() {
                let _ = log.close_unused_files();
            } else if self.manager.mark_idle(&partition, version) {
                self.deadlines.lock().set(state.name(), due_ms);
                self.tiering().inspect(|it| it.visit_once(log));
                state.activity.quiet.lock().iter_mut().for_each(|it| it.was_idle = true);
                let entry = is_listed.then(|| self.list_entry(log, state, due_ms, false)).flatten();
                if state.activity.is_touched.load(Ordering::SeqCst) {
                    self.manager.mark_active(&partition);
                }
                entries.extend(entry.filter(|_| self.manager.is_idle(&partition)));
            }
        }
        // Only a checkpointed log is missed after a crash. A few new ones wait for the timer.
        let new = entries.iter().filter(|it| self.idle_list.get(&it.0).is_none()).count();
        if new * NEW_LOG_SHARE > self.logs.lock().len() {
            self.manager.write_checkpoints();
        }
        self.idle_list.add(entries);
    }

    /// Returns when an unchanged log next needs maintenance.
    pub(crate) fn due_ms(&self, log: &RawLog, state: &LogState, cleaner: &LogCleaner) -> i64 {
        let (config, (_, segments)) = (log.config(), log.segment_list());
        let (first, size) = (&segments[0], log.size_bytes());
        let is_acknowledged = || {
            slowest(&self.state.entries(), state.name()) > Some(from_offset(log.log_start_offset()))
        };
        let has_abandoned = state.producers.lock().has_abandoned();
        let has_work = has_abandoned
            || state.history.is_truncating()
            || log.last_stable_offset() < log.log_end_offset()
            || state.usage.blocked().0 > 0
            || has_dead_segment(log)
            || (state.usage.limits().is_queue && is_acknowledged())
            || config
                .retention_bytes()
                .is_some_and(|it| size > 0 && size.saturating_sub(first.size_bytes().into()) >= it)
            || (config.cleanup_policy().compacts() && !cleaner.is_settled(&state.partition()));
        match config.retention_ms().filter(|_| size > 0) {
            _ if has_work => 0,
            Some(age) => {
                first.largest_timestamp().map_or(0, |it| it.get().saturating_add(signed(age)))
            }
            None => NEVER,
        }
    }
}
