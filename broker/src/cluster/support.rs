//! The clusters and topics that this broker refuses, because it cannot enforce what they use.

use alluvium_log_manager::LogConfig;
use alluvium_metadata::MetadataImage;

/// The feature levels that the broker accepts: those of Kafka 4.0 to 4.4.
///
/// The controller requires every enabled feature, even one that only Java coordinators implement.
pub(crate) const FEATURES: [(&str, i16, i16); 7] = [
    ("eligible.leader.replicas.version", 0, 1),
    ("group.version", 0, 1),
    ("kraft.version", 0, 1),
    ("metadata.version", 25, 33),
    ("share.version", 0, 2),
    ("streams.version", 0, 1),
    ("transaction.version", 0, 2),
];

/// The reason for not joining a cluster, or for leaving it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the controller has an authorizer, but this broker has no `authorizer.class.name`")]
    Authorizer,
    #[error("the cluster has ACLs, but this broker has no `authorizer.class.name`")]
    Acls,
    #[error(
        "the controller does not reveal the cluster id to this broker's principal; set \
         `cluster.id`, or add the principal to the controllers' `super.users`"
    )]
    HiddenClusterId,
    #[error(
        "the controller refuses to send metadata to this broker's principal; grant it \
         `ClusterAction` on the cluster, or add it to the controllers' `super.users`"
    )]
    Unauthorized,
    #[error("the cluster's `{name}` is {level}, but this broker supports {min} to {max}")]
    Level { name: String, level: i16, min: i16, max: i16 },
    #[error("the cluster enables the feature `{0}`, which this broker does not know")]
    UnknownFeature(String),
    #[error("cannot apply the cluster's metadata, which may need a newer `metadata.version`: {0}")]
    Unreadable(String),
    #[error("the controller has lost committed metadata; check the quorum before restarting")]
    Diverged,
}

pub(super) fn check_cluster(image: &MetadataImage, has_authorizer: bool) -> Result<(), Refusal> {
    image.features().try_for_each(|(name, level)| check_feature(name, level))?;
    if image.has_acls() && !has_authorizer {
        return Err(Refusal::Acls);
    }
    match image.skipped_records() {
        0 => Ok(()),
        count => Err(Refusal::Unreadable(format!("{count} records are unknown or inconsistent"))),
    }
}

pub(super) fn check_feature(name: &str, level: i16) -> Result<(), Refusal> {
    match FEATURES.iter().find(|known| known.0 == name) {
        Some(&(_, min, max)) if !(min..=max).contains(&level) => {
            Err(Refusal::Level { name: name.to_owned(), level, min, max })
        }
        None if level > 0 => Err(Refusal::UnknownFeature(name.to_owned())),
        _ => Ok(()),
    }
}

/// Returns why a broker without tiered storage does not host a topic. Others are unaffected.
pub(super) fn topic_refusal(config: &LogConfig) -> Option<&'static str> {
    config.remote_storage().then_some(
        "the topic has `remote.storage.enable=true`, but this broker has no tiered storage; set \
         `remote.log.storage.system.enable`, or reassign the replica",
    )
}
