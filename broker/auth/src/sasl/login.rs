//! Selects a mechanism's login modules, and the credentials with which the broker connects.

use std::fmt;

use super::Mechanism;
use crate::jaas::{self, LoginModule, Sections};
use crate::{Config, ConfigError};

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

fn key(mechanism: Mechanism) -> String {
    format!("{}.sasl.jaas.config", mechanism.name().to_ascii_lowercase())
}

/// Returns a listener's login modules for a mechanism, from its config or else from a JAAS file.
///
/// Source: `JaasContext.loadServerContext` in Kafka.
///
/// # Errors
///
/// Fails on invalid syntax, if there is no module or one of an unknown class, and if a value in the
/// file refers to a Java system property or is not UTF-8.
pub fn login_modules(
    (listener, config): (&str, &Config),
    mechanism: Mechanism,
    file: &Sections,
) -> Result<Vec<LoginModule>, ConfigError> {
    let error = |reason: &dyn fmt::Display| ConfigError::new(key(mechanism), reason);
    let mut modules = if let Some(text) = config.get(&key(mechanism)) {
        vec![jaas::parse_module(text).map_err(|it| error(&it))?]
    } else {
        let section = |name: &str| file.get(name).filter(|it| !it.is_empty());
        let own = section(&format!("{}.KafkaServer", listener.to_ascii_lowercase()));
        let modules = own.or_else(|| section("KafkaServer")).cloned().unwrap_or_default();
        modules.iter().try_for_each(check_file_values)?;
        modules
    };
    let is_known = |it: &LoginModule| [PLAIN_MODULE, SCRAM_MODULE].contains(&it.class.as_str());
    if !modules.iter().all(is_known) {
        return Err(error(&format!("only {PLAIN_MODULE} and {SCRAM_MODULE} are implemented")));
    }
    if modules.iter().any(|it| it.options.get("tokenauth").is_some_and(|it| it == "true")) {
        return Err(error(&"delegation tokens are not implemented"));
    }
    let class = if mechanism == Mechanism::Plain { PLAIN_MODULE } else { SCRAM_MODULE };
    modules.retain(|it| it.class == class);
    if modules.is_empty() {
        return Err(error(&format!(
            "SASL requires a {class}, here or in the file of --jaas-config"
        )));
    }
    Ok(modules)
}

/// Rejects the values that are not the intended password, and would be easier to guess.
///
/// Source: `PropertyExpander` in the JDK.
fn check_file_values(module: &LoginModule) -> Result<(), ConfigError> {
    for (option, value) in &module.options {
        let reason = if value.split_once("${").is_some_and(|(_, rest)| rest.contains('}')) {
            "refers to a Java system property with `${...}`; write the value itself, or use \
             `sasl.jaas.config` with a config provider"
        } else if [option, value].iter().any(|it| it.contains(char::REPLACEMENT_CHARACTER)) {
            "is not UTF-8; save the file as UTF-8"
        } else {
            continue;
        };
        return Err(ConfigError::new("--jaas-config", format!("option {option:?} {reason}")));
    }
    Ok(())
}

/// The credentials with which the broker authenticates to another node.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub(super) mechanism: Mechanism,
    pub(super) user: String,
    pub(super) password: String,
}

impl Login {
    /// Reads the options `username` and `password` of the first module that has both.
    ///
    /// # Errors
    ///
    /// Fails if no module has both.
    pub fn new(mechanism: Mechanism, modules: &[LoginModule]) -> Result<Self, ConfigError> {
        let found = modules.iter().find_map(|module| {
            let option = |name| module.options.get(name).filter(|it| !it.is_empty()).cloned();
            Some(Self { mechanism, user: option("username")?, password: option("password")? })
        });
        let reason = "connecting to other nodes requires the options `username` and `password`";
        found.ok_or_else(|| ConfigError::new(key(mechanism), reason))
    }

    /// Returns the user's name.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Returns the mechanism.
    #[must_use]
    pub const fn mechanism(&self) -> Mechanism {
        self.mechanism
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}
