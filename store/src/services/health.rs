//! Reports the state of a store's background work and disk use.

pub(crate) mod log_status;

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use alluvium_log_manager::tasks::{TaskKind, TaskStatus};
use alluvium_log_manager::{Log as RawLog, ManagerError};
use alluvium_platform::file::disk_space;
use alluvium_recovery::TopicPartition;
use alluvium_segment::PartitionDirName;
use alluvium_segment::platform::Shortage;

use self::log_status::LogStatus;
use super::engine::Engine;
use crate::disk::reserve::used_bytes;
use crate::disk::state_log::NAME;
use crate::disk::tiering::Tiering;
use crate::log::missing::{lost_active_segment, unreadable};
use crate::values::error::Error;
use crate::values::units::from_offset;

const REOPEN: &str = "reopen the store";

/// The state of a store at one instant. `Display` lists each problem and its remedy on one line.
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

/// What one loaded partition adds to the report.
struct Findings {
    /// `None` for the state log.
    status: Option<LogStatus>,
    reason_to_reopen: Option<String>,
    unreadable: Vec<Range<u64>>,
}

impl Engine {
    pub(crate) fn health(&self) -> Health {
        let (disk, (logs, to_load)) = (&self.disk, LogStatus::of_deferred(&self.logs, &self.path));
        let failed =
            if self.check_open().is_ok() { self.logs.load_all(&to_load) } else { Vec::new() };
        let not_loaded = self.report.dirs.iter().flat_map(|dir| &dir.not_loaded);
        let not_loaded = not_loaded.filter_map(|(partition, _)| {
            Some((partition.topic().to_owned(), Error::from(disk.manager.log(partition).err()?)))
        });
        let unavailable = not_loaded.chain(failed).map(|(name, error)| {
            let repair = "close the store, and repair what `alluvium verify` finds";
            (name, format!("{error}; {}", error.shortage().map_or(repair, remedy_for)))
        });
        let state_loss = disk.state.entries().check_complete().err();
        let mut health = Health {
            failure: None,
            unavailable_logs: unavailable
                .chain(state_loss.map(|it| (NAME.to_owned(), it.to_string())))
                .collect(),
            unknown_configs: Vec::new(),
            unreadable_offsets: Vec::new(),
            tasks: self.tasks(),
            pending_remote_deletions: disk.tiering().map_or(0, Tiering::pending_deletions),
            disk: DiskUse {
                log_bytes: logs.iter().map(|it| it.size_bytes).sum(),
                used_bytes: used_bytes(&self.path, 1).ok(),
                reserve_bytes: disk.reserve.held_bytes(),
                free_bytes: disk_space(&self.path).ok().map(|space| space.free_bytes),
                is_full: disk.reserve.is_disk_full(),
            },
            logs,
        };
        for partition in
            disk.manager.partitions().iter().filter(|it| !disk.manager.hosting().is_deferred(it))
        {
            let Ok(log) = disk.manager.log(partition) else { continue };
            let Some(found) = self.inspect(partition, &log, &health.tasks) else { continue };
            let (name, unknown) =
                (|| partition.topic().to_owned(), disk.manager.unknown_config(partition));
            health.disk.log_bytes += log.size_bytes();
            health.logs.extend(found.status);
            health.unknown_configs.extend(unknown.map(|it| (name(), it.to_string())));
            health.unreadable_offsets.extend(found.unreadable.into_iter().map(|it| (name(), it)));
            health
                .unavailable_logs
                .extend(found.reason_to_reopen.map(|why| (name(), format!("{why}; {REOPEN}"))));
        }
        health.logs.sort_by(|one, other| one.name.cmp(&other.name));
        health.logs.dedup_by(|one, other| one.name == other.name);
        // Last, because a failure hides the logs.
        Health { failure: self.check_open().err(), ..health }
    }

    /// Returns the state of a log, unless it is being deleted.
    fn inspect(
        &self,
        partition: &TopicPartition,
        log: &RawLog,
        tasks: &[TaskStatus],
    ) -> Option<Findings> {
        let open = self.logs.lock().get(partition.topic()).cloned();
        let before = open.as_ref().map_or(0, |it| it.history.epoch());
        let mut found = Findings {
            status: open.as_deref().map(LogStatus::new),
            reason_to_reopen: reason_to_reopen(log, tasks),
            unreadable: unreadable(log, self.disk.tiering()),
        };
        if let Some(offset) = open.and_then(|it| it.history.lowest_during(before)) {
            // The steps of a truncation look like losses, except in the records that stay.
            let start = from_offset(log.log_start_offset());
            found.unreadable.retain(|it| start < it.end && it.end < offset);
            found.reason_to_reopen = None;
            found
                .status
                .iter_mut()
                .flat_map(|it| &mut it.consumers)
                .for_each(|it| it.has_lost_records = false);
        }
        let _no_deletion = self.logs.lock();
        log.hosting().check_open().is_ok().then_some(found)
    }

    /// Returns the task board without the failures that a log's deletion has caused.
    fn tasks(&self) -> Vec<TaskStatus> {
        let manager = &self.disk.manager;
        let is_deleted = |subject: &str| {
            let name = PartitionDirName::parse(subject)
                .filter(|it| *it == PartitionDirName::new(&it.topic, 0) && it.validate().is_ok());
            name.is_some_and(|it| {
                let _no_deletion = self.logs.lock();
                matches!(
                    manager.log(&TopicPartition::new(&*it.topic, 0)),
                    Err(ManagerError::Unknown { .. })
                )
            })
        };
        let mut tasks = manager.tasks().all();
        for task in tasks.iter_mut().filter(|it| it.kind != TaskKind::RemoteDeletion) {
            task.failing.retain(|it| !is_deleted(it));
        }
        tasks
    }
}

impl Health {
    /// Returns whether nothing needs the operator: the store is open, the disk is not full, every
    /// log is available and has no known loss or unconfirmed start, no consumer has lost records,
    /// no writer has been blocked for a second, and no task's latest run has failed.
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
        let lost = lost.map(|(name, it)| {
            let remedy = if name == NAME {
                REOPEN
            } else {
                "restore them and reopen, or call `Log::accept_missing`"
            };
            format!("log `{name}`: offsets {it:?} cannot be read; {remedy}")
        });
        let unknown = self.unknown_configs.iter();
        let unknown = unknown.map(|(name, why)| {
            format!("log `{name}` has no retention: {why}; call `Store::log_with`")
        });
        let logs =
            logs.chain(unknown).chain(lost).chain(self.logs.iter().flat_map(LogStatus::problems));
        let tasks = self.tasks.iter().filter(|task| !task.failing.is_empty()).map(|task| {
            let subjects = task.failing.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
            let cause = task.last_failure.as_ref().map_or("", |failure| &failure.message);
            let shortage = task.last_failure.as_ref().and_then(|it| it.shortage);
            let remedy = match (shortage, task.kind) {
                (Some(shortage), _) => remedy_for(shortage),
                (None, TaskKind::Tiering | TaskKind::RemoteDeletion) => "remove that cause",
                (None, _) => "restore the file, or trim the log past it",
            };
            format!(
                "{} is failing for {subjects}: {cause}; {remedy}, then wait or call \
                 `Store::run_maintenance`",
                task.kind
            )
        });
        let disk =
            self.disk.is_full.then(|| format!("the disk is full; {}", remedy_for(Shortage::Space)));
        let failure = self.failure.iter().map(|error| format!("{error}; {REOPEN}"));
        failure.chain(disk).chain(logs).chain(tasks).collect()
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problems = self.problems();
        f.write_str(&if problems.is_empty() { "healthy".to_owned() } else { problems.join("\n") })
    }
}

const fn remedy_for(shortage: Shortage) -> &'static str {
    if shortage.is_storage() { "free some space" } else { "raise the limit that ran out" }
}

fn reason_to_reopen(log: &RawLog, tasks: &[TaskStatus]) -> Option<String> {
    let is_failing = tasks.iter().any(|it| it.failing.contains(log.name()));
    let lost = lost_active_segment(log).or_else(|| is_failing.then(|| lost_segment(log))?);
    let lost = lost.map(|it| format!("{} is missing", it.display()));
    let lost = lost.or_else(|| {
        let len = log.serving().segment_list().1.pop()?.missing_tail()?.position().get();
        Some(format!("its last segment was shortened to {len} bytes"))
    });
    log.hosting().needs_recovery().then(|| "a write failed".to_owned()).or(lost)
}

/// Returns the first missing segment file. Background tasks fail on it until the log is reopened,
/// even if its loss is accepted.
fn lost_segment(log: &RawLog) -> Option<PathBuf> {
    log.serving().segment_list().1.iter().find_map(|it| it.missing_file())
}
