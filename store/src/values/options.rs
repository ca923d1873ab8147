//! Store-wide options, which are chosen on each open and not persisted.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use alluvium_log_manager::BrokerConfig;
use alluvium_log_manager::tasks::{Clock, SystemClock};

/// Controls what an append or commit guarantees when it returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Durability {
    /// The records are on disk and survive a power failure. Concurrent appends to all logs share
    /// one sync, and readers see only synced records.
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
    pub(crate) recovery_budget_bytes: Option<u64>,
    pub(crate) full_scan: bool,
    pub(crate) clock: Arc<AssertUnwindSafe<Arc<dyn Clock>>>,
    #[cfg(feature = "tiered")]
    pub(crate) bucket: Option<BucketUrl>,
}

/// An unvalidated URL. `Debug` hides it, because it may embed credentials.
#[cfg(feature = "tiered")]
#[derive(Clone)]
pub(crate) struct BucketUrl(pub(crate) String);

#[cfg(feature = "tiered")]
impl std::fmt::Debug for BucketUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            durability: Durability::default(),
            maintenance_interval: Duration::from_secs(5),
            recovery_budget_bytes: Some(BrokerConfig::RECOVERY_BUDGET_BYTES),
            full_scan: false,
            clock: Arc::new(AssertUnwindSafe(Arc::new(SystemClock))),
            #[cfg(feature = "tiered")]
            bucket: None,
        }
    }
}

impl Options {
    /// Uploads the sealed segments of every log that is not compacted to a bucket. Reads span both
    /// tiers, and [`Config::local_retention_bytes`](crate::Config::local_retention_bytes) limits
    /// what stays on disk.
    ///
    /// `url` is a directory, or `s3://BUCKET/PREFIX`, `gs://…` or `az://…` with the feature `s3`,
    /// `gcs` or `azure`. Credentials come from the provider's environment variables.
    ///
    /// From then on, opening the store fails without a URL or with a bucket that lacks its
    /// segments. An unavailable bucket fails only remote reads, backups and
    /// [`run_maintenance`](crate::Store::run_maintenance); uploads are retried.
    #[cfg(feature = "tiered")]
    #[doc(alias = "s3", alias = "remote")]
    pub fn tiered_storage(mut self, url: impl Into<String>) -> Self {
        self.bucket = Some(BucketUrl(url.into()));
        self
    }

    #[cfg_attr(not(feature = "tiered"), expect(clippy::unused_self, reason = "there is no URL"))]
    pub(crate) const fn has_bucket(&self) -> bool {
        #[cfg(feature = "tiered")]
        return self.bucket.is_some();
        #[cfg(not(feature = "tiered"))]
        false
    }

    /// Sets the durability of all logs. Defaults to [`Durability::Synced`].
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = durability;
        self
    }

    /// Sets the bytes that opening the store should have to scan after a crash. Defaults to
    /// 256 MiB. `None` turns the background syncs for this off, so whole segments are scanned.
    pub fn recovery_budget_bytes(mut self, bytes: Option<u64>) -> Self {
        self.recovery_budget_bytes = bytes.map(|it| it.min(i64::MAX.unsigned_abs()));
        self
    }

    /// Sets whether recovery scans whole segments, including the part that is known to be durable.
    pub fn full_scan(mut self, full_scan: bool) -> Self {
        self.full_scan = full_scan;
        self
    }

    /// Sets the clock for record timestamps, retention, compaction and idle logs. Defaults to the
    /// system clock.
    ///
    /// A test can advance a [`ManualClock`](crate::log_manager::tasks::ManualClock), and then call
    /// [`run_maintenance`](crate::Store::run_maintenance).
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = Arc::new(AssertUnwindSafe(clock));
        self
    }

    /// Sets how often retention and compaction check for work. Defaults to five seconds; the
    /// minimum is one millisecond. Appends also enforce a log's size limit themselves.
    ///
    /// A log that is unused for this long, and at least a second, closes its files.
    pub fn maintenance_interval(mut self, interval: Duration) -> Self {
        self.maintenance_interval = interval.max(Duration::from_millis(1));
        self
    }
}

/// Sets how many segment files all stores and logs of this process keep open together.
///
/// Defaults to half of the descriptor limit, and applies at once. Above it, opening a file syncs
/// and closes another. Each store needs five more descriptors, and each running call a few.
///
/// # Examples
///
/// ```
/// alluvium_store::set_max_open_files(200);
/// ```
#[doc(alias = "ulimit", alias = "descriptors")]
pub fn set_max_open_files(count: usize) {
    alluvium_segment::FilePool::set_process_budget(count);
}
