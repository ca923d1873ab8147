//! Keys that the log does not read, and reports of unknown keys.

use std::fmt;

use super::ConfigError;
use crate::config_def::Key;

/// Kafka's topic keys for groups, replication and tiered storage.
pub(super) const OTHER: &[&str] = &[
    "errors.deadletterqueue.group.enable",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "local.retention.bytes",
    "local.retention.ms",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "unclean.leader.election.enable",
];

/// The keys that Kafka's authorizer or Alluvium's broker reads, and that Kafka's key table lacks.
pub(super) const UNLISTED: [&str; 6] = [
    "allow.everyone.if.no.acl.found",
    "alluvium.acks.durability",
    "alluvium.groups.max.bytes",
    "alluvium.groups.max.count",
    "cluster.id",
    "super.users",
];

/// The default prefixes of the keys that Kafka passes to config providers and to tiered storage.
const PLUGIN_PREFIXES: [&str; 3] = ["config.providers.", "rlmm.config.", "rsm.config."];

/// A key that neither Kafka nor Alluvium reads.
///
/// It can be a misspelling, a plugin's key, or the first word of a line in another syntax. As in
/// Kafka, the line `export log.retention.hours=720` has the key `export`.
///
/// `Display` prints a warning, which omits a key that may be part of a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnknownKey {
    /// The key as given.
    pub key: String,
    /// The key that was probably meant, if any is similar.
    pub nearest: Option<&'static str>,
    /// Whether the key may be a password, a token or a line of a PEM file. Such a value becomes a
    /// key if it is on a line of its own, and the line before it lacks its backslash.
    pub may_be_secret: bool,
}

impl UnknownKey {
    pub(super) fn new(key: &str, value: &str, nearest: Option<&'static str>) -> Self {
        // The first `=` of base64 padding ends the key, and the second becomes its value.
        let may_be_secret = nearest.is_none() && value.trim().trim_matches('=').is_empty();
        Self { key: key.to_owned(), nearest, may_be_secret }
    }

    /// Checks that ignoring the key can lose no record.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Misspelled`] if it nearly spells a key about deletion or flushing.
    pub fn check(&self) -> Result<(), ConfigError> {
        let misspelled = |intended| ConfigError::Misspelled { key: self.key.clone(), intended };
        vital_misspelling(&self.key, self.nearest).map(misspelled).map_or(Ok(()), Err)
    }

    /// Returns whether a plugin could read this key: it has a dot, and resembles no known key.
    #[must_use]
    pub fn may_belong_to_plugin(&self) -> bool {
        self.nearest.is_none() && self.key.contains('.')
    }
}

impl fmt::Display for UnknownKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.may_be_secret {
            return f.write_str(
                "ignoring an unknown key without a value; if the line continues a value, end the \
                 line before it with `\\`",
            );
        }
        write!(f, "ignoring unknown key `{:.255}`; ", self.key.escape_default().to_string())?;
        match self.nearest {
            Some(nearest) => write!(f, "did you mean {nearest}?"),
            None if self.may_belong_to_plugin() => {
                f.write_str("only a plugin or an older Kafka could read it")
            }
            None => {
                f.write_str("a line must start with a dotted key, as in log.retention.hours=168")
            }
        }
    }
}

/// Returns whether Kafka or Alluvium's broker reads a key, with or without a listener prefix.
pub(super) fn is_broker_key(key: &str) -> bool {
    Key::of_broker(key).is_some()
        || UNLISTED.contains(&key)
        || PLUGIN_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Returns the known key closest to `key`, if at most a third of its letters differ.
pub(super) fn nearest(key: &str, known: &[&'static str]) -> Option<&'static str> {
    let limit = key.len() / 3;
    // Comparing the lengths first bounds the time that a huge key takes.
    let candidates = known.iter().filter(|other| other.len().abs_diff(key.len()) <= limit);
    let (distance, other) =
        candidates.map(|&other| (strsim::levenshtein(key, other), other)).min()?;
    (distance <= limit).then_some(other)
}

/// Returns whether two keys differ only by a slip, such as two swapped letters.
pub(super) fn is_typo(key: &str, known: &str) -> bool {
    strsim::levenshtein(key, known) <= 2
}

/// The broker keys whose absence can lose records.
const VITAL: [&str; 12] = [
    "log.retention.ms",
    "log.retention.minutes",
    "log.retention.hours",
    "log.retention.bytes",
    "log.local.retention.ms",
    "log.local.retention.bytes",
    "log.cleanup.policy",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    "alluvium.acks.durability",
];

/// Returns the vital key that an unknown `key` nearly spells: with a slip, a prefix, another unit
/// or other separators, or as its topic key. `suggested` is the known key that is most like it.
fn vital_misspelling(key: &str, suggested: Option<&'static str>) -> Option<&'static str> {
    let key = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let stem = |key: &str| key.rsplit_once('.').map_or("", |it| it.0).to_owned();
    let is_topic_key = super::LogConfig::is_topic_key(key.strip_prefix("log.").unwrap_or(&key));
    let is_near = |vital: &&str| {
        let is_measure = !vital.ends_with("policy");
        let is_prefixed = key.strip_suffix(vital).is_some_and(|it| it.ends_with('.'));
        let is_near = key.len() < 64
            && (is_typo(&key, vital) || (is_measure && is_typo(&stem(&key), &stem(vital))));
        is_near || is_prefixed || stem(vital) == key || vital.strip_prefix("log.") == Some(&key)
    };
    let suggested = suggested.filter(|it| VITAL.contains(it) && (is_topic_key || is_near(it)));
    suggested.or_else(|| VITAL.into_iter().filter(is_near).min_by_key(|it| distance(&key, it)))
}

fn distance(key: &str, known: &str) -> usize {
    // A prefixed key can have any length.
    if key.ends_with(known) { 0 } else { strsim::levenshtein(key, known) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerConfig;

    #[test]
    fn a_key_that_nearly_spells_a_deletion_or_flush_key_is_refused() {
        for (given, meant) in [
            ("log.retension.ms", "log.retention.ms"),
            ("log.retention.msec", "log.retention.ms"),
            ("log.retention.hour", "log.retention.hours"),
            ("log.retention.days", "log.retention.ms"),
            ("retention.ms", "log.retention.ms"),
            ("retention.hours", "log.retention.hours"),
            ("kafka.server.log.retention.ms", "log.retention.ms"),
            ("KAFKA_LOG_RETENTION_HOURS", "log.retention.hours"),
            ("log.cleanup.polcy", "log.cleanup.policy"),
            ("log.cleanup", "log.cleanup.policy"),
            ("cleanup.policy", "log.cleanup.policy"),
            ("log.delete.retention.ms", "log.cleaner.delete.retention.ms"),
            ("log.local.retention.byte", "log.local.retention.bytes"),
            ("flush.messages", "log.flush.interval.messages"),
            ("alluvium.ack.durability", "alluvium.acks.durability"),
        ] {
            let refused = BrokerConfig::from_properties([(given, "1")]).map(drop);
            assert_eq!(
                refused,
                Err(ConfigError::Misspelled { key: given.into(), intended: meant })
            );
        }
        for other in ["confluent.metrics.reporter.topic.retention.ms", "log.cleanup.interval.mins"]
        {
            assert_eq!(BrokerConfig::from_properties([(other, "1")]).unwrap().1.len(), 1);
        }
    }

    #[test]
    fn a_misspelled_key_finds_its_neighbour() {
        let known = ["segment.bytes", "segment.index.bytes", "retention.ms"];
        assert_eq!(nearest("segmentbytes", &known), Some("segment.bytes"));
        assert_eq!(nearest("retention.minutes", &known), Some("retention.ms"));
        assert_eq!(nearest("retentoin.ms", &known), Some("retention.ms"));
        assert_eq!(nearest("", &known), None);
        assert_eq!(nearest("colour", &known), None);
    }

    #[test]
    fn a_warning_shows_invisible_characters_and_hides_a_possible_secret() {
        let warning = |key, value| UnknownKey::new(key, value, None).to_string();
        assert!(warning("node.id\u{200b}", "1").contains(r"`node.id\u{200b}`"));
        assert!(warning("kafka_cfg_log_roll_ms", "1").contains("`kafka_cfg_log_roll_ms`"));
        for (secret, rest) in
            [("secret8pw", ""), ("header.claims.signature", ""), ("c2VjcmV0cw", "=")]
        {
            assert!(!warning(secret, rest).contains(secret), "{secret}");
        }
    }
}
