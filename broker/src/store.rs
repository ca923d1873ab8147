//! A standalone broker's persistent state: topics, topic configs and producer IDs.

mod config_file;
mod duplicates;
mod offsets_topic;
mod partition_counts;
mod preflight;
mod producer_ids;
mod topic_configs;
mod topics;

pub(crate) use config_file::ConfigFile;
pub(crate) use duplicates::set_aside_empty_duplicates;
pub(crate) use offsets_topic::OffsetsTopic;
pub(crate) use partition_counts::PartitionCounts;
pub(crate) use preflight::{DiskError, inspect};
pub(crate) use producer_ids::ProducerIds;
pub(crate) use topic_configs::{TopicConfigs, apply_config, config_with};
pub(crate) use topics::{TopicError, Topics};

/// The state that the controller keeps in cluster mode.
#[derive(Debug)]
pub(crate) struct Standalone {
    pub(crate) topics: Topics,
    pub(crate) producer_ids: std::sync::Arc<ProducerIds>,
    pub(crate) offsets_topic: OffsetsTopic,
}

/// The topic name of the KRaft metadata log.
const CLUSTER_METADATA: &str = "__cluster_metadata";
