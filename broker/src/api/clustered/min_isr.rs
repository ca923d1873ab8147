//! Refuses a change of `min.insync.replicas` that would strand an offline partition.
//!
//! The controller clears the eligible leader replicas with every record for this key. A partition
//! without a leader then has no replica left that a clean election can choose.
//!
//! Source: `ConfigurationControlManager.createClearElrRecordsAsNeeded` in Kafka.

use alluvium_metadata::MetadataImage;
use kafka_protocol::ResponseError;

use crate::error::ApiError;
use crate::settings::Resource;

pub(super) const KEY: &str = "min.insync.replicas";

/// What a request does to [`KEY`] of one resource.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change<'a> {
    /// The request names the key, with the new value unless it deletes it.
    Named(Option<&'a str>),
    /// An `AlterConfigs` request deletes the key by leaving it out.
    Omitted,
}

pub(super) fn check(
    image: &MetadataImage,
    (resource, name): (Resource, &str),
    change: Change<'_>,
) -> Result<(), ApiError> {
    let (configs, topic) = match resource {
        Resource::Topic => (image.topic_configs(name), Some(name)),
        Resource::Broker if name.is_empty() => (image.cluster_configs(), None),
        // The controller rejects the key for a single broker.
        _ => return Ok(()),
    };
    let current = configs.get(KEY).map(String::as_str);
    let is_recorded = match change {
        // An unchanged cluster default is recorded too.
        Change::Named(value) => topic.is_none() || value != current,
        Change::Omitted => current.is_some(),
    };
    let topics = image.topics().filter(|it| is_recorded && topic.is_none_or(|at| at == it.name()));
    for topic in topics {
        for (index, state) in topic.partitions().filter(|(_, it)| it.leader.is_none()) {
            let electable = if state.elr.is_empty() { &state.last_known_elr } else { &state.elr };
            if !electable.is_empty() {
                let message = format!(
                    "{}-{index} has no leader, and changing {KEY} would leave it offline until an \
                     unclean election; first start the brokers {electable:?}",
                    topic.name()
                );
                return Err(ApiError::new(ResponseError::PolicyViolation, message));
            }
        }
    }
    Ok(())
}
