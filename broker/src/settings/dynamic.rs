//! Decides which broker configs can be dynamic, and validates them.
//!
//! Of the security configs, only a listener's stores can. Kafka accepts other keys for an existing
//! listener, such as `ssl.client.auth`, but does not apply them even after a restart.

use std::collections::BTreeSet;

use alluvium_auth::tls::STORE_KEYS;
use alluvium_log_manager::BrokerConfig;
use alluvium_log_manager::config::CleanupPolicy;
use alluvium_log_manager::config::config_def::{Support, split_listener};

use super::connections::{self, MAX, PER_IP, RATE};
use super::listeners::PROTOCOL_MAP;
use super::{Key, Layers, Resource, Update, is_security_key, with_broker_defaults};

const PER_BROKER: &str = "cannot be a cluster-wide default; specify a broker ID";

/// Returns the reason why this broker rejects a key in a request, and ignores it in the metadata.
pub(crate) fn refusal(key: &str, is_cluster_wide: bool) -> Option<&'static str> {
    if !is_security_key(key) && !["listeners", PROTOCOL_MAP].contains(&key) {
        None
    } else if is_cluster_wide {
        Some(PER_BROKER)
    } else if STORE_KEYS.contains(&key) {
        Some("can be updated dynamically only with the prefix `listener.name.NAME.`")
    } else if STORE_KEYS.contains(&split_listener(key).1) {
        None
    } else {
        Some("cannot be updated dynamically; edit the broker's config file and restart it")
    }
}

/// Returns the reason why the table allows no dynamic value for a key.
pub(crate) fn restriction(name: &str, is_cluster_wide: bool) -> Option<&'static str> {
    let key = Key::of_broker(name)?;
    match (key.update, key.support) {
        (Update::ReadOnly, _) => Some("cannot be updated dynamically"),
        (Update::PerBroker, _) if is_cluster_wide => Some(PER_BROKER),
        (_, Support::Refuse) => Some("is not implemented"),
        _ => None,
    }
}

/// Returns whether this broker validates a key, and whether its dynamic value takes effect.
pub(crate) fn is_live(name: &str) -> bool {
    match split_listener(name) {
        (Some(_), short) => [MAX, RATE].contains(&short) || STORE_KEYS.contains(&short),
        (None, _) => Key::of_broker(name).is_some_and(|it| it.support == Support::Live),
    }
}

/// Returns whether a live key's valid values depend on other keys, which differ between brokers.
pub(crate) fn has_relations(name: &str) -> bool {
    let prefixes = ["log.retention.", "log.local.retention.", "log.remote.copy.lag.", PER_IP];
    prefixes.iter().any(|it| name.starts_with(it))
}

/// Checks the rules that the table cannot express, such as those between two keys.
///
/// As in Kafka, a conflict between topic defaults matters only to a change of one of them.
pub(crate) fn check_relations(layers: Layers<'_>, changed: &BTreeSet<&str>) -> Result<(), String> {
    connections::check(layers).map_err(|(key, reason)| format!("`{key}`: {reason}"))?;
    let names = layers.cluster.keys().chain(layers.own.keys()).filter(|it| is_live(it));
    let dynamic = names.filter_map(|it| Some((it.as_str(), layers.dynamic(it)?)));
    let is_limit = |name| [MAX, RATE].contains(&split_listener(name).1);
    if let Some((name, _)) = dynamic.clone().find(|it| is_limit(it.0) && it.1.parse() == Ok(0)) {
        return Err(format!("`{name}` is 0, expected at least 1"));
    }
    if !Resource::Topic.public_keys().filter_map(Key::fallback).any(|it| changed.contains(it.name))
    {
        return Ok(());
    }
    let pairs: Vec<_> = layers.file.iter().chain(dynamic).collect();
    check_log_defaults(&pairs).map_err(|error| error.to_string())
}

/// Applies the rules of a tiered topic, as Kafka's `DynamicLogConfig` does even without one.
fn check_log_defaults(pairs: &[(&str, &str)]) -> anyhow::Result<()> {
    let (config, _) = BrokerConfig::from_properties(pairs.iter().copied())?;
    let log =
        with_broker_defaults(&config.log_defaults().on_kafka_node(true), pairs.iter().copied())?;
    log.to_builder()
        .cleanup_policy(CleanupPolicy::NONE)
        .remote_storage(true)
        .build()?
        .check_tiering()?;
    for (unit, lag, local) in [
        ("ms", log.tiering().copy_lag_ms, log.local_retention_ms()),
        ("bytes", log.tiering().copy_lag_bytes, log.local_retention_bytes()),
    ] {
        anyhow::ensure!(
            u64::try_from(lag).unwrap_or(0) <= local.unwrap_or(u64::MAX),
            "`log.remote.copy.lag.{unit}` must not exceed `log.local.retention.{unit}`"
        );
    }
    Ok(())
}
