//! The cluster state that results from replaying the KRaft metadata log.

mod acls;
mod broker;
mod builder;
mod replay;
mod scram;
mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use alluvium_record_format::Uuid;

pub use self::acls::{Acl, Acls};
pub use self::broker::{BrokerEndpoint, BrokerImage};
pub use self::builder::ImageBuilder;
pub use self::scram::ScramCredential;
pub use self::topic::{PartitionImage, TopicImage};

/// Dynamic config overrides, by key.
pub type Configs = BTreeMap<String, String>;

static NO_CONFIGS: Configs = Configs::new();

/// A cluster's topics, partitions, configs, brokers and features. See [`ImageBuilder`].
///
/// Clones share their topics, partitions and topic configs until a record changes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataImage {
    topics: Arc<BTreeMap<Uuid, Arc<TopicImage>>>,
    topic_ids: Arc<BTreeMap<String, Uuid>>,
    topic_configs: Arc<BTreeMap<String, Configs>>,
    /// Keyed by node id in decimal. The empty key holds the cluster-wide defaults.
    broker_configs: BTreeMap<String, Configs>,
    brokers: BTreeMap<i32, BrokerImage>,
    features: BTreeMap<String, i16>,
    acls: Acls,
    /// Keyed by user and mechanism.
    scram_credentials: Arc<BTreeMap<(String, i8), ScramCredential>>,
    /// The configs of groups and client metrics, by resource type and name.
    other_configs: Arc<BTreeMap<i8, BTreeMap<String, Configs>>>,
    /// The bits of each value, by entity and quota key.
    client_quotas: Arc<BTreeMap<QuotaEntity, BTreeMap<String, u64>>>,
    skipped_records: u64,
}

/// Entity names by entity type. `None` names the default entity.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

impl MetadataImage {
    /// Returns the topic with this name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&TopicImage> {
        self.topic_by_id(*self.topic_ids.get(name)?)
    }

    /// Returns the topic with this id.
    #[must_use]
    pub fn topic_by_id(&self, id: Uuid) -> Option<&TopicImage> {
        self.topics.get(&id).map(Arc::as_ref)
    }

    /// Returns all topics, ordered by name.
    pub fn topics(&self) -> impl Iterator<Item = &TopicImage> {
        self.topic_ids.values().filter_map(|id| self.topic_by_id(*id))
    }

    /// Returns the ids of the topics that were created, removed, changed or reconfigured since
    /// `earlier`. Topics that the two images share are compared by address.
    #[must_use]
    pub fn changed_topics(&self, earlier: &Self) -> BTreeSet<Uuid> {
        let same_configs = self.topic_configs == earlier.topic_configs;
        let mut changed = BTreeSet::new();
        let mut old = earlier.topics.iter().peekable();
        for (id, topic) in self.topics.iter() {
            while let Some((removed, _)) = old.next_if(|(old_id, _)| *old_id < id) {
                changed.insert(*removed);
            }
            let name = topic.name();
            if old.next_if(|(old_id, _)| *old_id == id).is_none_or(|(_, it)| it != topic)
                || (!same_configs && self.topic_configs(name) != earlier.topic_configs(name))
            {
                changed.insert(*id);
            }
        }
        changed.extend(old.map(|(removed, _)| *removed));
        changed
    }

    /// Returns a topic's overrides. Use [`topic`](Self::topic) to check that the topic exists.
    #[must_use]
    pub fn topic_configs(&self, name: &str) -> &Configs {
        self.topic_configs.get(name).unwrap_or(&NO_CONFIGS)
    }

    /// Returns one broker's overrides, which take precedence over the cluster-wide ones.
    #[must_use]
    pub fn broker_configs(&self, node_id: i32) -> &Configs {
        self.broker_configs.get(&node_id.to_string()).unwrap_or(&NO_CONFIGS)
    }

    /// Returns the cluster-wide broker defaults, which take precedence over `server.properties`.
    #[must_use]
    pub fn cluster_configs(&self) -> &Configs {
        self.broker_configs.get("").unwrap_or(&NO_CONFIGS)
    }

    /// Returns the registration of a broker.
    #[must_use]
    pub fn broker(&self, node_id: i32) -> Option<&BrokerImage> {
        self.brokers.get(&node_id)
    }

    /// Returns all registered brokers, including fenced ones, ordered by id.
    pub fn brokers(&self) -> impl Iterator<Item = &BrokerImage> {
        self.brokers.values()
    }

    /// Returns the finalized level of a feature, or `None` if it is disabled.
    ///
    /// `kraft.version` is stored in control records and does not appear here.
    #[must_use]
    pub fn feature(&self, name: &str) -> Option<i16> {
        self.features.get(name).copied()
    }

    /// Returns all enabled features and their levels, ordered by name.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features.iter().map(|(name, level)| (name.as_str(), *level))
    }

    /// Returns whether the cluster has at least one ACL.
    #[must_use]
    pub fn has_acls(&self) -> bool {
        self.acls.iter().next().is_some()
    }

    /// Returns the ACLs, for an [`Authorizer`](crate::Authorizer).
    #[must_use]
    pub const fn acls(&self) -> &Acls {
        &self.acls
    }

    /// Returns a user's credential for SCRAM-SHA-256 (mechanism 1) or SCRAM-SHA-512 (2).
    #[must_use]
    pub fn scram_credential(&self, user: &str, mechanism: i8) -> Option<&ScramCredential> {
        self.scram_credentials.get(&(user.to_owned(), mechanism))
    }

    /// Returns whether at least one user has a SCRAM credential.
    #[must_use]
    pub fn has_scram_credentials(&self) -> bool {
        !self.scram_credentials.is_empty()
    }

    /// Returns the user, mechanism and iteration count of each SCRAM credential, in order.
    pub fn scram_credentials(&self) -> impl Iterator<Item = (&str, i8, i32)> {
        self.scram_credentials
            .iter()
            .map(|((user, mechanism), it)| (&**user, *mechanism, it.iterations))
    }

    /// Returns the names of the groups (type 32) or client metrics (type 16) that have a config.
    pub fn configured(&self, resource_type: i8) -> impl Iterator<Item = &str> {
        self.other_configs.get(&resource_type).into_iter().flatten().map(|(name, _)| &**name)
    }

    /// Returns the configs of a group (type 32) or a client metrics subscription (type 16).
    #[must_use]
    pub fn resource_configs(&self, resource_type: i8, name: &str) -> &Configs {
        self.other_configs.get(&resource_type).and_then(|it| it.get(name)).unwrap_or(&NO_CONFIGS)
    }

    /// Returns whether at least one client quota is set.
    #[must_use]
    pub fn has_client_quotas(&self) -> bool {
        !self.client_quotas.is_empty()
    }

    /// Returns each entity that has a client quota, with its keys and values.
    pub fn client_quotas(
        &self,
    ) -> impl Iterator<Item = (&QuotaEntity, impl Iterator<Item = (&str, f64)>)> {
        self.client_quotas.iter().map(|(entity, values)| {
            (entity, values.iter().map(|(key, bits)| (key.as_str(), f64::from_bits(*bits))))
        })
    }

    /// Returns the number of records that could not be applied, so the image may be incomplete.
    ///
    /// These are records from a newer Kafka, and changes to a topic, partition or broker
    /// registration that the image lacks. The count is 0 for a complete Kafka 4.4 log.
    #[must_use]
    pub const fn skipped_records(&self) -> u64 {
        self.skipped_records
    }
}
