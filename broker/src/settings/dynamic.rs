//! Decides which security configs can be dynamic.
//!
//! Only a listener's stores can. Kafka accepts other keys for an existing listener, such as
//! `ssl.client.auth`, but does not apply them even after a restart.

use alluvium_auth::tls::STORE_KEYS;

use super::is_security_key;
use super::listeners::PROTOCOL_MAP;

/// Returns the reason why this broker rejects a key in a request, and ignores it in the metadata.
pub(crate) fn refusal(key: &str, is_cluster_wide: bool) -> Option<&'static str> {
    let scoped = key.strip_prefix("listener.name.").and_then(|it| it.split_once('.'));
    if !is_security_key(key) && !["listeners", PROTOCOL_MAP].contains(&key) {
        None
    } else if is_cluster_wide {
        Some("cannot be a cluster-wide default; specify a broker ID")
    } else if STORE_KEYS.contains(&key) {
        Some("can be updated dynamically only with the prefix `listener.name.NAME.`")
    } else if scoped.is_some_and(|(_, short)| STORE_KEYS.contains(&short)) {
        None
    } else {
        Some("cannot be updated dynamically; edit the broker's config file and restart it")
    }
}
