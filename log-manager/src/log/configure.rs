//! Reconciles the caller's config for a standalone log with what is on disk.

use std::path::Path;

use super::state::is_managed;
use super::{LogError, LogOptions, Shared};
use crate::{
    ConfigSource, DirKind, LogConfig, Node, NodeKind, PartitionPath, Shortage, StoredConfig,
    TopicConfig,
};

impl LogOptions {
    /// Returns the config to open the partition with.
    pub(super) fn resolve_config(&self, partition: &PartitionPath) -> Result<LogConfig, LogError> {
        let config = self.choose_config(partition)?;
        Ok(if partition.has_catalog() { tiered(config) } else { config })
    }

    /// Returns the caller's config, or else the partition's config according to its node.
    fn choose_config(&self, partition: &PartitionPath) -> Result<LogConfig, LogError> {
        let path = partition.path();
        DirKind::check_partition(path).map_err(|error| LogError::directory(path, error))?;
        if let Some(given) = &self.config
            && (self.keeper.is_some()
                || (given.has_explicit_retention() && !is_managed(partition.log_dir())))
        {
            return Ok(given.clone());
        }
        let node = Node::options().open_dirs(&[partition.log_dir().to_path_buf()]);
        let node = node.map_err(|error| LogError::directory(partition.log_dir(), error))?;
        let found = node.config(partition);
        check_config_read(&found, path)?;
        if let Some(given) = &self.config {
            return Ok(keep_tiering(keep_retention(given, &found), &node, &found));
        }
        if let Some(reason) = found.unknown() {
            let dir = partition.path().display();
            tracing::warn!(%dir, %reason, "unknown topic config; skipping retention");
        }
        Ok(found.deletion_config())
    }
}

/// Fails if a shortage kept the config from being read. The log must not open without it.
pub(crate) fn check_config_read(found: &TopicConfig, dir: &Path) -> Result<(), LogError> {
    let shortage = found.errors().iter().find_map(|error| Shortage::of(error));
    shortage.map_or(Ok(()), |shortage| Err(LogError::directory(dir, shortage)))
}

/// Extends a default `retention.ms` to the topic's, so that it deletes nothing the topic keeps.
fn keep_retention(given: &LogConfig, found: &TopicConfig) -> LogConfig {
    if given.has_explicit_retention() {
        return given.clone();
    }
    let topic = found.deletion_config();
    let limit = topic.retention_ms().filter(|_| topic.cleanup_policy().deletes());
    let longer = limit.zip(given.retention_ms()).map(|(topic, given)| topic.max(given));
    given.with_deletion(given.cleanup_policy(), longer, given.retention_bytes())
}

/// Enables tiering in `given` if Kafka tiers the partition. Otherwise loading would raise the log
/// start offset, and Kafka would delete the remote segments.
pub(crate) fn keep_tiering(given: LogConfig, node: &Node, found: &TopicConfig) -> LogConfig {
    let source = found.value("remote.storage.enable").map(|value| value.source);
    let is_callers = node.kind() == NodeKind::Standalone && source == Some(ConfigSource::Stored);
    if found.is_tiered() && !is_callers { tiered(given) } else { given }
}

/// Returns `config` with remote storage enabled.
pub(super) fn tiered(config: LogConfig) -> LogConfig {
    config.to_builder().remote_storage(true).build().unwrap_or(config)
}

impl Shared {
    /// Stores a standalone log's config, so that a manager or tool does not apply default
    /// retention. A config that leaves cleanup at its defaults expresses no choice and is skipped,
    /// unless the stored one would delete records sooner.
    ///
    /// A failure does not undo the change, because retention must remain configurable on a full
    /// disk.
    pub(super) fn store_config(&self) -> Result<(), LogError> {
        if !self.stores_config {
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
            stored.cleanup_policy().deletes() && (is_shorter || stored.retention_bytes().is_some())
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
