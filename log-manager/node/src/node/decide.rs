//! Decides a log's config, and whether it is certain enough to delete by:
//! `docs/reference/node.md#rules`. Nothing here reads a file.

use std::sync::OnceLock;

use alluvium_platform::Shortage;

use super::error::with_causes;
use super::values::Values;
use super::{ConfigSource, ConfigValue, NodeError, TieringEvidence, TopicConfig, UnknownConfig};
use crate::config::{DELETION_KEYS, LIMITS, POLICY};
use crate::{KeyChanges, LogConfig};

pub(super) const REMOTE_STORAGE: &str = "remote.storage.enable";

/// Everything that is known about the config of one log.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about one log")]
pub(super) struct Sources {
    /// The layers below the partition's own keys.
    pub(super) values: Values,
    /// The partition's own keys, or `None` if they are lost or no partition was read.
    pub(super) keys: Option<LogConfig>,
    /// Whether `keys` are a sibling's, in place of a lost or unreadable file.
    pub(super) is_restored: bool,
    /// The layer above them, which is never stored.
    pub(super) overrides: Values,
    /// The own keys of the topic's other partitions.
    pub(super) siblings: Vec<LogConfig>,
    /// The topic's values according to Kafka's metadata log.
    pub(super) in_metadata: Option<Values>,
    /// The recorded defaults that the manager no longer names.
    pub(super) unnamed: Vec<&'static str>,
    /// The reason that a source is missing.
    pub(super) missing: Option<UnknownConfig>,
    pub(super) errors: Vec<NodeError>,
    /// The first error in the node's defaults, and the shortage among them.
    pub(super) node_error: (Option<String>, Option<Shortage>),
    pub(super) assumed_from: Option<ConfigSource>,
    pub(super) guesses_retention: bool,
    pub(super) tiering: TieringEvidence,
    /// Whether only Alluvium keeps the node's topic configs.
    pub(super) is_standalone: bool,
    /// Whether the log has no manager, and so names every deletion key itself.
    pub(super) is_independent: bool,
    /// Whether the partition directory is the place for the own keys.
    pub(super) is_storable: bool,
}

impl Sources {
    /// Applies `changes`. `compaction` is asked only if the log follows a policy without `compact`.
    pub(super) fn decide(
        mut self,
        changes: &KeyChanges,
        compaction: impl FnOnce() -> Result<Option<UnknownConfig>, NodeError>,
    ) -> TopicConfig {
        let mut keys = Values::default();
        keys.apply_config(ConfigSource::Stored, &self.keys.clone().unwrap_or_default());
        let stays_tiered = self.settle_tiering(&keys);
        for (key, value) in &changes.0 {
            match value {
                Some(value) => keys.set(ConfigSource::Override, key, value),
                None => drop(keys.0.remove(key)),
            }
        }
        let is_named = |key: &str| changes.contains(key) || self.overrides.0.contains_key(key);
        let invalid =
            self.node_error.0.clone().or_else(|| self.errors.first().map(|it| with_causes(it)));
        let mut missing =
            invalid.map(|reason| UnknownConfig::Invalid { reason }).or(self.missing.take());
        // A sibling has the lost keys. Any other missing source could have lifted a limit.
        let is_restored = self.is_restored && self.node_error.0.is_none();
        // An override is never stored, so `delete` alone would only hide why nothing expires.
        let lacks_limit = self.overrides.0.get(POLICY).is_some_and(|it| it.value == "delete")
            && !LIMITS.into_iter().any(is_named);
        let lifts_limits =
            missing.take_if(|_| is_named(POLICY) && !lacks_limit).is_some() && !is_restored;
        if lifts_limits {
            for key in LIMITS.into_iter().filter(|key| !is_named(key)) {
                keys.set(ConfigSource::Stored, key, "-1");
            }
        }

        let mut values = self.layered(&keys);
        if stays_tiered && values.0.get(REMOTE_STORAGE).is_none_or(|it| it.value != "true") {
            values.set(ConfigSource::Default, REMOTE_STORAGE, "true");
        }
        let known_errors = self.errors.len();
        let config = values.build(&mut self.errors);
        let follows_deletion = values.source(POLICY) > ConfigSource::InternalTopic
            && config.cleanup_policy().deletes()
            // On Kafka's disks, an unseen override can be `compact` alone.
            && !(self.is_standalone && config.cleanup_policy().compacts());
        let compacted = if follows_deletion { compaction() } else { Ok(None) };
        let compacted = compacted.map_err(|it| self.errors.push(it)).unwrap_or_default();
        let invalid = self.errors.get(known_errors).map(|it| with_causes(it));
        let missing = invalid.map(|reason| UnknownConfig::Invalid { reason }).or(missing);

        let looks_compacted = compacted == Some(UnknownConfig::LooksCompacted);
        let doubt = self
            .doubt(&config, &values, |key| is_named(key) || (lifts_limits && LIMITS.contains(&key)))
            .or(compacted);
        if self.is_independent && doubt.is_none() {
            // No later host's default may reach this log.
            for key in DELETION_KEYS {
                let value = config.value(key).unwrap_or_default();
                keys.set(ConfigSource::Stored, key, value);
            }
        }
        // Every other doubt follows from the stored keys again.
        let keys = (self.is_storable && missing.is_none()).then(|| keys.build(&mut Vec::new()));
        TopicConfig {
            shortage: self
                .node_error
                .1
                .or_else(|| self.errors.iter().find_map(|it| Shortage::of(it))),
            unknown: missing.or(doubt),
            assumed_from: self.assumed_from,
            guesses_retention: self.guesses_retention
                && values.source("retention.ms") == ConfigSource::Default,
            tiering: self.tiering,
            errors: self.errors,
            config,
            values,
            with_defaults: OnceLock::new(),
            keys,
            looks_compacted,
            stays_tiered,
        }
    }

    /// Returns the first deletion key that the caller does not name, and whose sources differ.
    fn doubt(
        &self,
        config: &LogConfig,
        values: &Values,
        is_named: impl Fn(&str) -> bool,
    ) -> Option<UnknownConfig> {
        let differing = |mut other: Values| {
            // This is the usual case, and startup decides the config of every partition.
            if other == *values {
                return None;
            }
            let other = other.build(&mut Vec::new());
            let keys = DELETION_KEYS.into_iter().filter(|key| !is_named(key));
            keys.into_iter().find(|key| other.value(key) != config.value(key))
        };
        let of_sibling = |sibling: &LogConfig| {
            let mut values = self.values.clone();
            values.apply_config(ConfigSource::Stored, sibling);
            differing(values)
        };
        let is_followed = |key: &&&str| {
            values.source(key) == ConfigSource::Default
                && (**key == POLICY || config.cleanup_policy().compacts())
        };
        let conflict = self.in_metadata.clone().and_then(differing);
        let disagreement = || self.siblings.iter().find_map(of_sibling);
        let unnamed = || self.unnamed.iter().find(is_followed).copied();
        (conflict.map(|key| UnknownConfig::StoredConflict { key }))
            .or_else(|| disagreement().map(|key| UnknownConfig::PartitionsDisagree { key }))
            .or_else(|| unnamed().map(|key| UnknownConfig::UnnamedDefault { key }))
    }

    /// Notes which source states tiering. Returns whether no caller's key may turn it off.
    fn settle_tiering(&mut self, keys: &Values) -> bool {
        let stated = self.stated(keys, REMOTE_STORAGE);
        let is_overridden = stated.is_some_and(|it| it.source == ConfigSource::Override);
        let stated_by =
            stated.filter(|it| it.value.eq_ignore_ascii_case("true")).map(|it| it.source);
        self.tiering.stated_by = stated_by;
        // Only an explicit override can overrule the log start offset, and nothing the catalog.
        let is_tiered = stated_by.is_some() || (self.tiering.starts_below_local && !is_overridden);
        let is_callers = self.is_standalone && stated_by == Some(ConfigSource::Stored);
        self.tiering.has_catalog || (is_tiered && !is_callers)
    }

    /// Returns the value of `key` among the [`layered`](Self::layered) ones.
    pub(super) fn stated<'a>(&'a self, keys: &'a Values, key: &str) -> Option<&'a ConfigValue> {
        self.layers(keys).into_iter().rev().find_map(|it| it.0.get(key))
    }

    fn layered(&self, keys: &Values) -> Values {
        Values(self.layers(keys).into_iter().flat_map(|it| it.0.clone()).collect())
    }

    /// Returns the layers, lowest precedence first.
    const fn layers<'a>(&'a self, keys: &'a Values) -> [&'a Values; 3] {
        [&self.values, keys, &self.overrides]
    }
}
