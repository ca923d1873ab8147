//! Decides which defaults a topic follows, and which earlier ones it keeps:
//! `docs/reference/node.md#changing-a-default`.

use std::path::{Path, PathBuf};

use alluvium_recovery::FileError;
use alluvium_segment::{Io, PartitionDirName, PartitionDirState, SegmentFileName};

use super::dir_kind::names;
use super::partition_path::is_same_dir;
use super::probe::Probe;
use super::values::Values;
use super::{
    ConfigSource, ConfigValue, Node, NodeError, NodeKind, PartitionPath, StoredConfig,
    UnknownConfig,
};
use crate::config::{DELETION_KEYS, LIMITS, POLICY, limit, raised};
use crate::{CleanupPolicy, LogConfig};

const LAGS: [&str; 2] = ["min.compaction.lag.ms", "max.compaction.lag.ms"];

impl Node {
    /// Gives a partition directory that has no segment yet the config of its topic. Call this
    /// before [`config`](Self::config) and before opening the log, with the directory's lock.
    ///
    /// A partition without a stored config keeps the cleanup policy of an earlier manager. If that
    /// is no longer named, a new partition gets a stored config: for a new topic, the current one.
    ///
    /// # Errors
    ///
    /// Fails if a directory cannot be listed, or a config cannot be read or written.
    pub fn prepare_partition(&self, io: &Io, partition: &PartitionPath) -> Result<(), NodeError> {
        let (dir, topic) = (partition.path(), partition.name().map_or("", |it| &it.topic));
        let Some(fresh) = self.new_topic_defaults(topic) else { return Ok(()) };
        if names(dir)?.iter().any(|it| is_used(it))
            || self.config(partition).unknown.is_some_and(|it| it != UnknownConfig::LooksCompacted)
        {
            return Ok(());
        }
        let siblings = self.siblings(partition)?;
        if !(self.has_static_config || siblings.is_empty()) {
            // A standalone log combines the sibling's config with its own defaults.
            return Ok(());
        }
        let stored = siblings.iter().find(|it| StoredConfig::exists(it));
        let config = match stored.or(siblings.first()) {
            Some(sibling) => {
                let found = self.config(&PartitionPath::listed(sibling.clone()));
                found.check_read(sibling).map_err(NodeError::file)?;
                found.unknown.is_none().then_some(found.config)
            }
            None => Some(fresh),
        };
        let Some(config) = config else { return Ok(()) };
        StoredConfig::write(io, dir, &config.detached_if(true)).map_err(NodeError::file)
    }

    /// Returns the directories of the topic's other partitions, or only one with a stored config.
    fn siblings(&self, partition: &PartitionPath) -> Result<Vec<PathBuf>, NodeError> {
        let Some(own) = partition.name() else { return Ok(Vec::new()) };
        // Partitions are created in order, so this usually avoids the listing.
        for number in
            [own.partition - 1, own.partition.wrapping_add(1)].into_iter().filter(|it| *it >= 0)
        {
            let name = PartitionDirName::new(&own.topic, number).to_string();
            let mut dirs = self.log_dirs.iter().map(|it| it.path().join(&name));
            if let Some(adjacent) = dirs.find(|it| StoredConfig::exists(it)) {
                return Ok(vec![adjacent]);
            }
        }
        let (probe, mut siblings) = (Probe::default(), Vec::new());
        // An unreadable directory is offline.
        for listed in self.log_dirs.iter().map(|it| partition.siblings_in(it.path())) {
            siblings.extend(probe.ok(listed).into_iter().flatten());
        }
        probe.finish()?;
        siblings.retain(|it| it.file_name() != partition.path().file_name());
        Ok(siblings)
    }

    /// Stores the topic defaults in a log directory, if a topic would keep any of them. The next
    /// program may name none. Call this with the directory's lock.
    ///
    /// # Errors
    ///
    /// Fails like [`StoredConfig::write`].
    pub fn store_defaults(&self, io: &Io, log_dir: &Path) -> Result<(), FileError> {
        let (mut values, mut errors) = self.defaults.for_topic("");
        self.keep_defaults(&mut values, true, Some(log_dir), None);
        let (defaults, kafka) = (values.build(&mut errors), LogConfig::default());
        let is_kept = defaults.cleanup_policy().compacts() || kafka.keeping(&defaults) != kafka;
        // An error may be caused by a corrupt file of defaults, which must stay.
        let is_valid = errors.is_empty() && self.errors().is_empty();
        if is_valid
            && self.kind == NodeKind::Standalone
            && (is_kept || StoredConfig::exists(log_dir))
        {
            StoredConfig::write(io, log_dir, &defaults.as_reset())?;
        }
        Ok(())
    }

    /// Returns the defaults of a new topic, if they differ from [those](Self::topic_defaults) of an
    /// existing one.
    #[must_use]
    pub fn new_topic_defaults(&self, topic: &str) -> Option<LogConfig> {
        self.defaults.stored.first().filter(|_| self.kind == NodeKind::Standalone)?;
        let mut values = self.defaults.for_topic(topic).0;
        let policy = values.build(&mut Vec::new()).cleanup_policy();
        self.keep_defaults(&mut values, self.evidence.compacted.contains(topic), None, None);
        let kept =
            Some(values.build(&mut Vec::new())).filter(|it| it.cleanup_policy() != policy)?;
        let current = kept.with_deletion(policy, kept.retention_ms(), kept.retention_bytes());
        Some(if self.has_static_config {
            current.without_overrides()
        } else {
            // A standalone log cannot see whether the manager still names its policy.
            current.without_overrides().raised_to(&kept).with_floors(|key| kept.value(key))
        })
    }

    /// Replaces the unnamed defaults with those that the topic keeps: its cleanup policy, and each
    /// limit that retains more than Kafka's default.
    pub(super) fn keep_defaults(
        &self,
        values: &mut Values,
        was_compacted: bool,
        log_dir: Option<&Path>,
        file: Option<&LogConfig>,
    ) {
        let own = file.and_then(LogConfig::defaults);
        // For a standalone log or a tool, the manager's last defaults are the current ones.
        let last = file.filter(|_| !self.has_static_config).map(|file| {
            let limits = file.inherited_limits().filter_map(|key| Some((key, file.value(key)?)));
            own.map_or_else(|| limits.collect(), LogConfig::to_properties)
        });
        for (key, value) in last.unwrap_or_default() {
            if !self.is_named(values, key) {
                values.set(ConfigSource::Default, key, value);
            }
        }
        // The log directory's file is newer if the partition was not loaded or not writable.
        let names_policy = self.is_named(values, POLICY);
        let stored = self.defaults.stored.iter().map(|(dir, stored)| {
            let policy = stored.cleanup_policy();
            // A file without defaults does not show whether its topic ever had this policy.
            let is_other = |it: &LogConfig| {
                it.is_detached() || (own.is_none() && it.cleanup_policy() != policy)
            };
            // Another disk can have been absent when the topic was created.
            let had_policy = log_dir.is_none_or(|it| is_same_dir(it, dir))
                && !file.is_some_and(is_other)
                && (was_compacted || !policy.deletes());
            // Under a policy without `delete`, the retention time was unlimited in effect.
            (if names_policy { stored.clone() } else { stored.keeping(stored) }, had_policy)
        });
        for (earlier, had_policy) in own.map(|it| (it.clone(), true)).into_iter().chain(stored) {
            let policy = earlier.cleanup_policy();
            for key in DELETION_KEYS {
                let value = earlier.value(key).unwrap_or_default();
                let is_kept = match key {
                    POLICY => had_policy && policy != CleanupPolicy::DELETE,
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
        followed.retain(|_| file.defaults().is_some() || self.kind == NodeKind::Standalone);
        // The file confirms a default that the program does not name. Limits remain assumptions.
        let is_confirmed = |key| {
            let default = values.0.get(key).map(|it| &it.value);
            !(LIMITS.contains(&key) || self.is_named(values, key))
                && file.value(key).is_some_and(|it| Some(&it) == default)
        };
        let defaults = followed.iter().filter(|key| !is_confirmed(**key));
        let defaults: Vec<_> = defaults.map(|key| (*key, values.0.get(key).cloned())).collect();
        // The file omits a tiering key that has Kafka's default.
        for key in file.defaults().map(|_| file.overrides()).unwrap_or_default().into_keys() {
            values.0.remove(key);
        }
        values.apply_config(ConfigSource::Stored, file);
        for (key, mut default) in defaults {
            if let Some((default, floor)) = default.as_mut().zip(file.floor(key)) {
                let value = raised(key, &default.value, floor);
                if value != default.value {
                    *default = ConfigValue { value, source: ConfigSource::Stored };
                }
            }
            values.0.remove(key);
            values.0.extend(default.map(|it| (key, it)));
        }
        // An override wins over a new default that contradicts it.
        let [min, max] = LAGS.map(|key| values.0.get(key).map(|it| limit(&it.value)));
        for key in LAGS.into_iter().filter(|_| min > max) {
            values.set(ConfigSource::Stored, key, file.value(key).unwrap_or_default());
        }
        followed
    }

    /// Returns the floor of a key: the stored one, or the default that a standalone log now uses.
    pub(super) fn floor(
        &self,
        key: &str,
        file: Option<&LogConfig>,
        defaults: &LogConfig,
    ) -> Option<String> {
        let is_new = |file: &LogConfig| {
            LIMITS.contains(&key)
                && file.defaults().is_some_and(|it| it.value(key) != defaults.value(key))
        };
        let stored = file.and_then(|it| it.floor(key)).map(Into::into);
        let is_standalone = !self.has_static_config && self.kind == NodeKind::Standalone;
        stored
            .or_else(|| (is_standalone && file.is_none_or(is_new)).then(|| defaults.value(key))?)
    }

    /// Returns the keys of a topic, with Kafka's `min.compaction.lag.ms` if only a kept default
    /// contradicts their maximum.
    #[must_use]
    pub fn without_lag_conflict(&self, keys: LogConfig) -> LogConfig {
        let max = keys.max_compaction_lag_ms();
        let is_kept = !keys.names(LAGS[0]) && !self.is_named(&self.defaults.values, LAGS[0]);
        if is_kept && self.defaults.stored.iter().any(|it| it.1.min_compaction_lag_ms() > max) {
            return keys.to_builder().min_compaction_lag_ms(0).build().unwrap_or(keys);
        }
        keys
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
