//! The effective config of a topic, and whether it is certain enough to delete by.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use alluvium_platform::Shortage;
use alluvium_recovery::{FileAction, FileError};

use super::values::Values;
use super::{ConfigSource, ConfigValue, NodeError, TieringEvidence};
use crate::config::{DELETION_KEYS, POLICY};
use crate::{CleanupPolicy, LogConfig};

/// The effective config of a topic, with the source of each value. See [`Node`](crate::Node).
#[derive(Debug)]
pub struct TopicConfig {
    pub(super) config: LogConfig,
    /// The values that a source states.
    pub(super) values: Values,
    /// All values. Only a report needs them as text, so they are formatted on demand.
    pub(super) with_defaults: OnceLock<Values>,
    pub(super) keys: Option<LogConfig>,
    pub(super) unknown: Option<UnknownConfig>,
    pub(super) looks_compacted: bool,
    /// Values from this source and from those of lower precedence are assumptions.
    pub(super) assumed_from: Option<ConfigSource>,
    /// Whether `retention.ms` is Kafka's default, which an unread `server.properties` can override.
    pub(super) guesses_retention: bool,
    pub(super) tiering: TieringEvidence,
    pub(super) stays_tiered: bool,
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

    /// Returns [`config`](Self::config), or one that deletes nothing if that is
    /// [unknown](Self::unknown). Internal topics keep the cleanup policy that Kafka gives them.
    ///
    /// Kafka's default retention time applies only if the node's `server.properties` was read.
    #[must_use]
    pub fn deletion_config(&self) -> LogConfig {
        let (config, policy) = (&self.config, self.config.cleanup_policy());
        let is_internal = self.values.source(POLICY) == ConfigSource::InternalTopic;
        match self.unknown {
            Some(_) if is_internal => config.with_deletion(policy, None, None),
            Some(_) => config.with_deletion(CleanupPolicy::NONE, None, None),
            None if self.guesses_retention => {
                config.with_deletion(policy, None, config.retention_bytes())
            }
            None => config.clone(),
        }
    }

    /// Returns the keys that belong in the partition's [`StoredConfig`](crate::StoredConfig).
    ///
    /// Returns `None` if the topic's config is kept elsewhere, or if a new file would hide that a
    /// source is missing.
    #[must_use]
    pub const fn keys_to_store(&self) -> Option<&LogConfig> {
        self.keys.as_ref()
    }

    /// Returns the config to open a log with, if the caller replaces the topic's config by `given`.
    ///
    /// A tiered partition stays tiered, unless an earlier caller stated that. Loading it as local
    /// would raise the log start offset, and its remote segments would be deleted.
    #[must_use]
    pub fn replaced_by(&self, given: &LogConfig) -> LogConfig {
        if self.stays_tiered { given.tiered() } else { given.clone() }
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
        self.with_defaults().0.get(key)
    }

    /// Iterates over all values, sorted by key.
    pub fn values(&self) -> impl Iterator<Item = (&str, &ConfigValue)> {
        self.with_defaults().0.iter().map(|(key, value)| (*key, value))
    }

    fn with_defaults(&self) -> &Values {
        self.with_defaults.get_or_init(|| {
            let mut all = self.values.clone();
            for (key, value) in self.config.to_properties() {
                all.0.entry(key).or_insert(ConfigValue { value, source: ConfigSource::Default });
            }
            all
        })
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
    /// The log has lost its stored config, or predates the release that stores one for every log.
    #[error("the log has no alluvium-config.properties")]
    Lost,
    /// The stored configs of a topic's partitions differ.
    #[error("the partitions of the topic disagree on `{key}`")]
    #[non_exhaustive]
    PartitionsDisagree {
        /// The first key that differs.
        key: &'static str,
    },
    /// The log follows a default that an earlier manager named, and the current one does not.
    #[error("an earlier manager had a default for `{key}`, which is no longer named")]
    #[non_exhaustive]
    UnnamedDefault {
        /// The topic key.
        key: &'static str,
    },
    /// The log has been compacted, and would now follow a default policy that deletes.
    #[error("the topic has been compacted, but would follow a default policy of `delete`")]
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

impl UnknownConfig {
    /// Returns the topic key that makes the config known, once a caller sets it.
    #[must_use]
    pub const fn key_to_set(&self) -> &'static str {
        match self {
            Self::StoredConflict { key }
            | Self::PartitionsDisagree { key }
            | Self::UnnamedDefault { key } => key,
            _ => POLICY,
        }
    }

    /// Returns the cause, its effect and the remedy, for a warning or a health report.
    #[must_use]
    pub fn advice(&self) -> String {
        let key = self.key_to_set();
        let or = if matches!(self, Self::Invalid { .. }) { "that is corrected, or " } else { "" };
        format!("{self}; nothing is deleted or compacted until {or}`{key}` is set for the topic")
    }
}
