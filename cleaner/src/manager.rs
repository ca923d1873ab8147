//! Schedules compaction across the logs of a [`LogManager`].

mod candidate;
mod config;
mod gate;
mod job;
mod leftovers;
pub(crate) mod metrics;
mod ranking;
mod select;
mod stats;
mod threads;
mod throttle;
mod turns;
mod uncleanable;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use alluvium_log_manager::LogManager;
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_record_format::Timestamp;
use alluvium_recovery::TopicPartition;
use parking_lot::{Mutex, RwLock};

use crate::error::CleanError;
use crate::report::CleanReport;

pub use candidate::DirtyRange;
pub use config::{LogCleanerConfig, RetryPolicy};
pub use gate::CleanerGate;
pub use stats::CleanerStats;
pub use threads::PausedThreads;
pub use uncleanable::Uncleanable;

use leftovers::Leftovers;
use ranking::Ranking;
use stats::Stats;
use threads::ThreadPool;
use throttle::Throttle;
use turns::Turns;
use uncleanable::Mark;

/// Compacts a broker's logs, highest dirty ratio first.
///
/// Each round ends with retention of the compacted logs. The log manager applies it too, so
/// neither an uncleanable log nor another log's long compaction delays it.
///
/// With more than 16 compacted logs, consecutive rounds share one inspection: at most one round
/// for each 16 logs, and for at most 15 seconds. These rounds follow the order of that inspection,
/// and apply retention only to the log that they compact. A round is idle only if a new inspection
/// finds no log due.
///
/// Call [`start_threads`](Self::start_threads) to run in the background, or [`tick`](Self::tick) to
/// run on your own thread. Dropping the cleaner cancels running compactions within 256 KiB of I/O
/// and joins the threads.
///
/// A log that fails to compact is marked [`Uncleanable`] and retried according to the
/// [`RetryPolicy`]. Other logs are unaffected. An I/O error takes only the affected log directory
/// offline.
///
/// Compaction leaves disk space for appends. A log that lacks room is marked too, and is retried
/// after a backoff of at most 30 seconds. So is a log that hits any other shortage, unless its
/// directory's policy is to fail over.
///
/// Source: `LogCleaner` in Kafka; `docs/format/compaction.md#manager`.
///
/// # Examples
///
/// ```
/// use alluvium_cleaner::{BrokerConfig, LogCleaner, LogManager};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// let broker = BrokerConfig::builder().log_dirs(vec![dir.path().into()]).build()?;
/// let logs = LogManager::start(broker)?;
/// let cleaner = LogCleaner::for_manager(&logs);
/// cleaner.start_threads()?;
///
/// cleaner.stop(); // before the logs are closed
/// logs.stop(None)?;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "CleanerThread")]
pub struct LogCleaner {
    shared: Arc<Shared>,
    pool: ThreadPool,
}

impl fmt::Debug for LogCleaner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogCleaner")
            .field("logs", &self.shared.logs)
            .field("is_started", &self.pool.is_started())
            .finish_non_exhaustive()
    }
}

/// The result of one [`LogCleaner::tick`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Round {
    /// The selected partition, or `None` if no log was due for compaction.
    pub partition: Option<TopicPartition>,
    /// The result of compacting that partition.
    pub outcome: Outcome,
    /// Number of segments that retention deleted from compacted logs.
    pub segments_deleted: usize,
}

/// The result of the compaction step of a [`Round`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Outcome {
    /// No log was due for compaction.
    Idle,
    /// The log was compacted up to [`CleanReport::next_dirty_offset`].
    Cleaned(Box<CleanReport>),
    /// Compaction was cancelled, for example by a truncation, move, deletion, retention or a change
    /// of `cleanup.policy`. The log is intact.
    Stopped,
    /// The log was marked uncleanable. See [`LogCleaner::uncleanable`].
    Failed(Arc<CleanError>),
    /// The log directory failed and is offline.
    DiskFailed(Arc<CleanError>),
}

impl Round {
    /// Returns `true` if no log was due for compaction.
    #[must_use]
    pub const fn is_idle(&self) -> bool {
        matches!(self.outcome, Outcome::Idle)
    }

    /// Returns the report if a compaction completed.
    #[must_use]
    pub fn report(&self) -> Option<&CleanReport> {
        match &self.outcome {
            Outcome::Cleaned(report) => Some(report),
            _ => None,
        }
    }
}

struct Shared {
    logs: LogManager,
    /// In `log.dirs` order.
    dirs: Vec<PathBuf>,
    turns: Turns,
    gate: Arc<CleanerGate>,
    clock: Arc<dyn Clock>,
    config: RwLock<LogCleanerConfig>,
    throttle: Throttle,
    uncleanable: Mutex<BTreeMap<TopicPartition, Mark>>,
    stats: Stats,
    leftovers: Leftovers,
    /// Incremented when a caller needs every log to be considered, which expires all rankings.
    generation: AtomicU64,
    /// The ranking of `tick` calls. The lock serializes them.
    ticking: Mutex<Ranking>,
}

impl LogCleaner {
    /// Creates a cleaner for `logs` without starting any threads.
    ///
    /// The log manager uses `gate` from now on, even if it started without it. Compaction of each
    /// log resumes at its `cleaner_checkpoint`.
    #[must_use]
    pub fn new(logs: LogManager, gate: Arc<CleanerGate>, config: LogCleanerConfig) -> Self {
        Self::with_clock(logs, gate, config, Arc::new(SystemClock))
    }

    /// Creates a cleaner with its own gate, and the clock and `log.cleaner.*` settings of `logs`.
    #[must_use = "dropping the cleaner stops it"]
    pub fn for_manager(logs: &LogManager) -> Self {
        let (config, clock) = (LogCleanerConfig::of(logs.config()), Arc::clone(logs.clock()));
        Self::with_clock(logs.clone(), CleanerGate::new(), config, clock)
    }

    /// Like [`new`](Self::new), with a custom clock.
    #[must_use]
    pub fn with_clock(
        logs: LogManager,
        gate: Arc<CleanerGate>,
        config: LogCleanerConfig,
        clock: Arc<dyn Clock>,
    ) -> Self {
        metrics::dead(0);
        logs.cleaning().add_cleaning_gate(&(Arc::clone(&gate) as _));
        let shared = Arc::new(Shared {
            dirs: logs.disks().into_iter().map(|it| it.0).collect(),
            turns: Turns::default(),
            logs,
            gate,
            clock,
            throttle: Throttle::new(config.max_bytes_per_second),
            config: RwLock::new(config),
            uncleanable: Mutex::default(),
            stats: Stats::default(),
            leftovers: Leftovers::default(),
            generation: AtomicU64::new(0),
            ticking: Mutex::default(),
        });
        Self { pool: ThreadPool::new(Arc::clone(&shared)), shared }
    }

    /// Compacts the dirtiest eligible log on the calling thread, then applies retention to all
    /// compacted logs. With many logs, consecutive calls [share that work](LogCleaner).
    ///
    /// Calls to `tick` are serialized, but run concurrently with the background threads.
    pub fn tick(&self) -> Round {
        self.shared.round(0, &mut self.shared.ticking.lock())
    }

    /// Cancels running compactions, and keeps the background threads idle until the guard is
    /// dropped.
    ///
    /// [`tick`](Self::tick) skips a log that a thread is compacting. Hold the guard to be sure that
    /// it considers every log.
    pub fn pause_threads(&self) -> PausedThreads<'_> {
        let paused = self.pool.pause();
        self.shared.expire_rankings();
        paused
    }

    /// Starts the configured number of background threads for each log directory.
    ///
    /// The directories take turns, each with its dirtiest log, so that only the configured number
    /// of compactions runs at a time. A compaction that makes no progress for a second does not
    /// count, so a stalled disk delays no other. See [`LogCleanerConfig`] for the memory bound.
    ///
    /// # Errors
    ///
    /// Returns an error if a thread cannot be spawned. Threads already started keep running, and
    /// another call starts the missing ones. Returns `InvalidInput` for more than 4,096 threads.
    pub fn start_threads(&self) -> std::io::Result<()> {
        self.pool.resize(self.config().threads)
    }

    /// Applies a new configuration without interrupting running compactions.
    ///
    /// Surplus threads exit after their current log. The memory budget applies from the next log,
    /// and the rate limit from the next chunk of I/O.
    ///
    /// Source: `LogCleaner.reconfigure` in Kafka, which stops all threads first.
    ///
    /// # Errors
    ///
    /// See [`start_threads`](Self::start_threads).
    pub fn reconfigure(&self, config: LogCleanerConfig) -> std::io::Result<()> {
        threads::check_count(config.threads)?;
        *self.shared.config.write() = config;
        self.shared.throttle.set(config.max_bytes_per_second);
        if self.pool.is_started() { self.pool.resize(config.threads) } else { Ok(()) }
    }

    /// Cancels running compactions and joins the threads.
    ///
    /// [`tick`](Self::tick) still works afterwards.
    pub fn stop(&self) {
        self.pool.stop();
        self.shared.delete_leftovers(0);
    }

    /// Returns the current configuration.
    #[must_use]
    pub fn config(&self) -> LogCleanerConfig {
        *self.shared.config.read()
    }

    /// Returns the logs that are marked uncleanable, with the cause for each.
    ///
    /// This includes the logs that wait for a [shortage](Uncleanable::shortage) to end.
    #[must_use]
    pub fn uncleanable(&self) -> Vec<Uncleanable> {
        let marks = self.shared.uncleanable.lock();
        let dir = |partition| self.shared.logs.dir_of(partition);
        marks.iter().map(|(name, mark)| mark.snapshot(name, dir(name).ok())).collect()
    }

    /// Clears a log's uncleanable mark so that it can be retried immediately.
    ///
    /// Returns `false` if the log was not marked.
    pub fn clear_uncleanable(&self, partition: &TopicPartition) -> bool {
        let cleared = self.shared.uncleanable.lock().remove(partition).is_some();
        if cleared {
            self.shared.expire_rankings();
            self.pool.wake();
        }
        cleared
    }

    /// Returns a time before which an unchanged log needs no compaction, or `None` if it never
    /// will. The time can be in the past.
    #[must_use]
    pub fn deadline(&self, partition: &TopicPartition) -> Option<Timestamp> {
        self.shared.deadline(partition)
    }

    /// Returns a snapshot of the cleaner's statistics.
    #[must_use]
    pub fn stats(&self) -> CleanerStats {
        self.shared.stats.snapshot(&self.shared.uncleanable_by_dir(0), self.pool.dead())
    }
}

impl Drop for LogCleaner {
    fn drop(&mut self) {
        if self.pool.is_started() && self.shared.logs.is_running() {
            tracing::warn!(
                "a started cleaner was dropped while its log manager runs; compaction has stopped. \
                 Keep the cleaner until you call `stop`"
            );
        }
        self.stop();
    }
}
