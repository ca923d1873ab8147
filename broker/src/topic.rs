//! Topic types and names that both modes use.

use std::collections::BTreeMap;
use std::sync::Arc;

use alluvium_log_manager::Log;
use alluvium_record_format::{LeaderEpoch, Uuid};

/// The topic that stores offsets and group metadata.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic in which a cluster records its remote segments.
pub(crate) const METADATA_TOPIC: &str = "__remote_log_metadata";
/// The topic config that enables tiering.
pub(crate) const REMOTE_STORAGE: &str = "remote.storage.enable";

/// One topic's config overrides, by Kafka's keys.
pub(crate) type Overrides = BTreeMap<String, String>;

/// An immutable snapshot of a topic.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) name: Arc<str>,
    pub(crate) id: Uuid,
    /// The logs by partition number. A missing or offline log is `None`.
    pub(crate) logs: Vec<Option<Log>>,
}

impl Topic {
    /// Returns whether only Kafka's coordinators may write to the topic.
    pub(crate) fn is_internal(&self) -> bool {
        is_internal(&self.name)
    }

    /// Returns a partition's log.
    pub(crate) fn log(&self, partition: i32) -> Option<&Log> {
        self.logs.get(usize::try_from(partition).ok()?)?.as_ref()
    }

    /// Iterates over the partition numbers and their logs.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (i32, Option<&Log>)> {
        (0..).zip(self.logs.iter().map(Option::as_ref))
    }
}

/// Returns whether a topic belongs to a coordinator. Source: `Topic.isInternal` in Kafka.
pub(crate) fn is_internal(name: &str) -> bool {
    matches!(name, "__consumer_offsets" | "__transaction_state" | "__share_group_state")
}

/// A topic to create.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewTopic {
    pub(crate) name: String,
    pub(crate) partition_count: u32,
    pub(crate) overrides: Overrides,
}

/// Returns the partition's leader epoch, which is the latest epoch in its log.
pub(crate) fn leader_epoch(log: &Log) -> LeaderEpoch {
    log.latest_epoch().unwrap_or(LeaderEpoch::new(0))
}
