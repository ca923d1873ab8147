//! Constructors for the most common KRaft metadata records.

use alluvium_record_format::Uuid;

use crate::{Message, schemas};

// Values of `ConfigRecord.ResourceType`.
pub(crate) const TOPIC_RESOURCE: i8 = 2;
pub(crate) const BROKER_RESOURCE: i8 = 4;

impl Message {
    /// Creates a `TopicRecord`.
    #[must_use]
    pub fn topic(name: &str, id: Uuid) -> Self {
        Self::new(&schemas::TOPIC_RECORD).with("Name", name).with("TopicId", id)
    }

    /// Creates a `RemoveTopicRecord`.
    #[must_use]
    pub fn remove_topic(id: Uuid) -> Self {
        Self::new(&schemas::REMOVE_TOPIC_RECORD).with("TopicId", id)
    }

    /// Creates the `PartitionRecord` of a new partition.
    ///
    /// The first replica leads, all replicas are in sync, and their directories are unassigned.
    #[must_use]
    pub fn partition(topic_id: Uuid, index: i32, replicas: &[i32]) -> Self {
        Self::new(&schemas::PARTITION_RECORD)
            .with("TopicId", topic_id)
            .with("PartitionId", index)
            .with("Replicas", replicas.to_vec())
            .with("Isr", replicas.to_vec())
            .with("Leader", replicas.first().copied().unwrap_or(-1))
            .with("LeaderEpoch", 0)
            .with("PartitionEpoch", 0)
            .with("Directories", vec![UNASSIGNED_DIRECTORY; replicas.len()])
    }

    /// Creates a `ConfigRecord` for a topic. A `value` of `None` deletes the override.
    #[must_use]
    pub fn topic_config(topic: &str, key: &str, value: Option<&str>) -> Self {
        Self::config(TOPIC_RESOURCE, topic, key, value)
    }

    /// Creates a `ConfigRecord` for one broker, or for all brokers if `node_id` is `None`.
    #[must_use]
    pub fn broker_config(node_id: Option<i32>, key: &str, value: Option<&str>) -> Self {
        let resource = node_id.map(|id| id.to_string()).unwrap_or_default();
        Self::config(BROKER_RESOURCE, &resource, key, value)
    }

    fn config(resource_type: i8, resource: &str, key: &str, value: Option<&str>) -> Self {
        Self::new(&schemas::CONFIG_RECORD)
            .with("ResourceType", resource_type)
            .with("ResourceName", resource)
            .with("Name", key)
            .with("Value", value)
    }
}

/// Kafka's `DirectoryId.UNASSIGNED`.
const UNASSIGNED_DIRECTORY: Uuid = Uuid::from_bytes(1_u128.to_be_bytes());
