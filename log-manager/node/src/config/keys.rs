//! Keys that the log does not read, and reports of unknown keys.

use std::fmt;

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

#[cfg(test)]
mod tests {
    use super::*;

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
