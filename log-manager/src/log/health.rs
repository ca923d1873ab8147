//! Failure state of a log directory.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use super::LogError;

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
}

impl DirHealth {
    /// Creates the state of an online log directory.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self(Arc::new(Inner { dir: dir.into(), failure: OnceLock::new() }))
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
    pub(crate) fn fail(&self, reason: &Arc<LogError>) {
        if self.0.failure.set(Arc::clone(reason)).is_ok() {
            let dir = self.0.dir.display();
            let _span = tracing::error_span!("dir_failure", %dir).entered();
            tracing::error!(
                %dir,
                error = &**reason as &dyn std::error::Error,
                "taking log directory offline"
            );
        }
    }

    /// Fails if the directory is offline.
    pub(crate) fn check(&self) -> Result<(), LogError> {
        match self.0.failure.get() {
            None => Ok(()),
            Some(reason) => {
                Err(LogError::Offline { path: self.0.dir.clone(), source: Arc::clone(reason) })
            }
        }
    }
}
