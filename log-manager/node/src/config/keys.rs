//! Topic keys that the log does not read, and suggestions for misspelled keys.

/// Kafka's topic keys for groups, replication and tiered storage.
pub(super) const OTHER: &[&str] = &[
    "errors.deadletterqueue.group.enable",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "local.retention.bytes",
    "local.retention.ms",
    "min.insync.replicas",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "unclean.leader.election.enable",
];

/// Returns the known key closest to `key`, if at most a third of its letters differ.
pub(super) fn nearest(key: &str, known: &[&'static str]) -> Option<&'static str> {
    let near = known.iter().map(|&other| (distance(key, other), other)).min()?;
    (near.0 <= key.len() / 3).then_some(near.1)
}

/// The words that start an assignment in a shell script.
const SHELL_WORDS: [&str; 7] = ["declare", "env", "export", "readonly", "set", "setenv", "typeset"];

/// Suggests a key for a line in the syntax of a shell, a container's environment, YAML or JSON.
///
/// Java ends a key at the first space, so it reads `export log.dirs=/a` as the key `export` with
/// the value `log.dirs=/a`. `known` returns the broker key for a name that sets one.
pub(super) fn in_foreign_syntax(
    key: &str,
    value: &str,
    known: impl Fn(&str) -> Option<&'static str>,
) -> Option<&'static str> {
    // A word with a dot is a key of its own, and `//` or `;` is meant to start a comment.
    let is_prefix = !key.contains('.') && !key.starts_with(['/', ';']);
    let mut words = value.split([' ', '\t', '=', ':']).filter(|it| !it.is_empty());
    let after_prefix = words.find(|it| !it.starts_with('-')).filter(|_| is_prefix);
    let meant = std::iter::once(key).chain(after_prefix).find_map(|it| known(&property_name(it)));
    // Only the last `export` line survives in a map, so even a foreign one can hide a setting.
    let is_assignment = key == "-" || SHELL_WORDS.iter().any(|it| key.eq_ignore_ascii_case(it));
    meant.or_else(|| is_assignment.then_some("KEY=VALUE"))
}

/// Returns `log.dirs` for `"log.dirs"`, `LOG_DIRS`, `KAFKA_LOG_DIRS` and `KAFKA_CFG_LOG_DIRS`.
fn property_name(word: &str) -> String {
    let name = word.trim_matches(['"', '\'']).to_ascii_lowercase();
    let unprefixed = name.strip_prefix("kafka_cfg_").or_else(|| name.strip_prefix("kafka_"));
    unprefixed.unwrap_or(&name).replace('_', ".")
}

/// Returns the Levenshtein distance.
fn distance(one: &str, other: &str) -> usize {
    let mut costs: Vec<usize> = (0..=other.len()).collect();
    for (row, a) in one.bytes().enumerate() {
        let mut diagonal = row;
        costs[0] = row + 1;
        for (column, b) in other.bytes().enumerate() {
            let change = diagonal + usize::from(a != b);
            diagonal = costs[column + 1];
            costs[column + 1] = change.min(diagonal + 1).min(costs[column] + 1);
        }
    }
    costs[other.len()]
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
}
