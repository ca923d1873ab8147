//! Decides which security configs can be dynamic, and when they take effect.
//!
//! Source: `DynamicBrokerConfig` in Kafka.

use alluvium_auth::principal::Mapper;
use alluvium_auth::tls::STORE_KEYS;

use super::cluster::CONTROLLER_MECHANISM;
use super::is_security_key;
use super::listeners::PROTOCOL_MAP;
use super::security::REAUTH;

/// The keys that Kafka can change at run time, but that this broker reads only from its file.
pub(crate) const LISTENER_KEYS: [&str; 2] = ["listeners", PROTOCOL_MAP];

/// Returns the reason why Kafka rejects a key in a request, and ignores it in the metadata log.
pub(crate) fn refusal(key: &str, is_cluster_wide: bool) -> Option<&'static str> {
    if is_cluster_wide && is_security_key(key) {
        Some("cannot be a cluster-wide default; specify a broker ID")
    } else if STORE_KEYS.contains(&key) {
        Some("can be updated dynamically only with the prefix `listener.name.NAME.`")
    } else {
        let is_static = [Mapper::KEY, REAUTH, CONTROLLER_MECHANISM].contains(&key);
        is_static.then_some("cannot be updated dynamically")
    }
}

/// Returns whether a security key applies to a running broker. The others apply at startup.
pub(crate) fn is_live(key: &str) -> bool {
    STORE_KEYS.iter().any(|it| key.ends_with(it))
}
