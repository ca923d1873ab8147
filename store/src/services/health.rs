//! Reports the state of a store's background work and disk use.

pub(crate) mod log_status;

use std::fmt;
use std::ops::Range;

use alluvium_log_manager::{Log as RawLog, TaskKind, TaskStatus};
use alluvium_platform::file::disk_space;

use self::log_status::LogStatus;
use super::engine::Engine;
use crate::disk::reserve::used_bytes;
use crate::disk::state_log::NAME;
use crate::disk::tiering::Tiering;
use crate::log::OpenLog;
use crate::log::missing::{lost_active_segment, unreadable};
use crate::values::error::Error;

/// The state of a store at one instant. `Display` lists its problems, one per line.
#[derive(Debug)]
#[non_exhaustive]
pub struct Health {
    /// The error that every call returns, if the store is closed or must be reopened.
    pub failure: Option<Error>,
    /// The logs that could not be loaded or that need a reopen, each with the reason.
    pub unavailable_logs: Vec<(String, String)>,
    /// The logs whose stored config is unusable, each with the reason. Retention and compaction
    /// skip them until [`Store::log_with`](crate::Store::log_with) supplies a config.
    pub unknown_configs: Vec<(String, String)>,
    /// The offsets that are lost or known to be corrupt, each with its log. A range leaves
    /// this list when it is [accepted](crate::Log::accept_missing) or deleted. A loss in the bucket
    /// is listed once a read or [`Log::missing_offsets`](crate::Log::missing_offsets) has found it.
    pub unreadable_offsets: Vec<(String, Range<u64>)>,
    /// The progress and the last failure of each background task. A log is named by its
    /// directory, such as `orders-0`.
    pub tasks: Vec<TaskStatus>,
    /// The number of remote segments that have yet to be deleted from the bucket.
    pub pending_remote_deletions: usize,
    /// The size, blocked writers, dropped records and consumers of each log, sorted by name.
    pub logs: Vec<LogStatus>,
    /// The store's disk use.
    pub disk: DiskUse,
}

/// The disk space that a store uses and has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUse {
    /// The size of the records in the local segments.
    pub log_bytes: u64,
    /// The space that all files occupy, or `None` if the directory cannot be listed.
    pub used_bytes: Option<u64>,
    /// The part of `used_bytes` that is set aside for a full disk.
    pub reserve_bytes: u64,
    /// The space available on the file system, or `None` if it cannot be queried.
    pub free_bytes: Option<u64>,
    /// Whether the file system has too few free blocks or inodes to roll a segment safely.
    pub is_full: bool,
}

impl Engine {
    pub(crate) fn health(&self) -> Health {
        let disk = &self.disk;
        let (mut statuses, to_load) = LogStatus::of_deferred(&self.logs, &self.path);
        let deferred_bytes: u64 = statuses.iter().map(|it| it.size_bytes).sum();
        let failure = self.check_open().err();
        let failed = if failure.is_none() { self.logs.load_all(&to_load) } else { Vec::new() };
        statuses.extend(self.logs.open_logs().iter().map(|log| LogStatus::new(log)));
        statuses.sort_by(|one, other| one.name.cmp(&other.name));
        statuses.dedup_by(|one, other| one.name == other.name);
        let logs = disk.manager.partitions().into_iter().filter(|it| !disk.manager.is_deferred(it));
        let logs: Vec<_> = logs.filter_map(|it| Some((disk.manager.log(&it).ok()?, it))).collect();
        let not_loaded = self.report.dirs.iter().flat_map(|dir| &dir.not_loaded);
        let not_loaded = not_loaded.filter_map(|(partition, _)| {
            let error = Error::from(disk.manager.log(partition).err()?);
            Some((partition.topic().to_owned(), error.to_string()))
        });
        let stuck = logs.iter().filter_map(|(log, partition)| {
            let state = self.logs.lock().get(partition.topic()).cloned();
            let why = reason_to_reopen(log, state.as_deref())?;
            Some((partition.topic().to_owned(), format!("{why}; reopen the store")))
        });
        let unknown = logs.iter().filter_map(|(_, partition)| {
            Some((
                partition.topic().to_owned(),
                disk.manager.unknown_config(partition)?.to_string(),
            ))
        });
        let unreadable = logs.iter().flat_map(|(log, partition)| {
            let ranges = unreadable(log, self.disk.tiering());
            ranges.into_iter().map(|offsets| (partition.topic().to_owned(), offsets))
        });
        let state_loss = disk.state.entries().check_complete().err();
        let state_loss = state_loss.map(|error| (NAME.to_owned(), error.to_string()));
        Health {
            unreadable_offsets: unreadable.collect(),
            unknown_configs: unknown.collect(),
            failure,
            unavailable_logs: not_loaded
                .chain(failed.into_iter().map(|it| (it.0, it.1.to_string())))
                .chain(stuck)
                .chain(state_loss)
                .collect(),
            tasks: disk.manager.tasks().all(),
            pending_remote_deletions: self.disk.tiering().map_or(0, Tiering::pending_deletions),
            logs: statuses,
            disk: DiskUse {
                log_bytes: deferred_bytes
                    + logs.iter().map(|(log, _)| log.size_bytes()).sum::<u64>(),
                used_bytes: used_bytes(&self.path, 1).ok(),
                reserve_bytes: disk.reserve.held_bytes(),
                free_bytes: disk_space(&self.path).ok().map(|space| space.free_bytes),
                is_full: disk.reserve.is_disk_full(),
            },
        }
    }
}

impl Health {
    /// Returns whether the store is open, the disk is not full, every log is available and has
    /// no known loss, no consumer has lost records, no writer has been blocked for a second, and no
    /// task's latest run has failed.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.problems().is_empty()
    }

    /// Returns the status of one background task.
    #[must_use]
    pub fn task(&self, kind: TaskKind) -> Option<&TaskStatus> {
        self.tasks.iter().find(|task| task.kind == kind)
    }

    fn problems(&self) -> Vec<String> {
        let logs = self.unavailable_logs.iter().map(|(name, why)| format!("log `{name}`: {why}"));
        let lost = self.unreadable_offsets.iter();
        let lost = lost.map(|(name, it)| format!("log `{name}`: offsets {it:?} cannot be read"));
        let unknown = self.unknown_configs.iter();
        let unknown = unknown.map(|(name, why)| format!("log `{name}` has no retention: {why}"));
        let logs =
            logs.chain(unknown).chain(lost).chain(self.logs.iter().flat_map(LogStatus::problems));
        let tasks = self.tasks.iter().filter(|task| !task.failing.is_empty()).map(|task| {
            let subjects = task.failing.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
            let cause = task.last_failure.as_ref().map_or("", |failure| &failure.message);
            format!("{} is failing for {subjects}: {cause}", task.kind)
        });
        let disk = self.disk.is_full.then(|| "the disk is full".to_owned());
        self.failure.iter().map(Error::to_string).chain(disk).chain(logs).chain(tasks).collect()
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problems = self.problems();
        f.write_str(&if problems.is_empty() { "healthy".to_owned() } else { problems.join("\n") })
    }
}

fn reason_to_reopen(log: &RawLog, state: Option<&OpenLog>) -> Option<String> {
    let lost = lost_active_segment(log, state).map(|it| format!("{} is missing", it.display()));
    let lost = lost.or_else(|| {
        let len = log.segment_list().1.pop()?.missing_tail()?.position().get();
        Some(format!("its last segment was shortened to {len} bytes"))
    });
    log.needs_recovery().then(|| "a write failed".to_owned()).or(lost)
}
