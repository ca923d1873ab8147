//! Records the progress and failures of background work.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::sync::Arc;

use alluvium_platform::Shortage;
use alluvium_platform::shortage::with_causes;
use alluvium_record_format::Timestamp;
use parking_lot::Mutex;

use crate::{Clock, SystemClock};

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TaskKind {
    /// Syncs segments, indexes and leader epochs, and completes work that a shortage interrupted.
    Flush,
    /// Stores the offset checkpoints and topic configs.
    Checkpoint,
    /// Removes expired segments from logs. Progress is counted in segments.
    Retention,
    /// Unlinks the files of deleted segments and logs. Progress is counted in segments and logs.
    Deletion,
    /// Compacts logs. Progress is counted in bytes read.
    Compaction,
    /// Uploads segments to a bucket and applies retention there. Progress is counted in segments.
    Tiering,
    /// Removes deleted logs from a bucket. Progress is counted in segments.
    RemoteDeletion,
}

impl TaskKind {
    const ALL: [Self; 7] = [
        Self::Flush,
        Self::Checkpoint,
        Self::Retention,
        Self::Deletion,
        Self::Compaction,
        Self::Tiering,
        Self::RemoteDeletion,
    ];
}

impl fmt::Display for TaskKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Flush => "flush",
            Self::Checkpoint => "checkpoint",
            Self::Retention => "retention",
            Self::Deletion => "deletion",
            Self::Compaction => "compaction",
            Self::Tiering => "tiering",
            Self::RemoteDeletion => "remote deletion",
        })
    }
}

/// The progress and failures of one kind of background work since startup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskStatus {
    /// The kind of work.
    pub kind: TaskKind,
    /// The number of runs that succeeded.
    pub successes: u64,
    /// The work done, in the unit that the [`TaskKind`] states.
    pub progress: u64,
    /// The time of the last successful run.
    pub last_success: Option<Timestamp>,
    /// The number of runs that failed.
    pub failures: u64,
    /// The most recent failure, even if a later run succeeded.
    pub last_failure: Option<TaskFailure>,
    /// The subjects whose most recent run failed.
    pub failing: BTreeSet<String>,
}

/// A failed run of a background task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskFailure {
    /// The name of the partition directory, or the path of the file that the task writes.
    pub subject: String,
    /// The time of the failure.
    pub time: Timestamp,
    /// The error with all its causes.
    pub message: String,
    /// The resource that ran out, if any.
    pub shortage: Option<Shortage>,
}

/// The status of the background work on a set of logs. Clones are cheap and share it.
///
/// # Examples
///
/// ```
/// use alluvium_tasks::{TaskBoard, TaskKind};
///
/// let board = TaskBoard::default();
/// board.failed(TaskKind::Flush, "orders-0", &std::io::Error::other("no cable"));
/// board.succeeded(TaskKind::Flush, "users-0", 0);
/// assert!(board.status(TaskKind::Flush).failing.contains("orders-0"));
/// ```
#[derive(Clone, Debug, Default)]
pub struct TaskBoard(Arc<Mutex<BTreeMap<TaskKind, TaskStatus>>>);

impl TaskBoard {
    /// Records a successful run that did `amount` of work on `subject`.
    pub fn succeeded(&self, kind: TaskKind, subject: &str, amount: u64) {
        self.update(kind, |status| {
            status.successes += 1;
            status.progress = status.progress.saturating_add(amount);
            status.last_success = Some(SystemClock.now());
            status.failing.remove(subject);
        });
    }

    /// Records a failed run on `subject`.
    pub fn failed(&self, kind: TaskKind, subject: &str, error: &(dyn Error + 'static)) {
        let failure = TaskFailure {
            subject: subject.to_owned(),
            time: SystemClock.now(),
            message: with_causes(error),
            shortage: Shortage::of(error),
        };
        self.update(kind, |status| {
            status.failures += 1;
            status.failing.insert(subject.to_owned());
            status.last_failure = Some(failure);
        });
    }

    /// Stops listing `subject` as failing, because it was deleted.
    pub fn forget(&self, subject: &str) {
        for status in self.0.lock().values_mut() {
            status.failing.remove(subject);
        }
    }

    /// Returns the status of one kind of work.
    #[must_use]
    pub fn status(&self, kind: TaskKind) -> TaskStatus {
        self.0.lock().get(&kind).cloned().unwrap_or_else(|| TaskStatus::new(kind))
    }

    /// Returns the status of every kind of work, including those that have not run.
    #[must_use]
    pub fn all(&self) -> Vec<TaskStatus> {
        TaskKind::ALL.map(|kind| self.status(kind)).into()
    }

    fn update(&self, kind: TaskKind, change: impl FnOnce(&mut TaskStatus)) {
        change(self.0.lock().entry(kind).or_insert_with(|| TaskStatus::new(kind)));
    }
}

impl TaskStatus {
    const fn new(kind: TaskKind) -> Self {
        Self {
            kind,
            successes: 0,
            progress: 0,
            last_success: None,
            failures: 0,
            last_failure: None,
            failing: BTreeSet::new(),
        }
    }
}
