//! Decides which defaults a topic follows, and which earlier ones it keeps:
//! `docs/reference/node.md#changing-a-default`.

use std::path::{Path, PathBuf};
use std::slice;

use alluvium_segment::{Io, PartitionDirName, PartitionDirState, SegmentFileName, files};

use super::dir_kind::names;
use super::probe::Probe;
use super::values::{DELETION_KEYS, Values, is_limit};
use super::{ConfigSource, Node, NodeError, NodeKind, PartitionPath, StoredConfig, UnknownConfig};
use crate::{CleanupPolicy, LogConfig};

impl Node {
    /// Gives a partition directory that has no segment yet the config of its topic. Call this
    /// before [`config`](Self::config) and before opening the log, with the directory's lock.
    ///
    /// A partition without a stored config keeps the defaults of an earlier manager. If those are
    /// no longer named, a new topic gets a stored config with the current ones.
    ///
    /// # Errors
    ///
    /// Fails if a directory cannot be listed, or a config cannot be read or written.
    pub fn prepare_partition(&self, io: &Io, partition: &PartitionPath) -> Result<(), NodeError> {
        let (dir, topic) = (partition.path(), partition.name().map_or("", |it| &it.topic));
        let fresh = self.new_topic_defaults(topic);
        // A manager has the configs of the other partitions in memory.
        let needs_sibling = !self.has_static_config && files::is_managed(partition.log_dir());
        if (fresh.is_none() && !needs_sibling)
            || self.kind != NodeKind::Standalone
            || names(dir)?.iter().any(|it| is_used(it))
            || self.config(partition).unknown.is_some_and(|it| it != UnknownConfig::LooksCompacted)
        {
            return Ok(());
        }
        let (probe, mut siblings) = (Probe::default(), Vec::new());
        // An unreadable directory is offline.
        for listed in self.log_dirs.iter().map(|it| partition.siblings_in(it.path())) {
            siblings.extend(probe.ok(listed).into_iter().flatten());
        }
        probe.finish()?;
        siblings.retain(|it| it.file_name() != dir.file_name());
        let stored = siblings.iter().find_map(|it| StoredConfig::read(io, it).transpose());
        let config = stored.transpose()?.or(fresh.filter(|_| siblings.is_empty()));
        config.map_or(Ok(()), |it| StoredConfig::write(io, dir, &it).map_err(NodeError::file))
    }

    /// Returns the config of a new topic, if it differs from that of an existing one.
    fn new_topic_defaults(&self, topic: &str) -> Option<LogConfig> {
        self.defaults.stored.first()?;
        let mut values = self.defaults.for_topic(topic).0;
        let mut current = values.build(&mut Vec::new());
        self.keep_defaults(&mut values, None);
        let kept = values.build(&mut Vec::new());
        if !self.has_static_config {
            // A standalone log cannot see which limits the manager still names.
            let (ms, bytes) = (kept.retention_ms(), kept.retention_bytes());
            current = kept.with_deletion(current.cleanup_policy(), ms, bytes);
        }
        (current != kept).then(|| current.without_overrides())
    }

    /// Replaces the unnamed defaults with those that the topic keeps: its cleanup policy, and each
    /// limit that retains more than Kafka's default.
    pub(super) fn keep_defaults(&self, values: &mut Values, file: Option<&LogConfig>) {
        let own = file.and_then(LogConfig::defaults);
        for earlier in own.map_or(&*self.defaults.stored, slice::from_ref) {
            let policy = earlier.cleanup_policy();
            // A file without defaults does not show whether its topic ever had this policy.
            let had_policy = own.is_some() || file.is_none_or(|it| it.cleanup_policy() == policy);
            for key in DELETION_KEYS {
                let value = earlier.value(key).unwrap_or_default();
                let is_kept = match key {
                    "cleanup.policy" => had_policy && policy != CleanupPolicy::DELETE,
                    _ => values.0.get(key).is_some_and(|it| limit(&value) > limit(&it.value)),
                };
                if is_kept && !self.is_named(values, key) {
                    values.set(ConfigSource::Default, key, value);
                }
            }
        }
    }

    /// Applies the overrides of a stored config. Returns the keys that follow their defaults.
    pub(super) fn apply_overrides(&self, values: &mut Values, file: &LogConfig) -> Vec<&str> {
        let mut followed: Vec<_> = file.inherited_keys().collect();
        followed.retain(|key| file.defaults().is_some() || self.is_raised(values, key, file));
        // The file confirms a default that the program does not name. Limits remain assumptions.
        let is_confirmed = |key| {
            let default = values.0.get(key).map(|it| &it.value);
            !(is_limit(key) || self.is_named(values, key))
                && file.value(key).is_some_and(|it| Some(&it) == default)
        };
        let defaults = followed.iter().filter(|key| !is_confirmed(**key));
        let defaults: Vec<_> = defaults.map(|key| (*key, values.0.get(key).cloned())).collect();
        // The file omits a tiering key that has Kafka's default.
        for key in file.defaults().map(|_| file.overrides()).unwrap_or_default().into_keys() {
            values.0.remove(key);
        }
        values.apply_config(ConfigSource::Stored, file);
        for (key, default) in defaults {
            values.0.remove(key);
            values.0.extend(default.map(|it| (key, it)));
        }
        followed
    }

    /// Returns whether a limit in a format 5 file follows its default, which it does only upwards.
    fn is_raised(&self, values: &Values, key: &str, file: &LogConfig) -> bool {
        let stored = file.value(key).unwrap_or_default();
        let default = values.0.get(key).map_or("", |it| &it.value);
        let is_chosen =
            self.has_static_config || LogConfig::default().value(key).as_deref() != Some(default);
        self.kind == NodeKind::Standalone
            && (default == stored || (is_chosen && limit(default) > limit(&stored)))
    }

    fn is_named(&self, values: &Values, key: &str) -> bool {
        values.source(key) != ConfigSource::Default || self.defaults.given.names(key)
    }
}

impl PartitionPath {
    /// Returns the current partitions of the same topic in a log directory, including this one.
    pub(super) fn siblings_in(&self, log_dir: &Path) -> Result<Vec<PathBuf>, NodeError> {
        let Some(own) = self.name() else { return Ok(Vec::new()) };
        let is_sibling =
            |it: PartitionDirName| it.topic == own.topic && it.state == PartitionDirState::Current;
        let mut names = names(log_dir)?;
        names.retain(|it| PartitionDirName::parse(it).is_some_and(is_sibling));
        Ok(names.iter().map(|it| log_dir.join(it)).collect())
    }
}

/// Returns whether a file in a partition directory shows that the log is not new.
fn is_used(name: &str) -> bool {
    name == StoredConfig::FILE_NAME || SegmentFileName::parse(name).is_some()
}

/// Parses a time or size. A negative one is unlimited.
fn limit(text: &str) -> u64 {
    text.parse().unwrap_or(u64::MAX)
}
