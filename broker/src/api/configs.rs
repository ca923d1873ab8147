//! Topic and broker configs in protocol form: key, value, type and source.

use std::borrow::Cow;

use alluvium_log_manager::{BrokerConfig, CleanupPolicy, CompressionType, LogConfig};
use alluvium_record_format::{Codec, TimestampType};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_response::CreatableTopicConfigs;
use kafka_protocol::protocol::StrBytes;

use crate::error::ApiError;
use crate::state::BrokerState;
use crate::store::Topics;
use crate::topic::Overrides;

/// The source of a config value. Discriminants are Kafka's `ConfigSource` IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Topic = 1,
    DynamicBroker = 2,
    DynamicCluster = 3,
    /// The static broker config.
    Broker = 4,
    Default = 5,
}

/// A config resource type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Topic,
    Broker,
}

impl Resource {
    pub(super) const fn from_kafka(number: i8) -> Option<Self> {
        match number {
            2 => Some(Self::Topic),
            4 => Some(Self::Broker),
            _ => None,
        }
    }
}

/// A config entry.
#[derive(Clone, Debug)]
pub(super) struct ConfigEntry {
    pub(super) key: Cow<'static, str>,
    pub(super) value: String,
    pub(super) source: Source,
    /// Kafka's `ConfigType` ID.
    pub(super) kind: i8,
}

impl ConfigEntry {
    /// Returns whether the value may be a secret. As in Kafka, an unknown broker key may be one.
    pub(super) fn is_sensitive(&self) -> bool {
        let key = &*self.key;
        let is_known = BrokerConfig::OTHER_KEYS.contains(&key)
            || BrokerConfig::KEYS.contains(&key)
            || ["log.", "compression.", "message.max."].iter().any(|it| key.starts_with(it))
            || key.ends_with(".replication.throttled.rate");
        let is_secret = ["ssl.", "sasl.", "password", "secret"].iter().any(|it| key.contains(it));
        matches!(self.source, Source::DynamicBroker | Source::DynamicCluster)
            && (is_secret || !is_known)
    }
}

/// Returns a topic's effective config, sorted by key.
pub(super) fn of_topic(
    state: &BrokerState,
    topics: &Topics,
    overrides: &Overrides,
) -> Vec<ConfigEntry> {
    entries(topics.defaults(), state.settings.min_in_sync_replicas, overrides)
}

pub(super) fn entries(
    defaults: &LogConfig,
    default_min_in_sync: u32,
    overrides: &Overrides,
) -> Vec<ConfigEntry> {
    let own = crate::store::config_with(defaults, overrides);
    let config = own.as_ref().unwrap_or(defaults);
    let of = |(key, kind, value): (&'static str, i8, String)| {
        let source = if overrides.contains_key(key) { Source::Topic } else { Source::Default };
        ConfigEntry { key: key.into(), value, source, kind }
    };
    let min_in_sync = overrides.get("min.insync.replicas").cloned();
    let min_in_sync = (
        "min.insync.replicas",
        INT,
        min_in_sync.unwrap_or_else(|| default_min_in_sync.to_string()),
    );
    let mut all: Vec<_> = values(config).into_iter().chain([min_in_sync]).map(of).collect();
    all.sort_by(|one, other| one.key.cmp(&other.key));
    all
}

/// Returns the config entries for a `CreateTopics` response.
pub(super) fn created(
    state: &BrokerState,
    topics: &Topics,
    overrides: &Overrides,
) -> Vec<CreatableTopicConfigs> {
    let of = |described: ConfigEntry| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_string(described.key.into()))
            .with_value(Some(StrBytes::from_string(described.value)))
            .with_config_source(described.source as i8)
    };
    of_topic(state, topics, overrides).into_iter().map(of).collect()
}

/// Checks that a resource name is this broker's ID, or empty for the cluster default.
pub(super) fn check_broker(state: &BrokerState, name: &str) -> Result<(), ApiError> {
    if name.is_empty() || name == state.identity.node_id.to_string() {
        return Ok(());
    }
    Err(ApiError::new(ResponseError::InvalidRequest, format!("unknown broker ID `{name}`")))
}

/// Returns the broker config, sorted by key.
pub(super) fn of_broker(state: &BrokerState) -> Vec<ConfigEntry> {
    let settings = &state.settings;
    let dirs: Vec<_> =
        settings.logs.log_dirs().iter().map(|dir| dir.to_string_lossy().into_owned()).collect();
    let described = |key: &'static str, kind, value| ConfigEntry {
        key: key.into(),
        value,
        source: Source::Broker,
        kind,
    };
    vec![
        described("auto.create.topics.enable", BOOLEAN, settings.auto_create_topics.to_string()),
        described("delete.topic.enable", BOOLEAN, settings.delete_topics.to_string()),
        described("fetch.max.bytes", INT, settings.max_fetch_bytes.to_string()),
        described("log.dirs", STRING, dirs.join(",")),
        described("max.connections", INT, settings.max_connections.to_string()),
        described("min.insync.replicas", INT, settings.min_in_sync_replicas.to_string()),
        described("node.id", INT, state.identity.node_id.to_string()),
        described("num.partitions", INT, settings.partition_count.to_string()),
        described("queued.max.request.bytes", LONG, settings.max_in_flight_bytes.to_string()),
        described("socket.request.max.bytes", INT, settings.max_request_bytes.to_string()),
    ]
}

/// Returns the items of a list config, or `None` if `key` is not a list.
pub(super) fn list(
    state: &BrokerState,
    topics: &Topics,
    overrides: &Overrides,
    key: &str,
) -> Option<Vec<String>> {
    let described = of_topic(state, topics, overrides);
    let found =
        described.iter().find(|described| described.key == key && described.kind == LIST)?;
    let words = found.value.split(',').filter(|word| !word.is_empty());
    Some(words.map(str::to_owned).collect())
}

/// Returns the key, type and value of each log config.
fn values(config: &LogConfig) -> Vec<(&'static str, i8, String)> {
    let or_minus_1 = |value: Option<u64>| value.map_or_else(|| "-1".to_owned(), |v| v.to_string());
    vec![
        ("cleanup.policy", LIST, policy(config.cleanup_policy())),
        ("compression.gzip.level", INT, config.compression_gzip_level().to_string()),
        ("compression.lz4.level", INT, config.compression_lz4_level().to_string()),
        ("compression.type", STRING, compression(config.compression_type()).to_owned()),
        ("compression.zstd.level", INT, config.compression_zstd_level().to_string()),
        ("delete.retention.ms", LONG, config.delete_retention_ms().to_string()),
        ("file.delete.delay.ms", LONG, config.file_delete_delay_ms().to_string()),
        ("flush.messages", LONG, config.flush_messages().to_string()),
        ("flush.ms", LONG, config.flush_ms().to_string()),
        ("index.interval.bytes", INT, config.index_interval_bytes().to_string()),
        ("local.retention.bytes", LONG, config.tiering().local_retention_bytes.to_string()),
        ("local.retention.ms", LONG, config.tiering().local_retention_ms.to_string()),
        ("max.compaction.lag.ms", LONG, config.max_compaction_lag_ms().to_string()),
        ("max.message.bytes", INT, config.max_message_bytes().to_string()),
        (
            "message.timestamp.after.max.ms",
            LONG,
            config.message_timestamp_after_max_ms().to_string(),
        ),
        (
            "message.timestamp.before.max.ms",
            LONG,
            config.message_timestamp_before_max_ms().to_string(),
        ),
        ("message.timestamp.type", STRING, time(config.message_timestamp_type()).to_owned()),
        ("min.cleanable.dirty.ratio", DOUBLE, config.min_cleanable_dirty_ratio().to_string()),
        ("min.compaction.lag.ms", LONG, config.min_compaction_lag_ms().to_string()),
        ("preallocate", BOOLEAN, config.preallocate().to_string()),
        ("remote.copy.lag.bytes", LONG, config.tiering().copy_lag_bytes.to_string()),
        ("remote.copy.lag.ms", LONG, config.tiering().copy_lag_ms.to_string()),
        ("remote.log.copy.disable", BOOLEAN, config.tiering().copy_disable.to_string()),
        ("remote.log.delete.on.disable", BOOLEAN, config.tiering().delete_on_disable.to_string()),
        ("remote.storage.enable", BOOLEAN, config.remote_storage().to_string()),
        ("retention.bytes", LONG, or_minus_1(config.retention_bytes())),
        ("retention.ms", LONG, or_minus_1(config.retention_ms())),
        ("segment.bytes", INT, config.segment_bytes().to_string()),
        ("segment.index.bytes", INT, config.segment_index_bytes().to_string()),
        ("segment.jitter.ms", LONG, config.segment_jitter_ms().to_string()),
        ("segment.ms", LONG, config.segment_ms().to_string()),
    ]
}

fn policy(policy: CleanupPolicy) -> String {
    let words = [(policy.compacts(), "compact"), (policy.deletes(), "delete")];
    let words: Vec<_> = words.iter().filter(|(is_on, _)| *is_on).map(|(_, word)| *word).collect();
    words.join(",")
}

const fn compression(kind: CompressionType) -> &'static str {
    match kind {
        CompressionType::Codec(Codec::None) => "uncompressed",
        CompressionType::Codec(codec) => codec.name(),
        _ => "producer",
    }
}

const fn time(kind: TimestampType) -> &'static str {
    match kind {
        TimestampType::LogAppendTime => "LogAppendTime",
        _ => "CreateTime",
    }
}

const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const INT: i8 = 3;
const LONG: i8 = 5;
const DOUBLE: i8 = 6;
const LIST: i8 = 7;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn described_values_round_trip() {
        let own = Overrides::from([
            ("cleanup.policy".to_owned(), "compact,delete".to_owned()),
            ("compression.type".to_owned(), "lz4".to_owned()),
            ("retention.ms".to_owned(), "-1".to_owned()),
            ("min.insync.replicas".to_owned(), "2".to_owned()),
        ]);
        let all = entries(&LogConfig::default(), 1, &own);
        let pairs = all.iter().map(|described| (&*described.key, described.value.as_str()));
        let config = LogConfig::from_properties(pairs).unwrap();
        let expected = crate::store::config_with(&LogConfig::default(), &own).unwrap();
        assert_eq!(config, expected);
        let from_topic = all.iter().filter(|described| described.source == Source::Topic);
        assert_eq!(from_topic.count(), 4);
    }
}
