//! Options for starting a log manager.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_log::hosting::{CommitJournal, SharedSync, ShortagePolicy};
use alluvium_log::tasks::{Background, Clock, SystemClock};
use alluvium_log::{Copies, Durability};
use alluvium_node::{BrokerConfig, KeyChanges, LogConfig};
use alluvium_record_format::Uuid;
use alluvium_recovery::{OffsetCheckpoint, TopicPartition};
use alluvium_segment::FilePool;

use super::configs::TopicKeys;
use super::{BrokerIdentity, StartProgress};
use crate::lifecycle::{CleaningGate, NoCleaner};

/// Startup progress callback.
pub(super) type OnProgress = Arc<dyn Fn(StartProgress) + Send + Sync>;

/// Creates the commit journal of a log directory.
pub(super) type StartJournal =
    dyn Fn(SharedSync, Arc<dyn Background>) -> Arc<dyn CommitJournal> + Send + Sync;

/// Predicate that identifies stray partitions.
pub(super) type IsStray = Arc<dyn Fn(&TopicPartition, Option<Uuid>) -> bool + Send + Sync>;

/// Callback for the failure of the last log directory.
pub(super) type AllOffline = Arc<dyn Fn() + Send + Sync>;

/// Options for starting a manager, created by [`LogManager::options`](crate::LogManager::options).
#[derive(Clone)]
#[must_use]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct ManagerOptions {
    pub(super) config: BrokerConfig,
    pub(super) topics: HashMap<String, TopicKeys>,
    pub(super) stores_configs: bool,
    pub(super) detects_tiering: bool,
    pub(super) caller_owns_cleanup: bool,
    pub(super) journal: Option<Arc<StartJournal>>,
    pub(super) copies: Option<Copies>,
    pub(super) durability: Option<Durability>,
    pub(super) reports_lost_logs: bool,
    pub(super) shortage_policy: Option<ShortagePolicy>,
    pub(super) metadata_log_dir: Option<PathBuf>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) background: Option<Arc<dyn Background>>,
    pub(super) pool: Option<Arc<FilePool>>,
    pub(super) gate: Arc<dyn CleaningGate>,
    pub(super) on_progress: Option<OnProgress>,
    pub(super) identity: Option<BrokerIdentity>,
    pub(super) is_stray: Option<IsStray>,
    pub(super) known_ends: OffsetCheckpoint,
    pub(super) defer: Option<Arc<super::deferred::Defer>>,
    pub(super) when_all_offline: Option<AllOffline>,
}

impl fmt::Debug for ManagerOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManagerOptions").field("config", &self.config).finish_non_exhaustive()
    }
}

impl ManagerOptions {
    pub(super) fn new(config: BrokerConfig) -> Self {
        Self {
            config,
            topics: HashMap::new(),
            stores_configs: true,
            detects_tiering: true,
            caller_owns_cleanup: false,
            journal: None,
            copies: None,
            durability: None,
            reports_lost_logs: true,
            shortage_policy: None,
            metadata_log_dir: None,
            clock: Arc::new(SystemClock),
            background: None,
            pool: None,
            gate: Arc::new(NoCleaner),
            on_progress: None,
            identity: None,
            is_stray: None,
            known_ends: OffsetCheckpoint::new(),
            defer: None,
            when_all_offline: None,
        }
    }

    /// Sets the keys that `config` names for a topic, before its logs are loaded. They apply until
    /// they are altered, or until [`delete_topic`](crate::LogManager::delete_topic).
    #[expect(clippy::needless_pass_by_value, reason = "a config is passed by value everywhere")]
    pub fn topic(mut self, topic: impl Into<String>, config: LogConfig) -> Self {
        self.topics.insert(topic.into(), TopicKeys::Changed(KeyChanges::setting(&config)));
        self
    }

    /// Like [`topic`](Self::topic), for a host that has decided the whole config: see
    /// [`replace_topic_config`](crate::lifecycle::ManagerHosting::replace_topic_config).
    pub fn replaced_topic(mut self, topic: impl Into<String>, config: LogConfig) -> Self {
        self.topics.insert(topic.into(), TopicKeys::Replaced(config));
        self
    }

    /// Sets whether topic configs are stored in the partition directories. Defaults to `true`.
    ///
    /// Disable this if the caller passes every config on each startup. Configs that are already
    /// stored are still kept current.
    pub fn store_configs(mut self, store: bool) -> Self {
        self.stores_configs = store;
        self
    }

    /// Sets whether signs of tiered storage on disk override the caller's topic config. Defaults to
    /// `true`.
    ///
    /// After a crash, a stale log start checkpoint can look like tiering, which suspends retention.
    /// Disable this only if `remote.storage.enable` comes from the cluster's current metadata.
    pub fn detect_tiering(mut self, detect: bool) -> Self {
        self.detects_tiering = detect;
        self
    }

    /// Sets whether only the caller decides what a log may delete. Defaults to `false`.
    ///
    /// Neither the manager nor a cleaner then applies retention, and a cleaner skips a log until it
    /// has a [`CompactionGuard`](alluvium_log::hosting::CompactionGuard).
    pub fn caller_owns_cleanup(mut self, owns: bool) -> Self {
        self.caller_owns_cleanup = owns;
        self
    }

    /// Sets whether a full disk takes its log directory offline. Defaults to
    /// [`ShortagePolicy::FailOver`] for [replicas](Self::copies), as in Kafka, and otherwise to
    /// [`ShortagePolicy::Retry`].
    pub fn shortage_policy(mut self, policy: ShortagePolicy) -> Self {
        self.shortage_policy = Some(policy);
        self
    }

    /// Gives a manager with one log directory a commit journal, as the store does. With several
    /// directories, commits sync the segments instead.
    ///
    /// `start` runs once the directory is locked and replayed, before any log is loaded.
    pub fn journal(
        mut self,
        start: impl Fn(SharedSync, Arc<dyn Background>) -> Arc<dyn CommitJournal>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        self.journal = Some(Arc::new(start));
        self
    }

    /// Declares whether the logs are replicated or the only copy. That decides their recovery, and
    /// the defaults of [`durability`](Self::durability) and
    /// [`shortage_policy`](Self::shortage_policy). Defaults to [`Copies::assumed`].
    ///
    /// A log directory of only copies is marked, for later startups and the repair commands.
    /// Replicas have no marker, so declare them at every startup.
    pub fn copies(mut self, copies: Copies) -> Self {
        self.copies = Some(copies);
        self
    }

    /// Sets when appends become durable; see
    /// [`LogOptions::durability`](crate::LogOptions::durability).
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = Some(durability);
        self
    }

    /// Sets whether an only copy whose directory is gone is recreated, so that it reports the loss
    /// and keeps its offsets. Defaults to `true`. Disable this if the caller has its own list of
    /// partitions, and handles a missing one.
    pub fn report_lost_logs(mut self, report: bool) -> Self {
        self.reports_lost_logs = report;
        self
    }

    /// Sets `metadata.log.dir`, for a KRaft node whose metadata log is outside `log.dirs`.
    pub fn metadata_log_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.metadata_log_dir = Some(dir.into());
        self
    }

    /// Sets the clock. Defaults to the system clock.
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// Sets the executor for background tasks. Defaults to one thread per log directory.
    ///
    /// Each of several directories runs one task at a time. Give the executor more threads than
    /// there are directories, so that stalled ones delay neither the others nor the gauges.
    pub fn background(mut self, background: Arc<dyn Background>) -> Self {
        self.background = Some(background);
        self
    }

    /// Sets the pool of open files. Defaults to [`FilePool::for_this_process`].
    pub fn pool(mut self, pool: Arc<FilePool>) -> Self {
        self.pool = Some(pool);
        self
    }

    /// Sets the gate that pauses the cleaner while a log is truncated, deleted or moved.
    pub fn cleaning_gate(mut self, gate: Arc<dyn CleaningGate>) -> Self {
        self.gate = gate;
        self
    }

    /// Sets the expected cluster and node. By default the directories need only match each other.
    pub fn identity(mut self, identity: BrokerIdentity) -> Self {
        self.identity = Some(identity);
        self
    }

    /// Sets a predicate for partitions that are no longer assigned to this broker.
    ///
    /// It receives the partition and its stored topic id, and is called from several threads. A
    /// stray log is loaded, closed and renamed to `-stray`. It is never deleted automatically.
    ///
    /// Source: `LogManager.loadLog` in Kafka.
    pub fn stray_when(
        mut self,
        is_stray: impl Fn(&TopicPartition, Option<Uuid>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.is_stray = Some(Arc::new(is_stray));
        self
    }

    /// Sets a callback that runs once when the last log directory fails. Kafka halts in this case.
    ///
    /// It runs on the thread that detects the failure, by the next tick at the latest. It must
    /// return quickly and must not wait for the manager. It is not called if startup fails with
    /// [`ManagerError::AllOffline`](crate::ManagerError::AllOffline).
    ///
    /// Source: `LogManager.handleLogDirFailure` in Kafka.
    pub fn when_all_offline(mut self, notify: impl Fn() + Send + Sync + 'static) -> Self {
        self.when_all_offline = Some(Arc::new(notify));
        self
    }

    /// Sets a startup progress callback, which is called from several threads.
    pub fn on_progress(mut self, notify: impl Fn(StartProgress) + Send + Sync + 'static) -> Self {
        self.on_progress = Some(Arc::new(notify));
        self
    }
}
