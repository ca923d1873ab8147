//! Long polls: waiting for a change, or for enough data to read.

use std::sync::Arc;
use std::time::Instant;

use alluvium_record_format::Offset;

use super::fetch::Isolation;
use crate::hosting::Serving;
use crate::log::{Log, LogError};
use crate::read::{Changed, LogVersion};

impl Serving<'_> {
    /// Waits until at least `min_bytes` are [readable](Self::readable_bytes) from `start`, and
    /// returns their number. This is the wait of a Fetch request.
    ///
    /// The future holds no thread, works on any runtime and is cancel safe. Apply `max_wait_ms`
    /// with the runtime's timeout. For several partitions, add up `readable_bytes` and wait for
    /// [`changed`](Log::changed).
    ///
    /// Counting looks up `start` on the polling thread, which can wait for an uncached page. To
    /// avoid that, wait for `changed`, and count in [`unblock`](Log::unblock).
    ///
    /// # Errors
    ///
    /// Fails like [`read`](Log::read), also if the log is closed or `start` goes out of range
    /// during the wait.
    #[doc(alias = "min_bytes", alias = "DelayedFetch")]
    pub async fn wait_for_bytes_async(
        self,
        start: Offset,
        min_bytes: u32,
        isolation: Isolation,
    ) -> Result<u64, LogError> {
        loop {
            let (seen, bytes) = (self.log.version(), self.readable_bytes(start, isolation)?);
            if bytes >= u64::from(min_bytes) {
                return Ok(bytes);
            }
            self.log.changed(seen).await;
        }
    }

    /// Blocks until at least `min_bytes` are [readable](Self::readable_bytes) from `start`, or the
    /// deadline passes. Returns the number of readable bytes.
    ///
    /// # Errors
    ///
    /// Fails like [`wait_for_bytes_async`](Self::wait_for_bytes_async).
    pub fn wait_for_bytes(
        self,
        start: Offset,
        min_bytes: u32,
        isolation: Isolation,
        deadline: Option<Instant>,
    ) -> Result<u64, LogError> {
        loop {
            let (seen, bytes) = (self.log.version(), self.readable_bytes(start, isolation)?);
            let is_late = deadline.is_some_and(|it| it <= Instant::now());
            if bytes >= u64::from(min_bytes) || is_late || !self.log.wait_for_change(seen, deadline)
            {
                return Ok(bytes);
            }
        }
    }
}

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
