//! Kafka's security and safety settings that this broker does not implement.
//!
//! Ignoring one would provide less protection than the operator asked for, so each stops startup
//! unless its value is empty or has no effect. Errors omit the value, which can be a password.

use alluvium_log_manager::ServerProperties;

use self::Rule::{Inert, KeyMaterial, Only};
use super::listeners::is_controller;
use super::{SettingsError, list};

#[derive(Clone, Copy, Debug)]
enum Rule {
    /// Only tunes a feature that another key has to enable.
    Inert,
    /// Superseded by `--tls-cert` and `--tls-key`, and an error without them.
    KeyMaterial,
    /// Accepts only this value (a sorted list). Any other needs the named feature.
    Only(&'static str, &'static str),
}

const SASL: &str = "SASL authentication";
const ACLS: &str = "authorization";
const PLUGINS: &str = "loading Java plugins";
const TLS_TUNING: &str = "changing the TLS defaults";
const QUOTAS: &str = "connection throttling";
const REPLICATION: &str = "replication without --cluster";
const UNLIMITED: &str = "2147483647";
const DEFAULT_PRINCIPAL_BUILDER: &str =
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";

/// Key prefixes and their rules. The first match applies, and each security namespace ends with a
/// catch-all, so that a misspelled or newer key in it is rejected too.
///
/// Source: `KafkaConfig.configDef` in Kafka 4.4.0.
const RULES: &[(&str, Rule)] = &[
    ("authorizer.", Only("", ACLS)),
    ("super.users", Only("", ACLS)),
    ("allow.everyone.if.no.acl.found", Only("true", ACLS)),
    ("principal.builder.", Only(DEFAULT_PRINCIPAL_BUILDER, PLUGINS)),
    ("alter.config.policy.", Only("", PLUGINS)),
    ("create.topic.policy.", Only("", PLUGINS)),
    ("client.quota.callback.", Only("", PLUGINS)),
    ("security.providers", Only("", PLUGINS)),
    ("connections.max.reauth.ms", Only("0", SASL)),
    ("delegation.token.expiry.", Inert),
    ("delegation.token.max.", Inert),
    ("delegation.token.", Only("", SASL)),
    ("sasl.enabled.mechanisms", Only("GSSAPI", SASL)),
    ("sasl.mechanism.controller.protocol", Inert),
    ("sasl.mechanism.inter.broker.protocol", Only("GSSAPI", SASL)),
    ("sasl.kerberos.service.name", Only("", SASL)),
    ("sasl.kerberos.", Inert),
    ("sasl.login.", Inert),
    ("sasl.oauthbearer.jwks.endpoint.url", Only("", SASL)),
    ("sasl.oauthbearer.", Inert),
    ("sasl.server.max.receive.size", Inert),
    ("sasl.", Only("", SASL)),
    ("ssl.client.auth", Only("none", "client certificate authentication")),
    ("ssl.enabled.protocols", Only("TLSv1.2,TLSv1.3", TLS_TUNING)),
    ("ssl.protocol", Only("TLSv1.3", TLS_TUNING)),
    ("ssl.allow.", Inert),
    ("ssl.endpoint.identification.algorithm", Inert),
    ("ssl.keymanager.algorithm", Inert),
    ("ssl.keystore.type", Inert),
    ("ssl.principal.mapping.rules", Inert),
    ("ssl.trustmanager.algorithm", Inert),
    ("ssl.truststore.type", Inert),
    ("ssl.key.password", KeyMaterial),
    ("ssl.keystore.", KeyMaterial),
    ("ssl.truststore.", KeyMaterial),
    ("ssl.", Only("", TLS_TUNING)),
    ("max.connection.creation.rate", Only(UNLIMITED, QUOTAS)),
    ("max.connections.per.ip", Only(UNLIMITED, QUOTAS)),
    ("default.replication.factor", Only("1", REPLICATION)),
    ("cordoned.log.dirs", Only("", "cordoning")),
];

/// Fails on the first setting that asks for protection that the broker does not provide.
pub(super) fn check(
    config: &ServerProperties,
    has_tls: bool,
    is_cluster: bool,
) -> Result<(), SettingsError> {
    for (key, value) in config.iter().filter(|(_, value)| !value.is_empty()) {
        let reason = match rule(config, key) {
            Some(Only(_, REPLICATION)) if is_cluster => continue,
            Some(KeyMaterial) if !has_tls => {
                "Java key stores are not supported; pass PEM files with --tls-cert and --tls-key, \
                 in a build with the `tls` feature"
                    .to_owned()
            }
            Some(Only(accepted, feature)) if !is_same_list(value, accepted) => {
                format!("{feature} is not implemented; remove the setting to run without it")
            }
            _ => continue,
        };
        return Err(SettingsError::Unsupported { key: key.to_owned(), reason });
    }
    match config.get("process.roles") {
        Some(roles) if is_same_list(roles, "controller") => {
            Err(SettingsError::value("process.roles", roles, "a list that includes `broker`"))
        }
        Some(roles) if !is_cluster && is_same_list(roles, "broker") => {
            tracing::warn!(
                "running standalone despite `process.roles=broker`; use --cluster to join"
            );
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Finds the rule for a key, which may have a `listener.name.NAME.[MECHANISM.]` prefix.
fn rule(config: &ServerProperties, key: &str) -> Option<Rule> {
    let find = |key: &str| RULES.iter().find(|(prefix, _)| key.starts_with(prefix)).map(|it| it.1);
    let Some(scoped) = key.strip_prefix("listener.name.") else { return find(key) };
    let (listener, key) = scoped.split_once('.')?;
    if is_controller(config, listener) {
        return None;
    }
    find(key).or_else(|| find(key.split_once('.')?.1))
}

fn is_same_list(value: &str, sorted: &str) -> bool {
    let mut items: Vec<_> = list(value).map(str::to_ascii_lowercase).collect();
    items.sort_unstable();
    items.join(",").eq_ignore_ascii_case(sorted)
}
