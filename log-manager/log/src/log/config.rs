//! The config of a log. A standalone log applies and stores the caller's keys itself.

use std::fs::DirEntry;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_node::{ConfigChange, LogConfig, Node, PartitionPath, StoredConfig, UnknownConfig};
use alluvium_segment::files::{META_PROPERTIES, is_managed};
use alluvium_segment::{FileKind, Io, SegmentFileName};
use arc_swap::Guard;

use super::{Log, LogError, LogHost, LogOptions, Shared, reschedule_flush};
use crate::hosting::Hosting;
use crate::sync::{ArcSwap, AtomicBool, Mutex};
use crate::tasks::TaskKind;
use crate::trace;

/// The config in effect, and whether the log stores it.
#[derive(Debug)]
pub(super) struct Config {
    current: ArcSwap<LogConfig>,
    /// Whether the log stores its own config. In a managed log directory, the broker owns it.
    is_stored: AtomicBool,
    /// The config that was last written. Locked after the flush lock.
    written: Mutex<Option<Arc<LogConfig>>>,
    /// Whether the log may create the file, because the caller does not keep its state.
    owns_state: bool,
    /// The caller's keys while a standalone log's config is unknown. The lock orders its changes.
    pending_keys: Mutex<Option<LogConfig>>,
}

impl Config {
    pub(super) fn load(&self) -> Guard<Arc<LogConfig>> {
        self.current.load()
    }

    pub(super) fn load_full(&self) -> Arc<LogConfig> {
        self.current.load_full()
    }

    /// Turns off remote storage, which no other change does while the log is open.
    pub(super) fn make_local(&self) {
        if let Ok(local) = self.load().to_builder().remote_storage(false).build() {
            self.current.store(local.into());
        }
    }
}

impl Log {
    /// Returns the current config.
    #[must_use]
    pub fn config(&self) -> LogConfig {
        LogConfig::clone(&self.shared.config.load())
    }

    /// Sets and unsets single keys, like Kafka's `IncrementalAlterConfigs`, and stores the result.
    ///
    /// `None` returns a key to its default: the manager's, or else Kafka's. Every other key keeps
    /// its value. Rolling, retention and validation use the config immediately, and index settings
    /// apply from the next segment. A tiered log stays tiered while it is open.
    ///
    /// For a log of a `LogManager`, this changes **all partitions of the topic**. In a Kafka
    /// broker's directory, the metadata log keeps the config instead.
    ///
    /// # Errors
    ///
    /// Returns `Config`, and changes nothing, for an unknown key or an invalid value. Returns
    /// `Directory`, and changes nothing, if the directory's defaults cannot be read. Returns
    /// `Closed` or `Offline`, or the failure of the write. The config is then in effect regardless,
    /// so that retention can free a full disk. A write that hit a shortage is retried, and
    /// [`close`](Self::close) fails if the config still cannot be stored.
    ///
    /// After its manager is dropped, a log can change only itself. It then returns `File` if
    /// the topic has other partitions.
    ///
    /// # Examples
    ///
    /// ```
    /// # let disk = tempfile::tempdir()?;
    /// let log = alluvium_log::Log::options().open(disk.path().join("orders-0"))?;
    /// log.alter_config([("retention.ms", Some("-1")), ("retention.bytes", Some("1000000"))])?;
    /// log.alter_config([("retention.bytes", None)])?;
    /// assert_eq!((log.config().retention_ms(), log.config().retention_bytes()), (None, None));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn alter_config(&self, change: impl ConfigChange) -> Result<(), LogError> {
        let defaults = || {
            let partition = PartitionPath::listed(self.shared.dir.path());
            let topic = partition.name().map_or("", |it| &it.topic);
            let hosted = self.host().and_then(LogHost::defaults);
            hosted.map_or_else(|| node_of(&partition).map(|it| it.topic_defaults(topic)), Ok)
        };
        change
            .into_config(defaults)?
            .map_or_else(|| self.shared.check_open(), |it| self.set_config(it))
    }

    fn set_config(&self, config: LogConfig) -> Result<(), LogError> {
        if let Some(host) = self.host() {
            return host.set_config(&self.hosting().unhosted(), config);
        }
        if self.is_unhosted {
            // A host orders its own calls.
            return self.plan_config(config, None).map(|it| self.put_in_effect(it.0));
        }
        let (shared, dir) = (&self.shared, self.shared.dir.path());
        let mut pending = shared.config.pending_keys.lock();
        let (config, keys) = self.plan_config(config, pending.as_ref())?;
        self.put_in_effect(config);
        *pending = keys;
        let is_stored = pending.is_none() && may_store(&dir, shared.config.owns_state);
        drop(pending);
        shared.config.is_stored.fetch_or(is_stored, Ordering::AcqRel);
        shared.check_open()?;
        shared.store_config().inspect_err(|error| {
            shared.record_failure(TaskKind::Checkpoint, error);
            if shared.health.tolerates(error) {
                shared.schedule_retry();
            }
        })
    }

    /// Returns the config after a change, and the caller's keys if the rest remains unknown.
    fn plan_config(
        &self,
        config: LogConfig,
        pending: Option<&LogConfig>,
    ) -> Result<(LogConfig, Option<LogConfig>), LogError> {
        let (given, current) =
            (if config.is_empty() { config.as_defaults() } else { config }, self.config());
        let (config, pending) = if self.is_unhosted || self.shared.is_hosted() {
            // A host decides the defaults.
            (if given.defaults().is_some() { given } else { given.layered_over(&current)? }, None)
        } else if let Some(earlier) = pending {
            // The config in effect has suspended cleanup, so it is no base for the stored one.
            let keys = given.as_change_of(&current).layered_over(earlier)?;
            let partition = PartitionPath::listed(self.shared.dir.path());
            let (config, is_known) = resolve(&node_of(&partition)?, &partition, &keys)?;
            (config, (!is_known).then_some(keys))
        } else {
            (given.as_change_of(&current).layered_over(&current)?, None)
        };
        Ok((if self.shared.is_tiered() { config.tiered() } else { config }.complete(), pending))
    }

    fn put_in_effect(&self, config: LogConfig) {
        let (shared, before) = (&self.shared, self.config());
        let flushes_sooner = config.flush_ms() < before.flush_ms();
        shared.config.current.store(Arc::new(config));
        shared.notifier.wake_watcher();
        if flushes_sooner {
            reschedule_flush(shared);
        }
    }
}

impl Hosting<'_> {
    /// Returns the config that [`alter_config`](Log::alter_config) would put in effect. That
    /// is the current config if it would refuse `config`.
    #[must_use]
    pub fn effective_config(self, config: LogConfig) -> LogConfig {
        let hosted = self.log.host().and_then(|it| it.effective_config(&self.unhosted(), &config));
        hosted.unwrap_or_else(|| {
            let pending = self.log.shared.config.pending_keys.lock().clone();
            self.log
                .plan_config(config, pending.as_ref())
                .map_or_else(|_| self.log.config(), |it| it.0)
        })
    }
}

impl LogOptions {
    /// Returns the partition's config with the caller's keys.
    pub(super) fn resolve_config(
        &self,
        io: &Io,
        partition: &PartitionPath,
    ) -> Result<Config, LogError> {
        let path = partition.path();
        let (mut given, has_keeper) =
            (self.config.clone().unwrap_or_default(), self.keeper.is_some());
        let (config, is_known) = if given.is_complete()
            && (has_keeper || !is_managed(partition.log_dir()))
        {
            // The caller has consulted the node, or the node has nothing to add.
            let kafka = || given.layered_over(&LogConfig::default().without_overrides());
            let config = if has_keeper { given.clone() } else { kafka()? };
            (if partition.has_catalog()? { config.tiered() } else { config }, true)
        } else {
            let node = node_of(partition)?;
            node.prepare_partition(io, partition).map_err(|it| LogError::directory(path, it))?;
            let (config, is_known) = resolve(&node, partition, &given)?;
            let is_empty = self.config.as_ref().is_some_and(LogConfig::is_empty);
            if is_known && is_empty && !is_managed(partition.log_dir()) {
                let unset = config.limits_of_open().map(|key| (key, None));
                given = LogConfig::from_changes(unset, &node.topic_defaults(""))?;
                (given.layered_over(&config)?, true)
            } else {
                (config, is_known)
            }
        };
        let must_store = is_known
            && !given.is_empty()
            && self.owns_state()
            && may_store(path, true)
            && (StoredConfig::is_needed_for(&given) || StoredConfig::exists(path));
        Ok(Config {
            current: ArcSwap::from_pointee(config),
            is_stored: AtomicBool::new(must_store),
            written: Mutex::new(None),
            owns_state: self.owns_state(),
            pending_keys: Mutex::new((!is_known).then_some(given)),
        })
    }
}

impl Shared {
    /// Stores a standalone log's config, so that a manager or tool does not apply its defaults.
    ///
    /// A failure does not undo the change, because retention must remain configurable on a full
    /// disk.
    pub(super) fn store_config(&self) -> Result<(), LogError> {
        self.write_config(|| self.check_open().is_ok())
    }

    /// Makes the last attempt to store the config of a sealed log.
    pub(super) fn store_final_config(&self) -> Result<(), LogError> {
        self.write_config(|| true)
    }

    fn write_config(&self, owns_dir: impl FnOnce() -> bool) -> Result<(), LogError> {
        if self.config.is_stored.load(Ordering::Acquire) {
            let _flushing = self.flusher.lock();
            let mut written = self.config.written.lock();
            let config = self.config.load_full();
            if !written.as_ref().is_some_and(|it| Arc::ptr_eq(it, &config)) && owns_dir() {
                StoredConfig::write(self.dir.io(), &self.dir.path(), &config)?;
                *written = Some(config);
            }
        }
        Ok(())
    }
}

/// Returns whether the partition directory is the place for the log's config.
fn may_store(dir: &Path, owns_state: bool) -> bool {
    (owns_state && !dir.with_file_name(META_PROPERTIES).exists()) || StoredConfig::exists(dir)
}

/// Returns the node's config with the `given` keys, and whether it is known.
fn resolve(
    node: &Node,
    partition: &PartitionPath,
    given: &LogConfig,
) -> Result<(LogConfig, bool), LogError> {
    let (found, path) = (node.config(partition), partition.path());
    found.check_read(path)?;
    let (assumed, suspended) = (found.config().clone(), found.deletion_config());
    let found = found.with_keys(given)?;
    if let Some(reason) = found.unknown() {
        trace::warn!(dir = %path.display(), %reason, "unknown topic config; skipping retention");
        // A sibling's config explains the compaction. Without a stored config, a manager gives
        // the log unlimited retention and the topic's other keys, which may retain too little.
        let retains_more = |keyed: LogConfig| assumed.raised_to(&keyed) != assumed;
        if *reason != UnknownConfig::LooksCompacted
            || !given.layered_over(&assumed).is_ok_and(retains_more)
        {
            return Ok((found.config().clone(), false));
        }
    }
    let dir = partition.log_dir();
    if !given.is_complete()
        && is_managed(dir)
        && !StoredConfig::exists(path)
        && let Some(sibling) = StoredConfig::of_sibling(&Io::new(), partition)
            .map_err(|it| LogError::directory(dir, it))?
    {
        let config = found.config().following(&sibling, may_have_records(path));
        let config = config.raised_to(&found.config().keeping(&sibling));
        let mut config = given.layered_over(&config)?;
        if found.unknown().is_some() {
            // A stored limit would take effect once a manager names a policy.
            config = config.raised_to(&suspended);
        }
        return Ok((found.replaced_by(&config.complete()), true));
    }
    Ok((found.config().clone(), found.unknown().is_none()))
}

fn may_have_records(dir: &Path) -> bool {
    let is_filled = |file: DirEntry| {
        let name = SegmentFileName::parse(&file.file_name().to_string_lossy());
        name.is_some_and(|it| it.kind == FileKind::Log)
            && !file.metadata().is_ok_and(|it| it.len() == 0)
    };
    dir.read_dir().map_or(true, |mut files| files.any(|it| it.map_or(true, is_filled)))
}

fn node_of(partition: &PartitionPath) -> Result<Node, LogError> {
    let node = Node::options().open_dirs(&[partition.log_dir().to_path_buf()]);
    node.map_err(|error| LogError::directory(partition.log_dir(), error))
}
