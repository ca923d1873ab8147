//! Persistent broker state: node identity, topics, topic configs and producer IDs.

mod config_file;
mod identity;
mod preflight;
mod producer_ids;
mod topic_configs;
mod topics;

pub(crate) use config_file::ConfigFile;
pub(crate) use identity::{Identity, IdentityError, random_uuid};
pub(crate) use preflight::{DiskError, inspect};
pub(crate) use producer_ids::ProducerIds;
pub(crate) use topic_configs::{Overrides, TopicConfigs, config_with};
pub(crate) use topics::{NewTopic, Topic, TopicError, Topics, is_internal, leader_epoch};

/// The topic that stores offsets and group metadata.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic name of the KRaft metadata log.
const CLUSTER_METADATA: &str = "__cluster_metadata";
