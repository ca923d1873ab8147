//! Resolves the references to files that Kafka's config providers define.

use std::path::{Component, Path};

use alluvium_auth::{ConfigError, text};
use alluvium_log_manager::node::ServerProperties;
use alluvium_recovery::{DamageKind, Properties};

use super::security::{is_security_key, unusable};
use super::{SettingsError, list};
use crate::error::chain;

/// Resolves every config except the TLS and SASL ones, which each reload resolves again.
///
/// An unresolved value stays as written, because the broker may not use its key.
pub(super) fn resolve_static(config: &ServerProperties) -> ServerProperties {
    let resolved = |key, text: &str| {
        if is_security_key(key) {
            return text.to_owned();
        }
        resolve(config, key, text).unwrap_or_else(|error| {
            tracing::warn!("keeping a config value as written: {error}");
            text.to_owned()
        })
    };
    config.iter().map(|(key, text)| (key, resolved(key, text))).collect()
}

/// Replaces each `${PROVIDER:PATH:NAME}` in the value of `key`.
///
/// An unresolved reference is an error, because it would become a guessable password.
pub(super) fn resolve(
    config: &ServerProperties,
    key: &str,
    text: &str,
) -> Result<String, SettingsError> {
    let mut errors = Vec::new();
    let resolved = ServerProperties::substitute(text, |provider, rest| {
        read(config, &provider.to_ascii_lowercase(), key, rest).map_err(|it| errors.push(it)).ok()
    });
    errors.into_iter().next().map_or(Ok(resolved), |error| Err(unusable(None, error)))
}

fn read(
    config: &ServerProperties,
    provider: &str,
    key: &str,
    reference: &str,
) -> Result<String, ConfigError> {
    let error = |reason: String| ConfigError::new(key, reason);
    let class = config.get(&format!("config.providers.{provider}.class")).unwrap_or_default();
    let allowed_key = format!("config.providers.{provider}.param.allowed.paths");
    let check = |path: &str| {
        if is_allowed(config.get(&allowed_key).unwrap_or_default(), Path::new(path)) {
            return Ok(());
        }
        Err(error(format!("{path} is outside `{allowed_key}`, or contains `..`")))
    };
    match (
        class.strip_prefix("org.apache.kafka.common.config.provider."),
        reference.split_once(':'),
    ) {
        (Some("FileConfigProvider"), Some((path, name))) => {
            check(path)?;
            // The error has a line number, but does not quote the file.
            let file = Properties::read(Path::new(path)).map_err(|it| error(chain(&it)))?;
            let value = file.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            value.ok_or_else(|| error(format!("{path} has no key `{name}`")))
        }
        (Some("DirectoryConfigProvider"), Some((dir, name))) => {
            let path = format!("{dir}/{name}");
            check(&path)?;
            let secret = text::read(key, &path)?;
            if secret.contains(char::REPLACEMENT_CHARACTER) {
                return Err(error(format!("{path}: {}", DamageKind::Encoding)));
            }
            Ok(secret)
        }
        _ => Err(error(
            "a `${...}` reference names an unset variable, or a provider other than Kafka's file, \
             directory and environment providers; check `config.providers`"
                .to_owned(),
        )),
    }
}

/// Returns whether a provider may read `path`. An empty list allows every path.
fn is_allowed(allowed: &str, path: &Path) -> bool {
    let has_parent_step = path.components().any(|it| it == Component::ParentDir);
    allowed.is_empty() || (!has_parent_step && list(allowed).any(|it| path.starts_with(it)))
}
