//! The logs of a store. Loads those that have changed when it opens, and the others on first use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Waker;

use alluvium_log_manager::Log as RawLog;
use alluvium_log_manager::lifecycle::DeferredLog;
use alluvium_record_format::crc32c_append;
use alluvium_recovery::TopicPartition;
use parking_lot::{Mutex, MutexGuard};

use super::OpenLog;
use super::keys::budget::Budget;
use crate::disk::Disk;
use crate::disk::entries::key;
use crate::disk::idle_list::{Entry, stamp};
use crate::disk::state_log::NAME;
use crate::values::deadlines::{Deadlines, NEVER};
use crate::values::error::{Error, Result};

/// With no more logs, a store loads them all when it opens, and keeps Kafka's checkpoints current.
const FEW_LOGS: usize = 16;

/// Each log by name, or `None` while it is not loaded.
type Logs = BTreeMap<String, Option<Arc<OpenLog>>>;

/// The logs of one store.
pub(crate) struct Registry {
    pub(crate) disk: Arc<Disk>,
    /// Woken when a full log may have room.
    pub(super) commit_thread: Waker,
    pub(crate) key_budget: Arc<Budget>,
    /// Its lock serializes creating, loading and deleting logs.
    logs: Mutex<Logs>,
    deadlines: Mutex<Deadlines>,
}

/// Serializes the creation, loading and deletion of logs.
pub(crate) struct Locked<'a> {
    registry: &'a Arc<Registry>,
    logs: MutexGuard<'a, Logs>,
}

impl Locked<'_> {
    /// Returns a log if it is loaded.
    pub(crate) fn get(&self, name: &str) -> Option<&Arc<OpenLog>> {
        self.logs.get(name)?.as_ref()
    }

    /// Returns an existing log, and loads it if necessary.
    pub(crate) fn load(&mut self, name: &str) -> Result<Option<Arc<OpenLog>>> {
        let Some(slot) = self.logs.get_mut(name) else { return Ok(None) };
        if slot.is_none() {
            let raw = self.registry.disk.manager.log(&TopicPartition::new(name, 0))?;
            let log = slot.insert(OpenLog::open(self.registry, raw, name)?);
            let listed = self.registry.disk.listed_starts.offset(&log.partition());
            log.note_listed_start(listed.unwrap_or_default());
        }
        Ok(slot.clone())
    }

    pub(crate) fn add(&mut self, name: &str, raw: RawLog) -> Result<Arc<OpenLog>> {
        let log = OpenLog::open(self.registry, raw, name)?;
        self.logs.insert(name.to_owned(), Some(Arc::clone(&log)));
        self.count_changed();
        Ok(log)
    }

    pub(crate) fn remove(&mut self, name: &str) {
        let disk = &self.registry.disk;
        // An atomic write to this log can be waiting for room in another.
        let active = disk.manager.hosting().active_partitions();
        active.iter().filter_map(|it| self.get(it.topic())).for_each(|it| it.usage.wake());
        self.logs.remove(name).flatten().inspect(|it| it.usage.wake());
        disk.idle_list.forget(name);
        self.registry.set_deadline(name, NEVER);
        self.count_changed();
    }

    /// Returns whether the store lists its idle logs, and defers its checkpoints.
    pub(crate) fn has_many(&self) -> bool {
        self.count() > FEW_LOGS
    }

    pub(crate) fn count(&self) -> usize {
        self.logs.len()
    }

    fn count_changed(&self) {
        self.registry.disk.reserve.set_log_count(self.count());
        self.registry.disk.manager.hosting().defer_checkpoints(self.has_many());
    }

    /// Returns a name that equals `name` but for case. Follows only the spellings that some name
    /// starts with, so that the time does not grow with the number of logs.
    pub(crate) fn other_case(&self, name: &str) -> Option<String> {
        let mut prefixes = vec![String::new()];
        for letter in name.chars() {
            let cases = BTreeSet::from([letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
            let longer =
                prefixes.iter().flat_map(|it| cases.iter().map(move |case| format!("{it}{case}")));
            let is_used = |prefix: &String| {
                self.logs
                    .range::<String, _>(prefix..)
                    .next()
                    .is_some_and(|(key, _)| key.starts_with(prefix))
            };
            prefixes = longer.filter(is_used).collect();
        }
        prefixes.into_iter().find(|spelling| self.logs.contains_key(spelling))
    }
}

impl Registry {
    pub(crate) fn new(disk: Arc<Disk>, commit_thread: Waker) -> Arc<Self> {
        Arc::new(Self {
            disk,
            commit_thread,
            key_budget: Arc::default(),
            logs: Mutex::default(),
            deadlines: Mutex::default(),
        })
    }

    pub(crate) fn lock(self: &Arc<Self>) -> Locked<'_> {
        Locked { registry: self, logs: self.logs.lock() }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.logs.lock().keys().cloned().collect()
    }

    /// Returns the loaded logs that are online.
    pub(crate) fn open_logs(&self) -> Vec<Arc<OpenLog>> {
        self.logs
            .lock()
            .values()
            .flatten()
            .filter(|it| it.raw.hosting().check_open().is_ok())
            .cloned()
            .collect()
    }

    pub(super) fn any(&self, holds: impl FnMut(&Arc<OpenLog>) -> bool) -> bool {
        self.logs.lock().values().flatten().any(holds)
    }

    /// Releases the logs of a closed store, which keep its directory locked. Wakes their writers.
    pub(crate) fn release(&self) {
        self.logs.lock().values_mut().filter_map(Option::take).for_each(|it| it.usage.wake());
    }

    /// Sets when an idle log next needs maintenance.
    pub(crate) fn set_deadline(&self, name: &str, due_ms: i64) {
        self.deadlines.lock().set(name, due_ms);
    }

    /// Activates the logs whose deadline has passed, and returns all active logs.
    pub(crate) fn due_logs(self: &Arc<Self>) -> Vec<Arc<OpenLog>> {
        let due = self.deadlines.lock().due(self.disk.clock.now());
        self.load_all(&due);
        let mut logs = self.lock();
        for name in &due {
            // The next pass repeats a load that failed.
            if let Ok(log) = logs.load(name) {
                self.set_deadline(name, NEVER);
                log.inspect(|it| it.touch());
            }
        }
        let active = self.disk.manager.hosting().active_partitions();
        active
            .iter()
            .filter_map(|it| logs.load(it.topic()).ok()?)
            .filter(|it| it.raw.hosting().check_open().is_ok())
            .collect()
    }

    /// Registers the logs of a store that is being opened.
    pub(crate) fn register_logs(self: &Arc<Self>, was_clean: bool) -> Result<()> {
        let is_deferred =
            |name: &str| self.disk.manager.hosting().is_deferred(&TopicPartition::new(name, 0));
        self.disk.idle_list.restrict(is_deferred, was_clean);
        let (logs, mut changed) = (&mut self.lock(), Vec::new());
        for partition in self.disk.manager.partitions() {
            let name = partition.topic();
            if partition.partition() != 0 || (name == NAME && self.disk.state.reserves(name)) {
                continue;
            }
            logs.logs.insert(name.into(), None);
            match self.disk.idle_list.get(name).filter(|it| it.state == self.state_crc(name)) {
                Some(entry) => self.deadlines.lock().set(name, entry.due_ms),
                None => changed.push(partition),
            }
        }
        self.disk.manager.hosting().load_deferred(
            &changed.iter().filter(|it| is_deferred(it.topic())).cloned().collect::<Vec<_>>(),
        );
        changed.iter().try_for_each(|it| logs.load(it.topic()).map(drop))?;
        logs.count_changed();
        Ok(())
    }

    /// Loads these logs together. Returns those that failed, each with its error.
    pub(crate) fn load_all(self: &Arc<Self>, names: &[String]) -> Vec<(String, Error)> {
        let mut failed = Vec::new();
        // In chunks, because opening any other log waits meanwhile.
        for names in names.chunks(1024) {
            let logs = &mut self.lock();
            let partitions = names.iter().map(|it| TopicPartition::new(it, 0));
            self.disk.manager.hosting().load_deferred(
                &partitions
                    .filter(|it| self.disk.manager.hosting().is_deferred(it))
                    .collect::<Vec<_>>(),
            );
            failed.extend(names.iter().filter_map(|it| Some((it.clone(), logs.load(it).err()?))));
        }
        failed
    }

    /// Loads the logs that no close has covered since a crash, so that this one can.
    pub(crate) fn load_unclosed(self: &Arc<Self>) {
        let mut names = self.deferred_names();
        names.retain(|it| self.disk.idle_list.get(it).is_none_or(|it| !it.log.is_closed));
        // After a failure, the shutdown is not clean.
        self.load_all(&names);
    }

    /// Returns the names of the logs that are not loaded yet.
    pub(crate) fn deferred_names(&self) -> Vec<String> {
        self.logs.lock().iter().filter(|it| it.1.is_none()).map(|it| it.0.clone()).collect()
    }

    /// Returns the entry of an idle or cleanly closed log, unless the next open must load it.
    pub(crate) fn list_entry(
        &self,
        open: &OpenLog,
        due_ms: i64,
        is_closed: bool,
    ) -> Option<(String, Entry)> {
        let (raw, name, mut log) = (&open.raw, open.name(), DeferredLog::default());
        let is_plain = due_ms > 0
            && name != NAME
            && raw.load_report().warnings.is_empty()
            && raw.hosting().missing_at_open().is_empty()
            && !raw.config().remote_storage()
            && self.disk.manager.unknown_config(&open.partition()).is_none();
        (log.is_closed, log.needs_recovery) = (is_closed, !is_closed);
        (log.segment_count, log.size_bytes) = (raw.segment_count(), raw.size_bytes());
        let files = is_plain.then(|| stamp(&raw.dir().path(), log))??;
        Some((
            name.into(),
            Entry { files, state: self.state_crc(name), due_ms, end: raw.log_end_offset(), log },
        ))
    }

    fn state_crc(&self, name: &str) -> u32 {
        let add = |crc, (key, value): (&String, _)| {
            crc32c_append(crc32c_append(crc, key.as_bytes()), value)
        };
        self.disk.state.entries().under(key::all(name)).fold(0, add)
    }
}
