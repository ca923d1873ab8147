//! Long polls: waiting for a change.

use std::sync::Arc;
use std::time::Instant;

use crate::log::Log;
use crate::read::{Changed, LogVersion};

impl Log {
    /// Returns a counter that advances on append, truncation and close, and when the high watermark
    /// or log start offset moves.
    ///
    /// To long-poll, take the version before reading and wait on it if the read is empty.
    #[must_use]
    pub fn version(&self) -> LogVersion {
        self.shared.notifier.version()
    }

    /// Blocks until the log changes after `seen` or the deadline passes. Returns whether it
    /// changed.
    #[must_use]
    pub fn wait_for_change(&self, seen: LogVersion, deadline: Option<Instant>) -> bool {
        self.shared.notifier.wait(seen, deadline)
    }

    /// Returns a runtime-independent future that resolves once the log changes after `seen`.
    pub fn changed(&self, seen: LogVersion) -> Changed {
        Changed::new(Arc::clone(&self.shared.notifier), seen)
    }
}
