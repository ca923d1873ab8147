//! Kafka's security and safety settings that this broker does not implement.
//!
//! Ignoring one would provide less protection than the operator asked for, so each stops startup
//! unless its value is empty or has no effect. Errors omit the value, which can be a password.

use alluvium_log_manager::ServerProperties;

use self::Rule::{Inert, Needs, Only};
use super::listeners::is_controller;
use super::{Protocol, SettingsError, list};

#[derive(Clone, Copy, Debug)]
enum Rule {
    /// Only tunes a feature that another key has to enable.
    Inert,
    /// Is implemented, but accepts only this value (a sorted list) unless the feature is in use.
    Needs(&'static str, Feature),
    /// Accepts only this value. Any other needs the named feature.
    Only(&'static str, &'static str),
}

/// A feature that other settings enable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feature {
    Tls,
    Sasl,
    Authorizer,
    Cluster,
}

const PLUGINS: &str = "loading Java plugins";
const QUOTAS: &str = "connection throttling";
const UNKNOWN: &str = "this security setting";
const UNLIMITED: &str = "2147483647";
const DEFAULT_PRINCIPAL_BUILDER: &str =
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";

/// Keys or prefixes, and their rules. The first match applies, and each security namespace ends
/// with a catch-all, so that a misspelled or newer key in it is rejected too.
///
/// Source: `KafkaConfig.configDef` in Kafka 4.4.0.
const RULES: &[(&str, Rule)] = &[
    ("authorizer.class.name", Needs("", Feature::Cluster)),
    ("authorizer.", Only("", PLUGINS)),
    ("super.users", Needs("", Feature::Authorizer)),
    ("allow.everyone.if.no.acl.found", Needs("true", Feature::Authorizer)),
    ("principal.builder.", Only(DEFAULT_PRINCIPAL_BUILDER, PLUGINS)),
    ("alter.config.policy.", Only("", PLUGINS)),
    ("create.topic.policy.", Only("", PLUGINS)),
    ("client.quota.callback.", Only("", PLUGINS)),
    ("security.providers", Only("", PLUGINS)),
    ("connections.max.reauth.ms", Needs("0", Feature::Sasl)),
    ("delegation.token.expiry.", Inert),
    ("delegation.token.max.", Inert),
    ("delegation.token.", Only("", "authentication with delegation tokens")),
    ("sasl.client.callback.handler.class", Only("", PLUGINS)),
    ("sasl.enabled.mechanisms", Needs("GSSAPI", Feature::Sasl)),
    ("sasl.jaas.config", Needs("", Feature::Sasl)),
    ("sasl.kerberos.service.name", Needs("", Feature::Sasl)),
    ("sasl.kerberos.", Inert),
    ("sasl.login.callback.handler.class", Only("", PLUGINS)),
    ("sasl.login.class", Only("", PLUGINS)),
    ("sasl.login.", Inert),
    ("sasl.mechanism.controller.protocol", Inert),
    ("sasl.mechanism.inter.broker.protocol", Needs("GSSAPI", Feature::Sasl)),
    // A client's key, which broker configs often have.
    ("sasl.mechanism", Needs("", Feature::Sasl)),
    ("sasl.oauthbearer.jwks.endpoint.url", Needs("", Feature::Sasl)),
    ("sasl.oauthbearer.", Inert),
    ("sasl.server.callback.handler.class", Only("", PLUGINS)),
    ("sasl.server.max.receive.size", Inert),
    ("sasl.", Only("", UNKNOWN)),
    ("ssl.allow.", Inert),
    ("ssl.cipher.suites", Needs("", Feature::Tls)),
    ("ssl.client.auth", Needs("none", Feature::Tls)),
    ("ssl.enabled.protocols", Needs("TLSv1.2,TLSv1.3", Feature::Tls)),
    ("ssl.endpoint.identification.algorithm", Inert),
    ("ssl.engine.factory.class", Only("", PLUGINS)),
    // Container images write the `credentials` and `filename` keys, which Kafka ignores.
    ("ssl.key.credentials", Needs("", Feature::Tls)),
    ("ssl.key.password", Needs("", Feature::Tls)),
    ("ssl.keymanager.algorithm", Inert),
    ("ssl.keystore.certificate.chain", Needs("", Feature::Tls)),
    ("ssl.keystore.credentials", Needs("", Feature::Tls)),
    ("ssl.keystore.filename", Needs("", Feature::Tls)),
    ("ssl.keystore.key", Needs("", Feature::Tls)),
    ("ssl.keystore.location", Needs("", Feature::Tls)),
    ("ssl.keystore.password", Needs("", Feature::Tls)),
    ("ssl.keystore.type", Inert),
    ("ssl.principal.mapping.rules", Inert),
    ("ssl.protocol", Inert),
    ("ssl.provider", Only("", PLUGINS)),
    ("ssl.secure.random.implementation", Inert),
    ("ssl.trustmanager.algorithm", Inert),
    ("ssl.truststore.certificates", Needs("", Feature::Tls)),
    ("ssl.truststore.credentials", Needs("", Feature::Tls)),
    ("ssl.truststore.filename", Needs("", Feature::Tls)),
    ("ssl.truststore.location", Needs("", Feature::Tls)),
    ("ssl.truststore.password", Needs("", Feature::Tls)),
    ("ssl.truststore.type", Inert),
    ("ssl.", Only("", UNKNOWN)),
    ("max.connection.creation.rate", Only(UNLIMITED, QUOTAS)),
    ("max.connections.per.ip", Only(UNLIMITED, QUOTAS)),
    ("default.replication.factor", Needs("1", Feature::Cluster)),
    ("cordoned.log.dirs", Only("", "cordoning")),
];

/// Fails on the first setting that asks for protection that the broker does not provide. `names`
/// are the client listeners.
pub(super) fn check(
    config: &ServerProperties,
    used: &[Feature],
    names: &[&str],
) -> Result<(), SettingsError> {
    for (key, value) in config.iter() {
        let short = match key.strip_prefix("listener.name.").and_then(|it| it.split_once('.')) {
            Some((name, _)) if is_controller(config, name) => continue,
            // Another broker's listener, in a config that they share.
            Some((name, _))
                if used.contains(&Feature::Cluster)
                    && !names.iter().any(|it| it.eq_ignore_ascii_case(name)) =>
            {
                continue;
            }
            Some((_, short)) => short,
            None => key,
        };
        // A login class runs only on a SASL listener.
        if used.contains(&Feature::Sasl) || !short.contains("sasl.login.") {
            check_value(key, short, value, used)?;
        }
    }
    match config.get("process.roles") {
        Some(roles) if is_same_list(roles, "controller") => {
            Err(SettingsError::value("process.roles", roles, "a list that includes `broker`"))
        }
        Some(roles) if !used.contains(&Feature::Cluster) && is_same_list(roles, "broker") => {
            tracing::warn!(
                "running standalone despite `process.roles=broker`; use --cluster to join"
            );
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks a key that applies to a channel, which may be a controller's or have dynamic configs.
pub(super) fn check_scoped(
    key: &str,
    short: &str,
    value: &str,
    protocol: Protocol,
) -> Result<(), SettingsError> {
    match protocol {
        Protocol::Plaintext => Ok(()),
        _ => check_value(key, short, value, &[Feature::Tls, Feature::Sasl]),
    }
}

/// Checks the value of `key`, which is `short` without a `listener.name.NAME.` prefix.
fn check_value(key: &str, short: &str, value: &str, used: &[Feature]) -> Result<(), SettingsError> {
    let find = |key: &str| {
        let is_prefix =
            |(name, rule): &(&str, Rule)| name.ends_with('.') || matches!(rule, Only(..));
        RULES
            .iter()
            .find(|it| key == it.0 || (is_prefix(it) && key.starts_with(it.0)))
            .map(|it| it.1)
    };
    let without_mechanism = || find(short.split_once('.').filter(|_| short != key)?.1);
    let reason = match find(short).or_else(without_mechanism).filter(|_| !value.is_empty()) {
        Some(Needs(accepted, _) | Only(accepted, _)) if is_same_list(value, accepted) => {
            return Ok(());
        }
        Some(Needs(_, feature)) if !used.contains(&feature) => match feature {
            Feature::Tls => "no listener uses TLS; check `listeners`, or remove the setting",
            Feature::Sasl => "no listener uses SASL; check `listeners`, or remove the setting",
            Feature::Authorizer => "it has no effect without `authorizer.class.name`",
            Feature::Cluster => "it requires --cluster; remove the setting to run standalone",
        }
        .to_owned(),
        Some(Only(_, UNKNOWN)) => {
            format!("{UNKNOWN} is not implemented; check its spelling, or remove it")
        }
        Some(Only(_, feature)) => {
            format!("{feature} is not implemented; remove the setting to run without it")
        }
        _ => return Ok(()),
    };
    Err(SettingsError::Unsupported { key: key.to_owned(), reason })
}

fn is_same_list(value: &str, sorted: &str) -> bool {
    let mut items: Vec<_> = list(value).map(str::to_ascii_lowercase).collect();
    items.sort_unstable();
    items.join(",").eq_ignore_ascii_case(sorted)
}
