//! Passes the calls that also concern a log's manager to that manager.

use crate::hosting::Hosting;
use std::fmt;
use std::task::Waker;

use alluvium_node::KeyChanges;
use alluvium_record_format::Offset;

use super::{Log, LogError, Shared};

/// The manager of a log, which stores its config and its cleaner checkpoint.
///
/// Each method gets an [`unhosted`](Hosting::unhosted) handle, and is called without a lock of the
/// log.
pub trait LogHost: fmt::Debug + Send + Sync {
    /// Applies `changes` to the log's topic, with [`Hosting::put_config`], and stores the result.
    ///
    /// # Errors
    ///
    /// Returns the refusal of the changes, or the failure to store them.
    fn alter_config(&self, log: &Log, changes: KeyChanges) -> Result<(), LogError>;

    /// Calls `truncate`, which deletes the records from `offset` on, and returns its result.
    ///
    /// # Errors
    ///
    /// Also returns the failure to update the host's own state.
    fn truncate(
        &self,
        log: &Log,
        offset: Offset,
        truncate: Box<dyn FnOnce() -> Result<bool, LogError> + '_>,
    ) -> Result<bool, LogError>;
}

impl Shared {
    /// Returns whether the log has a host, even if a handle bypasses it.
    pub(super) fn is_hosted(&self) -> bool {
        self.host.get().is_some()
    }
}

impl Hosting<'_> {
    /// Passes later config changes and truncations to `host`. A log keeps its first host.
    pub fn set_host(self, host: Box<dyn LogHost>) {
        self.log.shared.host.get_or_init(|| host);
    }

    /// Wakes the host once, at the next change to the log's offsets, segments, recovery point,
    /// config or tombstone hold. Call this before reading them, and again after each wake-up.
    ///
    /// The log keeps the first waker, and calls it under its own locks. The waker must not use the
    /// log, or wait for a thread that does.
    pub fn watch(self, waker: impl FnOnce() -> Waker) {
        self.log.shared.notifier.watch(waker);
    }

    /// Returns a handle whose calls bypass the [`LogHost`], for the host's own use.
    #[must_use]
    pub fn unhosted(self) -> Log {
        Log { is_unhosted: true, ..self.log.clone() }
    }
}

impl Log {
    pub(super) fn host(&self) -> Option<&dyn LogHost> {
        self.shared.host.get().filter(|_| !self.is_unhosted).map(Box::as_ref)
    }
}
