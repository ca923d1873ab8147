//! The effective config of a topic, and whether it is certain enough to delete by.

use std::io;
use std::path::{Path, PathBuf};

use alluvium_platform::Shortage;
use alluvium_recovery::{FileAction, FileError};

use super::values::Values;
use super::{ConfigSource, ConfigValue, NodeError, TieringEvidence};
use crate::config::DELETION_KEYS;
use crate::{CleanupPolicy, ConfigError, LogConfig};

/// The effective config of a topic, with the source of each value. See [`Node`](crate::Node).
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct TopicConfig {
    pub(super) config: LogConfig,
    pub(super) values: Values,
    pub(super) unknown: Option<UnknownConfig>,
    pub(super) looks_compacted: bool,
    /// Whether the topic looks compacted, or that could not be checked.
    pub(super) may_be_compacted: bool,
    /// Values from this source and from those of lower precedence are assumptions.
    pub(super) assumed_from: Option<ConfigSource>,
    pub(super) tiering: TieringEvidence,
    /// Whether only Alluvium keeps the node's topic configs.
    pub(super) is_standalone: bool,
    /// Whether `retention.ms` is Kafka's default, which an unseen `server.properties` may replace.
    pub(super) guesses_retention_time: bool,
    pub(super) is_outdated: bool,
    pub(super) errors: Vec<NodeError>,
    /// The shortage that kept a source from being read.
    pub(super) shortage: Option<Shortage>,
}

impl TopicConfig {
    /// Returns the best available config, for reading, appending and indexing.
    ///
    /// Retention and compaction must use [`deletion_config`](Self::deletion_config).
    #[must_use]
    pub const fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Returns a config under which retention and compaction delete nothing on a guess.
    ///
    /// Equals [`config`](Self::config) unless the config is [unknown](Self::unknown). In that case
    /// only overrides delete: overriding `retention.bytes` does not enable the default
    /// `retention.ms`. Internal topics keep the cleanup policy that Kafka gives them.
    /// The default `retention.ms` also does not apply if the node
    /// [lacks its retention time](crate::Node::lacks_retention_time).
    #[must_use]
    pub fn deletion_config(&self) -> LogConfig {
        let config = &self.config;
        if self.unknown.is_none() {
            if !self.guesses_retention_time {
                return config.clone();
            }
            return config.with_deletion(config.cleanup_policy(), None, config.retention_bytes());
        }
        let is_set = |key| self.values.source(key) == ConfigSource::Override;
        let has_limit = is_set("retention.ms") || is_set("retention.bytes");
        let policy = match self.values.source("cleanup.policy") {
            ConfigSource::Override | ConfigSource::InternalTopic => config.cleanup_policy(),
            _ if self.may_be_compacted => CleanupPolicy::NONE,
            _ if has_limit && config.cleanup_policy().deletes() => CleanupPolicy::DELETE,
            _ => CleanupPolicy::NONE,
        };
        config.with_deletion(
            policy,
            config.retention_ms().filter(|_| is_set("retention.ms")),
            config.retention_bytes().filter(|_| is_set("retention.bytes")),
        )
    }

    /// Returns the config to open a log with, if the caller replaces the topic's config by `given`.
    ///
    /// A tiered partition stays tiered, unless an earlier caller stated that. Loading it as local
    /// would raise the log start offset, and its remote segments would be deleted.
    #[must_use]
    pub fn replaced_by(&self, given: &LogConfig) -> LogConfig {
        let TieringEvidence { stated_by, has_catalog, .. } = self.tiering;
        let is_callers = self.is_standalone && stated_by == Some(ConfigSource::Stored);
        if has_catalog || (self.is_tiered() && !is_callers) {
            given.tiered()
        } else {
            given.clone()
        }
    }

    /// Applies the keys that `given` names as overrides. The result's [`config`](Self::config) is
    /// the one to open the log with: it deletes nothing on a guess.
    ///
    /// An unknown config becomes known if the keys decide its cleanup policy.
    ///
    /// # Errors
    ///
    /// Fails like [`LogConfig::layered_over`].
    pub fn with_keys(mut self, given: &LogConfig) -> Result<Self, ConfigError> {
        for (key, value) in given.to_properties().into_iter().filter(|it| given.names(it.0)) {
            self.values.set(ConfigSource::Override, key, value);
        }
        // The defaults of an unknown config are guesses too.
        let keys = if self.unknown.is_some() { &given.without_unset() } else { given };
        self.config = self.replaced_by(&keys.layered_over(&self.deletion_config())?.complete());
        self.guesses_retention_time = false;
        let has_policy =
            given.names("cleanup.policy") || self.config.cleanup_policy() != CleanupPolicy::NONE;
        self.unknown.take_if(|_| given.has_explicit_retention() && has_policy);
        Ok(self)
    }

    /// Fails if a shortage kept a source from being read. Another attempt may find the config.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] for `dir`, with the shortage as its cause.
    pub fn check_read(&self, dir: &Path) -> Result<(), FileError> {
        let failed = |shortage| FileError::io(dir, FileAction::Read, io::Error::other(shortage));
        self.shortage.map(failed).map_or(Ok(()), Err)
    }

    /// Returns the reason that the topic's real config could not be determined.
    #[must_use]
    pub const fn unknown(&self) -> Option<&UnknownConfig> {
        self.unknown.as_ref()
    }

    /// Returns whether the partition's stored config was written with other defaults.
    #[must_use]
    pub const fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Returns whether the cleaner has compacted this topic although the assumed policy deletes.
    #[must_use]
    pub const fn looks_compacted(&self) -> bool {
        self.looks_compacted
    }

    /// Returns the values that control deletion and that an unseen source could override.
    ///
    /// On a `ZooKeeper`-era disk these are all broker-level values, because the topic configs are
    /// not on the disk. Without `server.properties` they include Kafka's defaults.
    #[must_use]
    pub fn assumed(&self) -> Vec<(&str, &ConfigValue)> {
        let values = DELETION_KEYS.iter().filter_map(|key| Some((*key, self.value(key)?)));
        values.filter(|(_, it)| self.assumed_from.is_some_and(|from| it.source >= from)).collect()
    }

    /// Returns whether older segments are in remote storage, so that the log start offset can be
    /// below the first local segment.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        self.config.remote_storage()
    }

    /// Returns the facts that [`is_tiered`](Self::is_tiered) is based on.
    #[must_use]
    pub const fn tiering(&self) -> TieringEvidence {
        self.tiering
    }

    /// Returns the value of a topic key.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<&ConfigValue> {
        self.values.0.get(key)
    }

    /// Iterates over all values, sorted by key.
    pub fn values(&self) -> impl Iterator<Item = (&str, &ConfigValue)> {
        self.values.0.iter().map(|(key, value)| (*key, value))
    }

    /// Returns the topic-level values and files that were skipped as invalid.
    #[must_use]
    pub fn errors(&self) -> &[NodeError] {
        &self.errors
    }
}

/// The reason that a topic's real config could not be determined.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UnknownConfig {
    /// The node uses `KRaft`, but none of the known directories has its metadata log.
    #[error("the metadata log of this KRaft node was not found")]
    NoMetadataLog,
    /// Part of the metadata log is corrupt or missing, and could have held any config.
    #[error("the metadata log {} is corrupt or incomplete, or cannot be read", path.display())]
    #[non_exhaustive]
    UnreadableMetadataLog {
        /// The directory of the metadata log.
        path: PathBuf,
    },
    /// The metadata log has no topic with this name and topic id.
    #[error("the metadata log has no topic with this name and topic id")]
    NotInMetadataLog,
    /// A value or a config file is invalid.
    #[error("{reason}")]
    #[non_exhaustive]
    Invalid {
        /// The first error, with its causes.
        reason: String,
    },
    /// Alluvium's stored config and Kafka's metadata log disagree, and either could be newer.
    #[error(
        "the stored topic config and the metadata log disagree on `{key}`; \
         delete alluvium-config.properties to use the metadata log"
    )]
    #[non_exhaustive]
    StoredConflict {
        /// The first key that differs.
        key: &'static str,
    },
    /// No topic config is available, and the cleaner has compacted this topic before.
    #[error("no topic config is available, and cleaner-offset-checkpoint shows a compacted topic")]
    LooksCompacted,
    /// A [`ClusterMarker`](crate::ClusterMarker) shows that the disk has no current metadata log.
    #[error("this disk was used in cluster mode, and no current metadata log was found on it")]
    InCluster,
    /// The disk shows signs of Kafka, but has no `meta.properties` that leads to its metadata.
    #[error(
        "this disk looks like Kafka's but has no meta.properties, so its topic configs are elsewhere"
    )]
    Unformatted,
    /// The log directories have different copies of `alluvium-topics.properties`.
    #[error("the copies of its config in alluvium-topics.properties disagree")]
    CopiesDisagree,
    /// The standalone broker has used the disk, but no log directory has its topic configs.
    #[error("every copy of alluvium-topics.properties is missing")]
    CopiesLost,
}
