//! Loads the logs that have changed when the store opens, and the others on first use.

use std::sync::Arc;

use alluvium_log_manager::{DeferredLog, Log as RawLog};
use alluvium_record_format::crc32c_append;
use alluvium_recovery::TopicPartition;

use super::NEVER;
use super::list::{Entry, FEW_LOGS, stamp};
use crate::error::Result;
use crate::log::LogState;
use crate::maintenance::{Core, Logs};
use crate::state_log::{self, key};
use crate::trim::finish_interrupted_trim;

impl Core {
    /// Registers the logs of a store that is being opened.
    pub(crate) fn register_logs(&self, was_clean: bool) -> Result<()> {
        let is_deferred = |name: &str| self.manager.is_deferred(&TopicPartition::new(name, 0));
        self.idle_list.restrict(is_deferred, was_clean);
        let (logs, mut changed) = (&mut *self.logs.lock(), Vec::new());
        for partition in self.manager.partitions() {
            let name = partition.topic();
            if partition.partition() != 0 || (name == state_log::NAME && self.state.reserves(name))
            {
                continue;
            }
            logs.insert(name.into(), None);
            match self.idle_list.get(name).filter(|it| it.state == self.state_crc(name)) {
                Some(entry) => self.deadlines.lock().set(name, entry.due_ms),
                None => changed.push(partition),
            }
        }
        self.manager.load_deferred(
            &changed.iter().filter(|it| is_deferred(it.topic())).cloned().collect::<Vec<_>>(),
        );
        changed.iter().try_for_each(|it| self.load(logs, it.topic()).map(drop))?;
        self.reserve.set_log_count(logs.len());
        Ok(())
    }

    /// Returns the state of an existing log, and loads it if necessary.
    pub(crate) fn load(&self, logs: &mut Logs, name: &str) -> Result<Option<Arc<LogState>>> {
        let Some(slot) = logs.get_mut(name) else { return Ok(None) };
        if slot.is_none() {
            let log = self.manager.log(&TopicPartition::new(name, 0))?;
            let state = LogState::recover(self, &log, name)?;
            // The timers retry either failure.
            drop(finish_interrupted_trim(&log));
            // A queue's start offset is not stored with each deletion.
            drop(self.delete_acknowledged(&log, &state, 0));
            *slot = Some(Arc::new(state));
        }
        Ok(slot.clone())
    }

    /// Loads these logs together. Returns those that failed, each with its error.
    pub(crate) fn load_all(&self, names: &[String]) -> Vec<(String, crate::Error)> {
        let mut failed = Vec::new();
        // In chunks, because opening any other log waits meanwhile.
        for names in names.chunks(1024) {
            let logs = &mut *self.logs.lock();
            let partitions = names.iter().map(|it| TopicPartition::new(it, 0));
            self.manager.load_deferred(
                &partitions.filter(|it| self.manager.is_deferred(it)).collect::<Vec<_>>(),
            );
            failed.extend(
                names.iter().filter_map(|it| Some((it.clone(), self.load(logs, it).err()?))),
            );
        }
        failed
    }

    /// Returns the names of the logs that are not loaded yet.
    pub(crate) fn deferred_names(&self) -> Vec<String> {
        self.logs.lock().iter().filter(|it| it.1.is_none()).map(|it| it.0.clone()).collect()
    }

    /// Loads the logs that no close has covered since a crash, so that this one can.
    pub(crate) fn load_unclosed(&self) {
        let mut names = self.deferred_names();
        names.retain(|it| self.idle_list.get(it).is_none_or(|it| !it.log.is_closed));
        // After a failure, the shutdown is not clean.
        self.load_all(&names);
    }

    pub(crate) fn forget_idle(&self, name: &str) {
        self.idle_list.forget(name);
        self.deadlines.lock().set(name, NEVER);
    }

    /// Returns the entry of an idle or cleanly closed log, unless the next open must load it.
    pub(crate) fn list_entry(
        &self,
        raw: &RawLog,
        state: &LogState,
        due_ms: i64,
        is_closed: bool,
    ) -> Option<(String, Entry)> {
        let (name, mut log) = (state.name(), DeferredLog::default());
        let is_plain = due_ms > 0
            && name != state_log::NAME
            && raw.load_report().warnings.is_empty()
            && raw.missing_at_open().is_empty()
            && !raw.config().remote_storage()
            && self.manager.unknown_config(&state.partition()).is_none();
        (log.is_closed, log.needs_recovery) = (is_closed, !is_closed);
        (log.segment_count, log.size_bytes) = (raw.segment_count(), raw.size_bytes());
        let files = is_plain.then(|| stamp(&raw.dir().path(), log))??;
        Some((
            name.into(),
            Entry { files, state: self.state_crc(name), due_ms, end: raw.log_end_offset(), log },
        ))
    }

    /// Returns whether the store has enough logs to list the idle ones.
    pub(crate) fn has_many_logs(&self) -> bool {
        self.logs.lock().len() > FEW_LOGS
    }

    fn state_crc(&self, name: &str) -> u32 {
        let add = |crc, (key, value): (&String, _)| {
            crc32c_append(crc32c_append(crc, key.as_bytes()), value)
        };
        self.state.entries().under(key::all(name)).fold(0, add)
    }
}
