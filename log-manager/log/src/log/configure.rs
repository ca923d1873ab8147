//! Reconciles the caller's config for a standalone log with what is on disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_node::{DirKind, LogConfig, Node, PartitionPath, StoredConfig};
use alluvium_platform::Shortage;
use alluvium_segment::files::{META_PROPERTIES, is_managed};

use super::{Log, LogError, LogOptions, Shared, effects};
use crate::{TaskKind, trace};

impl Log {
    /// Replaces the config, and stores it so that no restart deletes records by an earlier one.
    ///
    /// Rolling, retention and validation use it immediately. Index settings apply from the next
    /// segment. A tiered log stays tiered while it is open.
    ///
    /// For a log of a `LogManager`, this equals `set_topic_config`: it changes **all partitions of
    /// the topic**. In a Kafka broker's directory, the metadata log keeps the config instead.
    ///
    /// A failure to store the config is logged; see [`try_set_config`](Self::try_set_config).
    pub fn set_config(&self, config: LogConfig) {
        if let Err(error) = self.try_set_config(config) {
            let error: &dyn std::error::Error = &error;
            trace::warn!(log = self.name(), error, "cannot store the config");
        }
    }

    /// Like [`set_config`](Self::set_config), but reports a failure to store the config.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline`, or the failure of the write. The config is then in effect
    /// regardless, and a write that hit a shortage is retried. If the stored config cannot be read,
    /// nothing changes.
    pub fn try_set_config(&self, config: LogConfig) -> Result<(), LogError> {
        if let Some(host) = self.host() {
            return host.set_config(&self.unhosted(), config);
        }
        let (shared, config) =
            (&self.shared, self.effective_config(self.with_stored_retention(config)?));
        if config.flush_ms() < shared.config.swap(Arc::new(config)).flush_ms() {
            // A pending timer would fire too late.
            shared.is_flush_scheduled.store(false, Ordering::Release);
            effects::schedule_flush(shared);
        }
        if self.is_unhosted {
            return Ok(());
        }
        let dir = shared.dir.path();
        let is_standalone = shared.owns_state && !dir.with_file_name(META_PROPERTIES).exists();
        if is_standalone || dir.join(StoredConfig::FILE_NAME).exists() {
            shared.stores_config.store(true, Ordering::Release);
        }
        shared.check_open()?;
        shared.store_config().inspect_err(|error| {
            shared.record_failure(TaskKind::Checkpoint, error);
            if shared.health.tolerates(error) {
                shared.schedule_retry();
            }
        })
    }

    /// Keeps a stored retention that `config` does not override, as opening the log with it would.
    fn with_stored_retention(&self, config: LogConfig) -> Result<LogConfig, LogError> {
        let dir = self.shared.dir.path();
        if self.is_unhosted
            || config.has_explicit_retention()
            || !dir.join(StoredConfig::FILE_NAME).exists()
        {
            return Ok(config);
        }
        let merged = Self::options().config(config).resolve_config(&PartitionPath::listed(dir))?;
        // Only an explicit retention is stored. The values are unchanged, so they are still valid.
        Ok(merged.to_builder().retention_ms(merged.retention_ms()).build().unwrap_or(merged))
    }
}

impl LogOptions {
    /// Returns the caller's config, or else the partition's config according to its node.
    pub(super) fn resolve_config(&self, partition: &PartitionPath) -> Result<LogConfig, LogError> {
        let path = partition.path();
        DirKind::check_partition(path).map_err(|error| LogError::directory(path, error))?;
        if let Some(given) = &self.config
            && (self.keeper.is_some()
                || (given.has_explicit_retention() && !is_managed(partition.log_dir())))
        {
            // The caller has consulted the node, or the node has nothing to add.
            return Ok(if partition.has_catalog()? { given.tiered() } else { given.clone() });
        }
        let node = Node::options().open_dirs(&[partition.log_dir().to_path_buf()]);
        let found =
            node.map_err(|it| LogError::directory(partition.log_dir(), it))?.config(partition);
        found.check_read(path)?;
        if let Some(given) = &self.config {
            return Ok(found.merged_with(given));
        }
        if let Some(reason) = found.unknown() {
            trace::warn!(dir = %path.display(), %reason, "unknown topic config; skipping retention");
        }
        Ok(found.deletion_config())
    }
}

impl Shared {
    /// Stores a standalone log's config, so that a manager or tool does not apply default
    /// retention. A config that leaves cleanup at its defaults expresses no choice and is skipped,
    /// unless the stored one would delete records sooner.
    ///
    /// A failure does not undo the change, because retention must remain configurable on a full
    /// disk.
    pub(super) fn store_config(&self) -> Result<(), LogError> {
        if !self.stores_config.load(Ordering::Acquire) {
            return Ok(());
        }
        let _flushing = self.flushing.lock();
        let config = self.config.load();
        let cleanup =
            |it: &LogConfig| (it.cleanup_policy(), it.retention_ms(), it.retention_bytes());
        let is_chosen = config.remote_storage()
            || (config.has_explicit_retention()
                && cleanup(&config) != cleanup(&LogConfig::default()));
        let deletes_sooner = |stored: LogConfig| {
            let is_shorter =
                stored.retention_ms().is_some_and(|ms| Some(ms) < config.retention_ms());
            (stored.cleanup_policy().deletes()
                && (is_shorter || stored.retention_bytes().is_some()))
                || (stored.cleanup_policy().compacts() && config.has_explicit_retention())
        };
        let (io, dir) = (self.dir.io(), self.dir.path());
        let is_needed = is_chosen
            || match StoredConfig::read(io, &dir) {
                Err(error) if Shortage::of(&error).is_some() => {
                    return Err(LogError::directory(&dir, error));
                }
                stored => stored.ok().flatten().is_some_and(deletes_sooner),
            };
        if is_needed && self.check_open().is_ok() {
            StoredConfig::write(io, &dir, &config)?;
        }
        Ok(())
    }
}
