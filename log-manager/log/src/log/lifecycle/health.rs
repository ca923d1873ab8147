//! Failure state of a log directory, and the policy that decides what takes it offline.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use alluvium_platform::Shortage;
use parking_lot::Mutex;

use crate::hosting::Hosting;
use crate::log::{Log, LogError, Shared};
use crate::tasks::{Task, TaskBoard};
use crate::trace;

/// Controls whether a full disk takes a log directory offline.
///
/// Under either policy, a failed sync or a device error takes the directory offline. A lack of
/// descriptors or memory never does, because another disk would not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ShortagePolicy {
    /// Any [`Shortage`] fails only the operation, and background work is retried with backoff.
    /// Choose this if no other replica can take over.
    Retry,
    /// A full disk takes the directory offline, as in Kafka, so that other replicas take over. An
    /// append that was rolled back still fails alone.
    FailOver,
}

/// Tracks whether a log directory is online. Shared by the logs in it.
///
/// Going offline is permanent. The logs reject all operations until they are reopened with a new
/// `DirHealth`.
///
/// Source: `LogDirFailureChannel` in Kafka.
#[derive(Clone, Debug)]
#[doc(alias = "LogDirFailureChannel")]
pub struct DirHealth(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    failure: OnceLock<Arc<LogError>>,
    policy: ShortagePolicy,
    tasks: TaskBoard,
    /// The queued writes of leader epoch checkpoints.
    epoch_writes: Mutex<Vec<Task>>,
}

impl DirHealth {
    /// Creates the state of an online log directory that retries after a shortage.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self::with_policy(dir, ShortagePolicy::Retry)
    }

    /// Creates the state of an online log directory with the given policy.
    #[must_use]
    pub fn with_policy(dir: impl Into<PathBuf>, policy: ShortagePolicy) -> Self {
        Self::sharing(dir.into(), policy, TaskBoard::default())
    }

    /// Creates the state of a directory whose background work is recorded on `tasks`.
    #[must_use]
    pub fn sharing(dir: PathBuf, policy: ShortagePolicy, tasks: TaskBoard) -> Self {
        Self(Arc::new(Inner {
            dir,
            failure: OnceLock::new(),
            policy,
            tasks,
            epoch_writes: Mutex::default(),
        }))
    }

    /// Returns whether a full disk takes the directory offline.
    #[must_use]
    pub fn policy(&self) -> ShortagePolicy {
        self.0.policy
    }

    /// Returns the status of the background work in the directory.
    #[must_use]
    pub fn tasks(&self) -> &TaskBoard {
        &self.0.tasks
    }

    /// Returns whether the directory stays online after `error`, so that the operation can be
    /// retried.
    #[must_use]
    pub fn tolerates(&self, error: &(dyn Error + 'static)) -> bool {
        let is_retried = |it: Shortage| self.0.policy == ShortagePolicy::Retry || !it.is_storage();
        self.failure().is_none() && Shortage::of(error).is_some_and(is_retried)
    }

    pub(crate) fn epoch_writes(&self) -> &Mutex<Vec<Task>> {
        &self.0.epoch_writes
    }

    /// Returns the log directory's path.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// Returns the failure that took the directory offline, if any.
    #[must_use]
    pub fn failure(&self) -> Option<&Arc<LogError>> {
        self.0.failure.get()
    }

    /// Takes the directory offline. Only the first reason is recorded.
    pub fn fail(&self, reason: &Arc<LogError>) {
        if self.0.failure.set(Arc::clone(reason)).is_ok() {
            let dir = self.0.dir.display();
            let _span = trace::error_span!("dir_failure", %dir).entered();
            trace::error!(
                %dir,
                error = &**reason as &dyn std::error::Error,
                "taking log directory offline"
            );
        }
    }

    /// Like [`fail`](Self::fail), and returns `Offline` with the first failure as its source.
    #[must_use]
    pub fn take_offline(&self, reason: LogError) -> LogError {
        let reason = Arc::new(reason);
        self.fail(&reason);
        let source = self.failure().cloned().unwrap_or(reason);
        LogError::Offline { path: self.0.dir.clone(), source }
    }

    /// Fails if the directory is offline.
    ///
    /// # Errors
    ///
    /// Returns `Offline`, with the first failure as its source.
    pub fn check(&self) -> Result<(), LogError> {
        match self.0.failure.get() {
            None => Ok(()),
            Some(reason) => {
                Err(LogError::Offline { path: self.0.dir.clone(), source: Arc::clone(reason) })
            }
        }
    }
}

impl Log {
    /// Returns the status of the background work on this log and the others in its directory.
    #[must_use]
    pub fn tasks(&self) -> &TaskBoard {
        self.shared.health.tasks()
    }
}

impl Hosting<'_> {
    /// Returns whether a failure has left state that only reopening the log can repair.
    #[must_use]
    pub fn needs_recovery(self) -> bool {
        self.log.shared.lifecycle.needs_recovery()
    }

    /// Takes the log directory offline after an I/O failure outside the log, such as in the
    /// cleaner. Returns the error that its logs report from now on.
    ///
    /// Source: `LogDirFailureChannel.maybeAddOfflineLogDir` in Kafka.
    #[must_use]
    pub fn dir_failed(self, source: impl Into<LogError>) -> LogError {
        self.log.shared.disk_failed(source.into())
    }

    /// Applies the [`ShortagePolicy`] to an I/O failure outside the log, such as in the cleaner.
    ///
    /// Returns the error unchanged if the operation can be retried. Otherwise acts like
    /// [`dir_failed`](Self::dir_failed).
    #[must_use]
    pub fn handle_failure(self, error: impl Into<LogError>) -> LogError {
        self.log.shared.failed(error)
    }
}

impl Shared {
    /// Takes the log directory offline after a disk failure or a partially applied change, and
    /// returns the resulting `Offline` error.
    pub(crate) fn disk_failed(&self, error: LogError) -> LogError {
        self.lifecycle.require_recovery();
        let offline = self.health.take_offline(error);
        self.notifier.notify();
        offline
    }

    /// Returns `error` if the operation can be retried. Otherwise takes the log directory offline.
    pub(crate) fn failed(&self, error: impl Into<LogError>) -> LogError {
        let error = error.into();
        if self.health.tolerates(&error) { error } else { self.disk_failed(error) }
    }
}
