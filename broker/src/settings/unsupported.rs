//! Checks the static config against the table of keys.
//!
//! A setting stops startup if ignoring it would provide less protection than Kafka does. Errors
//! omit the value, which can be a password.

use alluvium_log_manager::config::config_def::{
    Support, is_sasl_key, split_listener, split_mechanism,
};
use alluvium_log_manager::node::ServerProperties;

use super::listeners::is_controller;
use super::security::{ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS};
use super::{Channel, Key, Protocol, Resource, SettingsError};

/// An unknown key with one of these prefixes is probably a misspelled protection.
const PROTECTED: [&str; 9] = [
    "alter.config.policy.",
    "authorizer.",
    "client.quota.callback.",
    "create.topic.policy.",
    "delegation.token.",
    "max.connection",
    "principal.builder.",
    "sasl.",
    "ssl.",
];

/// Prefixes of keys that Kafka ignores, although container images and client configs have them.
const FOREIGN: [&str; 9] = [
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.mechanism",
    "sasl.oauthbearer.",
    "ssl.key.credentials",
    "ssl.keystore.credentials",
    "ssl.keystore.filename",
    "ssl.truststore.credentials",
    "ssl.truststore.filename",
];

/// Checks every key except the TLS and SASL ones, which belong to a channel.
pub(super) fn check(
    config: &ServerProperties,
    channels: &[Channel],
    is_cluster: bool,
) -> Result<(), SettingsError> {
    let mut unused = Vec::new();
    for (name, value) in config.iter().filter(|it| !it.1.is_empty()) {
        let ((listener, short), key) = (split_listener(name), Key::of_broker(name));
        let short = if listener.is_some() { split_mechanism(short).1 } else { short };
        if key.is_some_and(|it| it.is_default(value))
            || listener.is_some_and(|it| is_controller(config, it))
        {
            continue;
        }
        let mut users = channels
            .iter()
            .filter(|it| listener.is_none_or(|name| name.eq_ignore_ascii_case(&it.name)));
        let lacks_authorizer = config.get(AUTHORIZER).is_none_or(str::is_empty);
        if !users.any(|it| applies(short, it.protocol))
            || name == "security.protocol"
            || (lacks_authorizer && [SUPER_USERS, ALLOW_EVERYONE].contains(&name))
        {
            unused.push(name);
        } else if !is_cluster && [AUTHORIZER, "default.replication.factor"].contains(&name) {
            return Err(refusal(
                name,
                "it requires --cluster; remove the setting to run standalone",
            ));
        } else if !is_channel_key(short) {
            check_value(name, short, value)?;
            if let Some(Err(reason)) = key.map(|it| it.check(value)) {
                tracing::warn!("Kafka would refuse this config: {reason}");
            }
        }
    }
    if !unused.is_empty() {
        tracing::warn!(keys = ?unused, "ignoring settings that no listener or authorizer uses");
    }
    only_role(config, "controller").map_or(Ok(()), |roles| {
        Err(SettingsError::value("process.roles", roles, "a list that includes `broker`"))
    })
}

/// Returns the value of `process.roles` if it names only `role`.
pub(super) fn only_role<'a>(config: &'a ServerProperties, role: &str) -> Option<&'a str> {
    let roles = config.get("process.roles")?.trim_matches([',', ' ']);
    roles.eq_ignore_ascii_case(role).then_some(roles)
}

/// Returns whether a key without prefixes configures TLS or SASL.
pub(super) fn is_channel_key(short: &str) -> bool {
    short.starts_with("ssl.") || is_sasl_key(short)
}

/// Returns whether a key without prefixes has any effect on a listener with this protocol.
pub(super) fn applies(short: &str, protocol: Protocol) -> bool {
    let needs_sasl = is_sasl_key(short) || short.starts_with("delegation.token.");
    (protocol.has_tls() || !short.starts_with("ssl.")) && (protocol.has_sasl() || !needs_sasl)
}

/// Checks the value of `name`, which is `short` without prefixes. Returns whether it is applied.
pub(super) fn check_value(name: &str, short: &str, value: &str) -> Result<bool, SettingsError> {
    let is_in = |prefixes: &[&str]| prefixes.iter().any(|it| short.starts_with(it));
    let reason = match Resource::Broker.key(short) {
        Some(key) if key.support == Support::Refuse && !key.is_default(value) => {
            let feature = match key.name {
                "cordoned.log.dirs" => "cordoning",
                "delegation.token.secret.key" => "authentication with delegation tokens",
                _ => "loading Java plugins",
            };
            &format!("{feature} is not implemented; remove the setting to run without it")
        }
        None if !value.is_empty() && is_in(&PROTECTED) && !is_in(&FOREIGN) => {
            "this security setting is not implemented; check its spelling, or remove it"
        }
        key => {
            return Ok(key.is_some_and(|it| matches!(it.support, Support::Apply | Support::Live)));
        }
    };
    Err(refusal(name, reason))
}

pub(super) fn refusal(key: &str, reason: &str) -> SettingsError {
    SettingsError::Unsupported { key: key.to_owned(), reason: reason.to_owned() }
}
