//! Persistent broker state: topics, topic configs and producer IDs.

mod config_file;
mod offsets_topic;
mod preflight;
mod producer_ids;
mod topic_configs;
mod topics;

pub(crate) use config_file::ConfigFile;
pub(crate) use offsets_topic::Standalone;
pub(crate) use preflight::{DiskError, inspect};
pub(crate) use producer_ids::ProducerIds;
pub(crate) use topic_configs::{TopicConfigs, config_with};
pub(crate) use topics::{TopicError, Topics};

/// The topic name of the KRaft metadata log.
const CLUSTER_METADATA: &str = "__cluster_metadata";
