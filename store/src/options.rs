//! Store-wide options, which are chosen on each open and not persisted.

use std::time::Duration;

/// Controls what an append or commit guarantees when it returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Durability {
    /// The records are on disk and survive a power failure. Concurrent appends to a log share one
    /// sync, and readers see only synced records.
    #[default]
    Synced,
    /// The records are in the page cache and survive a process crash. They reach the disk after
    /// [`Config::flush_interval`](crate::Config::flush_interval), on
    /// [`Log::sync`](crate::Log::sync), or when the store closes.
    Buffered,
}

/// Options for opening a store, created by [`Store::options`](crate::Store::options).
///
/// # Examples
///
/// ```
/// use alluvium_store::{Durability, Store};
///
/// let dir = tempfile::tempdir()?;
/// let store = Store::options().durability(Durability::Buffered).open(&dir)?;
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Options {
    pub(crate) durability: Durability,
    pub(crate) maintenance_interval: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { durability: Durability::default(), maintenance_interval: Duration::from_secs(5) }
    }
}

impl Options {
    /// Sets the durability of all logs. Defaults to [`Durability::Synced`].
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = durability;
        self
    }

    /// Sets how often retention and compaction check for work. Defaults to five seconds; the
    /// minimum is one millisecond.
    pub fn maintenance_interval(mut self, interval: Duration) -> Self {
        self.maintenance_interval = interval.max(Duration::from_millis(1));
        self
    }
}
