//! The topics and their limits.

use alluvium_log_manager::{LogConfig, TopicPartition};
use anyhow::Result;

pub const DAY_MS: i64 = 86_400_000;

/// The roll time in effect, for every topic.
pub const ROLL_MS: i64 = 2 * DAY_MS;
pub const DELETE_RETENTION_MS: i64 = DAY_MS;
/// More than a roll time of appends, and small enough that compaction leaves several segments.
pub const SEGMENT_BYTES: u64 = 5000;

/// A topic with one partition.
#[derive(Debug, PartialEq)]
pub struct Topic {
    /// The position in [`TOPICS`].
    pub index: usize,
    pub name: &'static str,
    policy: &'static str,
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<u64>,
}

pub const TOPICS: [&Topic; 4] = [&DELETE, &COMPACT, &COMPACT_DELETE, &JITTERED];

/// An absent replica falls behind this topic's log start offset. Both limits take effect.
pub const DELETE: Topic = Topic {
    index: 0,
    name: "delete",
    policy: "delete",
    retention_ms: Some(5 * DAY_MS),
    retention_bytes: Some(6000),
};

pub const COMPACT: Topic = Topic {
    index: 1,
    name: "compact",
    policy: "compact",
    retention_ms: None,
    retention_bytes: None,
};

/// Its retention outlasts an outage.
pub const COMPACT_DELETE: Topic = Topic {
    index: 2,
    name: "compact-delete",
    policy: "compact,delete",
    retention_ms: Some(8 * DAY_MS),
    retention_bytes: None,
};

/// Its jitter exceeds its maximum compaction lag. The log seeds the jitter itself, so no random
/// choice of the checker may depend on this topic's segments.
pub const JITTERED: Topic = Topic { index: 3, name: "jittered", ..COMPACT };

impl Topic {
    pub fn compacts(&self) -> bool {
        self.policy.contains("compact")
    }

    pub fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.name, 0)
    }

    /// Returns the age that a record may reach only in a segment that compaction keeps renewing.
    /// Retention deletes whole segments.
    pub fn max_age_ms(&self) -> Option<i64> {
        self.retention_ms.map(|ms| 3 * ms)
    }

    pub fn config(&self) -> Result<LogConfig> {
        let mut keys = vec![
            ("cleanup.policy", self.policy.to_owned()),
            ("internal.segment.bytes", SEGMENT_BYTES.to_string()),
            ("segment.index.bytes", "1024".to_owned()),
            ("index.interval.bytes", "512".to_owned()),
            ("delete.retention.ms", DELETE_RETENTION_MS.to_string()),
            ("min.cleanable.dirty.ratio", "0.1".to_owned()),
            ("retention.ms", self.retention_ms.unwrap_or(-1).to_string()),
        ];
        keys.extend(self.retention_bytes.map(|it| ("retention.bytes", it.to_string())));
        if *self == JITTERED {
            keys.push(("max.compaction.lag.ms", ROLL_MS.to_string()));
            keys.push(("segment.ms", (30 * ROLL_MS).to_string()));
            keys.push(("segment.jitter.ms", (30 * ROLL_MS).to_string()));
        } else {
            keys.push(("segment.ms", ROLL_MS.to_string()));
        }
        Ok(LogConfig::from_properties(keys.iter().map(|(key, value)| (*key, value.as_str())))?)
    }
}
