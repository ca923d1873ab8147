//! Reconciles the caller's config for a standalone log with what is on disk.

use alluvium_node::{DirKind, LogConfig, Node, PartitionPath, StoredConfig};
use alluvium_platform::Shortage;
use alluvium_segment::files::is_managed;

use super::{LogError, LogOptions, Shared};
use crate::trace;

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
