//! Keeps the cost of a store proportional to its active logs: `docs/format/idle-logs.md`.

use std::collections::BTreeSet;
use std::sync::Arc;

use alluvium_log_manager::Timestamp;

use super::maintenance::Maintenance;
use crate::log::OpenLog;
use crate::values::deadlines::NEVER;

const MIN_PERIOD_MS: i64 = 1000;
/// The checkpoints are written early once more than one log in this many is new and idle.
const NEW_LOG_SHARE: usize = 32;

impl Maintenance {
    /// Closes the files of the logs that were unused for `period_ms`, and stops visiting them.
    pub(crate) fn release_idle(&self, logs: &[Arc<OpenLog>], period_ms: i64) {
        // The name of a deleted log may belong to a new one.
        let all = logs
            .iter()
            .filter(|it| it.raw.hosting().check_open().is_ok())
            .map(|it| (&it.raw, it, it.raw.version()));
        let (quiet, busy): (Vec<_>, Vec<_>) = all.partition(|it| {
            it.1.activity.is_quiet(
                it.2,
                self.disk.clock.monotonic_ms(),
                period_ms.max(MIN_PERIOD_MS),
            )
        });
        if quiet.is_empty() {
            return;
        }
        // A checkpoint also syncs the busy logs, so a few idle ones wait for the periodic one.
        let unsynced = quiet.iter().filter(|it| !it.0.hosting().is_synced()).count();
        if unsynced > 0 && unsynced >= busy.len() {
            // The task board has any failure.
            drop(self.disk.manager.hosting().checkpoint_journal());
        }
        let failing: BTreeSet<_> =
            self.disk.manager.tasks().all().into_iter().flat_map(|it| it.failing).collect();
        let (mut entries, is_listed) = (Vec::new(), self.logs.lock().has_many());
        for (log, open, version) in quiet {
            let (due_ms, partition) = (open.deadline(&self.cleaner), open.partition());
            if failing.contains(log.name()) || log.last_stable_offset() < log.log_end_offset() {
                // The pending work may need the descriptors.
            } else if due_ms <= self.disk.clock.now().get() {
                let _ = log.hosting().close_unused_files();
            } else if self.disk.manager.hosting().mark_idle(&partition, version) {
                let expiry_ms = log.hosting().next_producer_expiry().map_or(NEVER, Timestamp::get);
                self.logs.set_deadline(open.name(), due_ms.min(expiry_ms));
                self.disk.tiering().inspect(|it| it.visit_once(log));

                let entry = is_listed.then(|| self.logs.list_entry(open, due_ms, false)).flatten();
                if open.activity.note_idle() {
                    self.disk.manager.hosting().mark_active(&partition);
                }
                entries.extend(entry.filter(|_| self.disk.manager.hosting().is_idle(&partition)));
            }
        }
        // Only a checkpointed log is missed after a crash. A few new ones wait for the timer.
        let new = entries.iter().filter(|it| self.disk.idle_list.get(&it.0).is_none()).count();
        if new * NEW_LOG_SHARE > self.logs.lock().count() {
            self.disk.manager.write_checkpoints();
        }
        self.disk.idle_list.add(entries);
    }
}
