//! Decides which retention limits may be applied to a partition.

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::config::CleanupPolicy;
use alluvium_log_manager::node::{ConfigSource, TopicConfig};
use alluvium_log_manager::repair::Partition;
use alluvium_recovery::CheckpointKind;

use crate::data_dir::DataDir;
use crate::error::CliError;
use crate::settings::{remedy, source_of, unstated_policy};

const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];

/// Why a partition is exempt from retention by size and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exemption {
    /// The cleaner checkpoint lists it, so it is treated as compacted.
    InCheckpoint,
    /// It belongs to an internal topic, so it is treated as compacted.
    Internal,
    /// Only the broker knows which of its segments are in remote storage.
    Tiered,
}

/// The retention config of one partition.
#[derive(Debug)]
pub(super) struct Rules {
    pub(super) exemption: Option<Exemption>,
    pub(super) config: LogConfig,
    pub(super) unapplied_retention_ms: Option<u64>,
    /// Set if `config` is a guess, which only a dry run may use.
    pub(super) refusal: Option<CliError>,
}

impl Rules {
    pub(super) fn of(
        partition: &Partition,
        topic: &TopicConfig,
        data: &DataDir,
    ) -> Result<Self, CliError> {
        let exemption = exemption(partition, topic, data);
        let is_stated = |key: &&str| source_of(topic, key) != ConfigSource::Default;
        let has_limit = LIMITS.iter().any(is_stated);
        let path = partition.path.clone();
        let deletes = LIMITS
            .iter()
            .filter(|key| is_stated(key))
            .any(|key| topic.config().value(key).is_some_and(|it| it != "-1"));
        // Without a limit, a doubt matters only if the missing source could state one.
        let doubt = unstated_policy(topic).filter(|_| deletes || topic.unknown().is_some());
        let refusal = match doubt {
            _ if exemption.is_some() || !topic.config().cleanup_policy().deletes() => None,
            Some(reason) => {
                let mut overrides = format!("--set {}", remedy(topic, "delete"));
                if topic.unknown().is_some_and(|it| !LIMITS.contains(&it.key_to_set()))
                    && !LIMITS.iter().any(|it| source_of(topic, it) == ConfigSource::Override)
                {
                    overrides.push_str(" and --set retention.ms=MS or retention.bytes=BYTES");
                }
                Some(CliError::UnknownConfig { path, reason, overrides })
            }
            None => (!has_limit).then_some(CliError::NoRetention { path }),
        };
        let base = if refusal.is_some() { topic.config().clone() } else { topic.deletion_config() };
        let mut builder = base.to_builder();
        if exemption.is_some() {
            builder = builder.cleanup_policy(CleanupPolicy::NONE);
        }
        // Stating one limit must not bring in Kafka's default for the other.
        let unstated = LIMITS.into_iter().filter(|key| has_limit && !is_stated(key));
        let builder = builder.properties(unstated.map(|key| (key, "-1")));
        let config = builder?.build()?;
        let unapplied_retention_ms =
            topic.config().retention_ms().filter(|_| config.retention_ms().is_none());
        Ok(Self { exemption, config, unapplied_retention_ms, refusal })
    }
}

/// Raises `retention.bytes` by the size of a torn tail, which holds no records.
pub(super) fn discount_tail(config: &LogConfig, tail_bytes: u64) -> Result<LogConfig, CliError> {
    let Some(limit) = config.retention_bytes() else { return Ok(config.clone()) };
    let limit = limit.saturating_add(tail_bytes).min(i64::MAX.unsigned_abs()).to_string();
    let builder = config.to_builder().properties([("retention.bytes", limit.as_str())]);
    Ok(builder?.build()?)
}

fn exemption(partition: &Partition, topic: &TopicConfig, data: &DataDir) -> Option<Exemption> {
    use ConfigSource::{Override, Stored, Topic};
    if topic.is_tiered() {
        return Some(Exemption::Tiered);
    }
    if matches!(source_of(topic, "cleanup.policy"), Override | Stored | Topic) {
        return None;
    }
    let cleaned = partition.key().and_then(|key| data.offset(CheckpointKind::Cleaner, &key));
    if cleaned.is_some() || topic.looks_compacted() {
        return Some(Exemption::InCheckpoint);
    }
    partition.topic().starts_with("__").then_some(Exemption::Internal)
}
