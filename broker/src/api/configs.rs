//! Topic and broker configs in protocol form: key, value, type and source.

use std::borrow::Cow;
use std::collections::BTreeMap;

use alluvium_log_manager::{BrokerConfig, LogConfig};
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
        let is_setting = [
            ".location",
            "store.type",
            ".client.auth",
            ".cipher.suites",
            ".enabled.protocols",
            ".enabled.mechanisms",
        ];
        let is_setting = is_secret && is_setting.iter().any(|it| key.ends_with(it));
        !is_setting
            && matches!(self.source, Source::DynamicBroker | Source::DynamicCluster)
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
    let of = |(key, value): (&'static str, String)| {
        let source = if overrides.contains_key(key) { Source::Topic } else { Source::Default };
        ConfigEntry { key: key.into(), value, source, kind: kind(key) }
    };
    let (mut all, key) = (values(config), "min.insync.replicas");
    all.insert(key, overrides.get(key).cloned().unwrap_or_else(|| default_min_in_sync.to_string()));
    all.into_iter().map(of).collect()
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

/// Checks the keys that a request changes in one resource, each with whether it lacks a needed
/// value. The controller would take a null value for a deletion.
///
/// Source: `ConfigAdminManager.preprocess` in Kafka.
pub(super) fn check_changes<'a>(
    changes: impl Iterator<Item = (&'a str, bool)>,
) -> Result<(), ApiError> {
    let mut keys = std::collections::HashSet::new();
    for (key, lacks_value) in changes {
        let problem = if lacks_value { "has no value" } else { "is listed twice" };
        if lacks_value || !keys.insert(key) {
            return Err(ApiError::new(
                ResponseError::InvalidRequest,
                format!("`{key:.255}` {problem}"),
            ));
        }
    }
    Ok(())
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

/// Returns the key and value of each log config.
fn values(config: &LogConfig) -> BTreeMap<&'static str, String> {
    let (mut values, tiering) = (config.to_properties(), config.tiering());
    values.retain(|key, _| !UNDESCRIBED.contains(key));
    // `to_properties` omits these at their defaults.
    values.extend([
        ("local.retention.bytes", tiering.local_retention_bytes.to_string()),
        ("local.retention.ms", tiering.local_retention_ms.to_string()),
        ("remote.copy.lag.bytes", tiering.copy_lag_bytes.to_string()),
        ("remote.copy.lag.ms", tiering.copy_lag_ms.to_string()),
        ("remote.log.copy.disable", tiering.copy_disable.to_string()),
        ("remote.log.delete.on.disable", tiering.delete_on_disable.to_string()),
    ]);
    values
}

/// Returns the type of a topic key.
fn kind(key: &str) -> i8 {
    match key.rsplit('.').next().unwrap_or(key) {
        "policy" => LIST,
        "type" => STRING,
        "ratio" => DOUBLE,
        "enable" | "disable" | "preallocate" => BOOLEAN,
        "ms" | "messages" => LONG,
        "bytes" if key.contains("retention") || key.contains("lag") => LONG,
        _ => INT,
    }
}

const UNDESCRIBED: [&str; 2] = ["internal.segment.bytes", "max.decompressed.message.bytes"];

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
        let count = |kind| all.iter().filter(|described| described.kind == kind).count();
        assert_eq!([BOOLEAN, STRING, INT, LONG, DOUBLE, LIST].map(count), [4, 2, 8, 16, 1, 1]);
    }
}
