//! Options for opening a log.

use std::sync::Arc;

use alluvium_node::{BrokerConfig, LogConfig};
use alluvium_recovery::{ProducerStateConfig, ScanConfig};
use alluvium_segment::{DirLock, FilePool};

use super::{CommitJournal, DirHealth, Durability, LogState};
use crate::Copies;
use crate::hosting::OffsetKeeper;
use crate::tasks::{Background, Clock, Disk, SteadyTime, SystemClock};

/// Options for opening a log, created by [`Log::options`](crate::Log::options).
///
/// By default the log stores its own offsets; see [`LogState`]. A caller that sets a
/// [`state`](Self::state) or an [`offset_keeper`](Self::offset_keeper) takes over that job: no
/// state file is created, though an existing one is kept current.
///
/// # Examples
///
/// ```
/// use alluvium_log::{Durability, Log};
///
/// let disk = tempfile::tempdir()?;
/// let log = Log::options().durability(Durability::PageCache).open(disk.path().join("cache-0"))?;
/// assert!(log.close()?.clean);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct LogOptions {
    pub(super) config: Option<LogConfig>,
    state: Option<LogState>,
    pub(super) ignores_resume_point: bool,
    pub(super) recovery_budget_bytes: Option<u64>,
    pub(super) keeper: Option<Arc<dyn OffsetKeeper>>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) steady_time: Option<SteadyTime>,
    pub(super) background: Option<Arc<dyn Background>>,
    pub(super) disk: Option<Disk>,
    pub(super) producers: ProducerStateConfig,
    pub(super) scan: ScanConfig,
    /// `None` until the caller or the resolver has decided.
    pub(super) copies: Option<Copies>,
    pub(super) records_copies: bool,
    /// Whether a log manager opens the log, so that a missing checkpoint entry means no flush.
    pub(crate) is_managed: bool,
    pub(crate) journal: Option<Arc<dyn CommitJournal>>,
    durability: Option<Durability>,
    pub(super) lock: Option<DirLock>,
    pub(super) health: Option<DirHealth>,
    pub(super) pool: Option<Arc<FilePool>>,
}

impl LogOptions {
    pub(super) fn new() -> Self {
        Self {
            config: None,
            copies: None,
            records_copies: false,
            is_managed: false,
            journal: None,
            state: None,
            ignores_resume_point: false,
            recovery_budget_bytes: Some(BrokerConfig::RECOVERY_BUDGET_BYTES),
            keeper: None,
            clock: Arc::new(SystemClock),
            steady_time: None,
            background: None,
            disk: None,
            producers: ProducerStateConfig::new(),
            scan: ScanConfig::new(),
            durability: None,
            lock: None,
            health: None,
            pool: None,
        }
    }

    /// Returns whether the log, not the caller, is responsible for persisting its offsets.
    pub(super) const fn owns_state(&self) -> bool {
        self.keeper.is_none() && self.state.is_none()
    }

    /// Returns the state that a manager passes, into which it has merged the partition's files.
    pub(super) fn state_of_manager(&self) -> Option<LogState> {
        self.state.filter(|_| self.is_managed)
    }

    /// Returns the caller's state if there is one, and otherwise `stored`.
    pub(super) fn override_state(&self, stored: LogState) -> LogState {
        let Some(given) = self.state else { return stored };
        LogState { high_watermark: given.high_watermark.or(stored.high_watermark), ..given }
    }

    /// Returns whether the recovery point is a request to scan everything, and not a record of
    /// flushes. A manager's is always such a record.
    pub(super) fn rescans_everything(&self) -> bool {
        let is_from_zero = self.state.is_some_and(|it| it.recovery_point.get() == 0);
        self.ignores_resume_point && is_from_zero && !self.is_managed
    }

    /// Sets the offsets and the clean flag, for a caller that stores them itself.
    ///
    /// Recovery starts at the recovery point, unless the state is clean. The first segment's base
    /// offset replaces a lower log start offset, unless the log is tiered. The high watermark is
    /// clamped to the log's offset range; without one, the stored one applies.
    ///
    /// A caller that stores the recovery point must also set an
    /// [`offset_keeper`](Self::offset_keeper), or lower the stored value before each truncation.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::Log;
    /// use alluvium_log::hosting::LogState;
    ///
    /// let disk = tempfile::tempdir()?;
    /// let dir = disk.path().join("orders-0");
    /// let closed = Log::options().state(LogState::default()).open(&dir)?.close()?;
    /// Log::options().state(closed.into()).open(&dir)?.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn state(mut self, state: LogState) -> Self {
        self.state = Some(state);
        self
    }

    /// Sets the bytes that recovery should have to scan in the log directory. Defaults to 256 MiB.
    ///
    /// A background thread flushes the logs and advances their resume points to stay below it.
    /// Appends never wait for that, so they can exceed it. It promises no durability. The lowest
    /// budget of a directory's logs applies, and `None` turns the points off for this log.
    pub fn recovery_budget_bytes(mut self, bytes: Option<u64>) -> Self {
        self.recovery_budget_bytes = bytes;
        self
    }

    /// Sets whether recovery ignores the resume point, and scans whole segments as Kafka does.
    pub fn full_scan(mut self, full_scan: bool) -> Self {
        self.ignores_resume_point = full_scan;
        self
    }

    /// Declares whether the log is replicated or the only copy, which decides its recovery and its
    /// default [`durability`](Self::durability). Defaults to [`Copies::assumed`].
    ///
    /// An only copy is marked in its directory, for later opens and the repair commands. A replica
    /// has no marker, so declare it at every open.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Copies, Log};
    ///
    /// let disk = tempfile::tempdir()?;
    /// assert_eq!(Log::options().open(disk.path().join("wal-0"))?.copies(), Copies::Sole);
    /// let replica = Log::options().copies(Copies::Replicated).open(disk.path().join("orders-0"))?;
    /// assert_eq!(replica.copies(), Copies::Replicated);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn copies(mut self, copies: Copies) -> Self {
        (self.copies, self.records_copies) = (Some(copies), true);
        self
    }

    /// Like [`copies`](Self::copies), but changes no marker. This is for a tool that works on
    /// another program's log.
    pub fn assuming(mut self, copies: Copies) -> Self {
        (self.copies, self.records_copies) = (Some(copies), false);
        self
    }

    pub(super) fn resolved_copies(&self) -> Copies {
        self.copies.expect("the open resolves the copies first")
    }

    pub(super) fn resolved_durability(&self) -> Durability {
        let is_replicated = self.resolved_copies().is_replicated();
        let default = if is_replicated { Durability::PageCache } else { Durability::GroupCommit };
        self.durability.unwrap_or(default)
    }

    /// Sets the owner of the log's blocking work. By default, the logs of a device share one.
    pub fn disk(mut self, disk: Disk) -> Self {
        self.disk = Some(disk);
        self
    }

    /// Sets the keys that `config` names. The others keep the values that the
    /// [`Node`](alluvium_node::Node) resolves. The keys are stored.
    ///
    /// Outside a manager's directory, this also lifts each stored retention limit that `config`
    /// does not name. To keep the limits of [`alter_config`](crate::Log::alter_config), pass no
    /// config.
    pub fn config(mut self, config: LogConfig) -> Self {
        self.config = Some(config);
        self
    }

    /// Sets the caller's store for the recovery point and log start offset.
    ///
    /// The log notifies it before truncating. A truncation survives a power failure only if the
    /// next recovery starts at or below the truncation offset.
    pub fn offset_keeper(mut self, keeper: Arc<dyn OffsetKeeper>) -> Self {
        self.keeper = Some(keeper);
        self
    }

    /// Sets the clock. Defaults to the system clock.
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// Sets the time by which an only copy ages its records. Defaults to one that starts at the
    /// open. A host that opens logs later passes its own, so that no clock step reaches them.
    pub fn steady_time(mut self, time: SteadyTime) -> Self {
        self.steady_time = Some(time);
        self
    }

    /// Sets the executor for background tasks. Defaults to one thread shared by the process.
    pub fn background(mut self, background: Arc<dyn Background>) -> Self {
        self.background = Some(background);
        self
    }

    /// Sets the producer state config.
    pub fn producers(mut self, config: ProducerStateConfig) -> Self {
        self.producers = config;
        self
    }

    /// Sets how recovery scans segments, including the number of threads.
    pub fn scan(mut self, scan: ScanConfig) -> Self {
        self.scan = scan;
        self
    }

    /// Sets when appends become durable. Defaults to [`Durability::PageCache`] for a
    /// [replica](Self::copies), and otherwise to [`Durability::GroupCommit`].
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = Some(durability);
        self
    }

    /// Declares that a [host](crate::hosting) owns the log directory. The host has replayed its
    /// journal, and writes its checkpoints, so a missing entry means that nothing was flushed.
    /// It has also decided the [`config`](Self::config), and stores it.
    ///
    /// With a `journal`, pass the logs to [`start_logs`](crate::hosting::SharedSync::start_logs).
    pub fn managed(mut self, journal: Option<Arc<dyn CommitJournal>>) -> Self {
        (self.is_managed, self.journal) = (true, journal);
        self
    }

    /// Uses a log directory lock that the caller already holds.
    pub fn lock(mut self, lock: DirLock) -> Self {
        self.lock = Some(lock);
        self
    }

    /// Shares failure state with the other logs in the log directory.
    pub fn health(mut self, health: DirHealth) -> Self {
        self.health = Some(health);
        self
    }

    /// Sets the pool of open files, which should be shared by all logs in the process.
    pub fn pool(mut self, pool: Arc<FilePool>) -> Self {
        self.pool = Some(pool);
        self
    }
}
