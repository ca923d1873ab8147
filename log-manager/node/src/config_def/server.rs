//! Validates a `server.properties`. Source: `KafkaConfig` in Kafka.

use std::collections::{BTreeMap, BTreeSet};

use super::{DYNAMIC_ONLY, Key, Resource, Type, limits, list, topology};

const REQUIRED: [&str; 3] = ["process.roles", "node.id", "controller.listener.names"];
const NON_EMPTY: [&str; 12] = [
    "advertised.listeners",
    "controller.listener.names",
    "group.coordinator.rebalance.protocols",
    "listeners",
    "log.dir",
    "log.dirs",
    "process.roles",
    "remote.log.metadata.manager.class.name",
    "remote.log.metadata.manager.impl.prefix",
    "remote.log.metadata.manager.listener.name",
    "remote.log.storage.manager.class.name",
    "remote.log.storage.manager.impl.prefix",
];

/// Finds the reasons for which Kafka 4.4 refuses a `server.properties`.
///
/// Like Kafka, the validator ignores unknown keys. It loads no class, and accepts any value that
/// refers to a config provider.
///
/// # Examples
///
/// ```
/// use alluvium_node::config_def::Validator;
///
/// let errors = Validator::new([("delete.topic.enable", "no")]).check_values();
/// assert_eq!(errors, ["`delete.topic.enable` is no, expected true or false"]);
/// ```
pub struct Validator<'a>(BTreeMap<&'a str, &'a str>);

/// The reason that a rule has not passed.
pub(super) enum Failure {
    Violated(String),
    /// An input is unresolved, or has an error of its own.
    Undecided,
}

pub(super) type Checked<T = ()> = Result<T, Failure>;

pub(super) fn require(holds: bool, error: impl Into<String>) -> Checked {
    holds.then_some(()).ok_or_else(|| Failure::Violated(error.into()))
}

impl<'a> Validator<'a> {
    /// Creates a validator. The last value of a repeated key takes precedence.
    pub fn new(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let trimmed = pairs.into_iter().map(|it| (it.0, it.1.trim_matches(|it| it <= ' ')));
        let mut values: BTreeMap<_, _> = trimmed.collect();
        if let Some(&id) = values.get("broker.id") {
            values.entry("node.id").or_insert(id);
        }
        Self(values)
    }

    /// Returns the errors in types, bounds and related limits. Accepts an excerpt of a config.
    #[must_use]
    pub fn check_values(&self) -> Vec<String> {
        messages(self.0.keys().map(|name| self.check_value(name)).chain(limits::check(self)))
    }

    /// Returns the errors in required keys, roles, listeners and voters. Requires the whole config.
    #[must_use]
    pub fn check_topology(&self) -> Vec<String> {
        let required = REQUIRED.map(|it| require(self.has(it), format!("`{it}` is required")));
        messages(required.into_iter().chain(topology::check(self)))
    }

    /// Returns whether the value of `name` refers to a provider in `config.providers`.
    #[must_use]
    pub fn is_provided(&self, name: &str) -> bool {
        let text = |name| self.0.get(name).copied().unwrap_or_default();
        list(text("config.providers")).any(|it| text(name).contains(&format!("${{{it}:")))
    }

    fn check_value(&self, name: &str) -> Checked {
        let Some(text) = self.0.get(name) else { return Ok(()) };
        let key = Resource::Broker.key(name).filter(|_| !DYNAMIC_ONLY.contains(&name));
        let Some(key) = key else { return Ok(()) };
        if self.is_provided(name) {
            return Err(Failure::Undecided);
        }
        if text.is_empty() && (key.kind == Type::Class || NON_EMPTY.contains(&name)) {
            return Err(Failure::Violated(format!("`{name}` is empty, expected a value")));
        }
        check_static(key, text).map_err(Failure::Violated)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn has_prefix(&self, prefix: &str) -> bool {
        self.0.keys().any(|it| it.starts_with(prefix))
    }

    pub(super) fn has_role(&self, role: &str) -> Checked<bool> {
        Ok(self.items("process.roles")?.contains(role))
    }

    /// Returns the valid value of `name`, or its default.
    pub(super) fn text(&self, name: &str) -> Checked<&'a str> {
        let text = self.0.get(name).copied().or_else(|| Resource::Broker.key(name)?.default);
        text.filter(|_| self.check_value(name).is_ok()).ok_or(Failure::Undecided)
    }

    pub(super) fn number(&self, name: &str) -> Checked<i64> {
        self.text(name)?.parse().ok().ok_or(Failure::Undecided)
    }

    pub(super) fn items(&self, name: &str) -> Checked<BTreeSet<&'a str>> {
        Ok(list(self.text(name)?).collect())
    }

    /// Requires the value of `name` to be valid. The error says what is `expected`.
    pub(super) fn ensure(&self, name: &str, is_valid: bool, expected: &str) -> Checked {
        if is_valid {
            return Ok(());
        }
        let text = Some(self.text(name)?).filter(|it| !it.is_empty()).unwrap_or("empty");
        Err(Failure::Violated(format!("`{name}` is {text:.255}, expected {expected}")))
    }
}

/// Omits the values, which can include passwords.
impl std::fmt::Debug for Validator<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Validator").finish_non_exhaustive()
    }
}

/// Checks a value in a file, where Kafka also accepts repeated items and Java's number syntax.
fn check_static(key: &Key, text: &str) -> Result<(), String> {
    match (key.kind, text) {
        (Type::List, _) if text.split(',').all(|it| !it.trim().is_empty()) => {
            text.split(',').try_for_each(|it| key.check(it))
        }
        (Type::Double, "NaN") => Ok(()),
        (Type::Double, "Infinity") if key.bounds.is_empty() => Ok(()),
        (Type::Double, _) => {
            let number = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
            key.check(number).or_else(|_| key.check(text))
        }
        _ => key.check(text),
    }
}

/// Returns each error once: rules that parse the same value fail with the same error.
fn messages(results: impl Iterator<Item = Checked>) -> Vec<String> {
    let mut all = Vec::new();
    for result in results {
        if let Err(Failure::Violated(text)) = result
            && !all.contains(&text)
        {
            all.push(text);
        }
    }
    all
}
