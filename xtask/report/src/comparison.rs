//! Distinguishes the comparisons with a peer from the benchmarks with a minimal baseline.

const PREFIXES: [&str; 11] = [
    "kafka-",
    "restart-",
    "fetch-",
    "produce-",
    "slow-disk-",
    "broker-",
    "cluster-",
    "peer-",
    "durable-",
    "queue-",
    "keys-",
];

/// Returns whether a benchmark compares Alluvium with Kafka or with another crate.
pub(crate) fn is_comparison(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
