//! The permissions that each API requires, and their evaluation for one request.
//!
//! Source: `KafkaApis` and `AuthHelper` in Kafka.

use std::sync::Arc;

use alluvium_metadata::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
    IdempotentWrite, Read, Write,
};
use alluvium_metadata::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use alluvium_metadata::{Acls, Authorizer, MetadataImage, Requester};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use crate::replicas::TopicRef;

/// The operations that an API requires on the resources that a request names. Any one operation
/// on a resource suffices, and a resource of an unlisted type is denied.
type Rule = &'static [(ResourceType, Operation)];

/// Returns an API's rule. Serving an API without one does not compile.
pub(crate) const fn rule(key: ApiKey) -> Option<Rule> {
    use ApiKey as Api;
    Some(match key {
        // The responses have no protected data. This broker lists no transactions.
        Api::ApiVersions | Api::SaslHandshake | Api::SaslAuthenticate | Api::ListTransactions => {
            &[]
        }
        Api::Produce => &[(Topic, Write), (TransactionalId, Write)],
        // A follower needs the cluster permission, and a consumer the topic's.
        Api::Fetch => &[(Cluster, ClusterAction), (Topic, Read)],
        Api::ListOffsets | Api::DescribeTopicPartitions => &[(Topic, Describe)],
        Api::OffsetForLeaderEpoch => &[(Cluster, ClusterAction), (Topic, Describe)],
        Api::Metadata => &[(Cluster, Describe), (Topic, Describe)],
        Api::DeleteRecords => &[(Topic, Delete)],
        Api::DescribeProducers => &[(Topic, Read)],
        Api::DescribeConfigs => {
            &[(Cluster, DescribeConfigs), (Group, DescribeConfigs), (Topic, DescribeConfigs)]
        }
        Api::DescribeClientQuotas | Api::ListConfigResources => &[(Cluster, DescribeConfigs)],
        Api::DescribeAcls
        | Api::DescribeCluster
        | Api::DescribeLogDirs
        | Api::DescribeUserScramCredentials => &[(Cluster, Describe)],
        // The cluster permission is for a share coordinator.
        Api::FindCoordinator => {
            &[(Cluster, ClusterAction), (Group, Describe), (TransactionalId, Describe)]
        }
        Api::JoinGroup | Api::SyncGroup | Api::Heartbeat | Api::LeaveGroup => &[(Group, Read)],
        Api::ConsumerGroupHeartbeat | Api::ShareGroupHeartbeat => {
            &[(Group, Read), (Topic, Describe)]
        }
        Api::OffsetCommit | Api::ShareFetch => &[(Group, Read), (Topic, Read)],
        Api::OffsetFetch => &[(Group, Describe), (Topic, Describe)],
        Api::OffsetDelete => &[(Group, Delete), (Topic, Read)],
        Api::DescribeGroups => &[(Group, Describe)],
        Api::ListGroups => &[(Cluster, Describe), (Group, Describe)],
        Api::DeleteGroups => &[(Group, Delete)],
        Api::InitProducerId => {
            &[(Cluster, IdempotentWrite), (Topic, Write), (TransactionalId, Write)]
        }
        // Brokers send version 4 and later.
        Api::AddPartitionsToTxn => {
            &[(Cluster, ClusterAction), (Topic, Write), (TransactionalId, Write)]
        }
        Api::AddOffsetsToTxn => &[(Group, Read), (TransactionalId, Write)],
        Api::TxnOffsetCommit => &[(Group, Read), (Topic, Read), (TransactionalId, Write)],
        Api::EndTxn => &[(TransactionalId, Write)],
        Api::WriteTxnMarkers => &[(Cluster, Alter), (Cluster, ClusterAction)],
        // The controller authorizes the forwarded APIs, for the client's principal. The broker's
        // own validation of configs runs only for a client that may change them.
        Api::AlterConfigs | Api::IncrementalAlterConfigs => {
            &[(Cluster, AlterConfigs), (Topic, AlterConfigs)]
        }
        Api::AddRaftVoter
        | Api::AlterClientQuotas
        | Api::AlterPartitionReassignments
        | Api::AlterUserScramCredentials
        | Api::CreateAcls
        | Api::CreatePartitions
        | Api::CreateTopics
        | Api::DeleteAcls
        | Api::DeleteTopics
        | Api::DescribeQuorum
        | Api::ElectLeaders
        | Api::ListPartitionReassignments
        | Api::RemoveRaftVoter
        | Api::UnregisterBroker
        | Api::UpdateFeatures => &[],
        _ => return None,
    })
}

/// The sentinel for authorized operations that the client did not request.
pub(crate) const NO_OPERATIONS: i32 = i32::MIN;

/// A client's permissions for one request, by the ACLs at its arrival.
#[derive(Debug)]
pub(crate) struct Access<'a> {
    pub(crate) requester: &'a Requester,
    key: ApiKey,
    /// `None` allows everything.
    enforced: Option<(&'a Authorizer, Arc<MetadataImage>)>,
}

impl<'a> Access<'a> {
    pub(crate) fn new(
        cluster: Option<&'a crate::cluster::Cluster>,
        requester: &'a Requester,
        key: ApiKey,
    ) -> Self {
        let enforced = cluster.and_then(|it| Some((it.authorizer()?, it.image())));
        Self { requester, key, enforced }
    }

    /// Returns the ACLs, unless the broker has no authorizer.
    pub(crate) fn acls(&self) -> Option<&Acls> {
        self.enforced.as_ref().map(|(_, image)| image.acls())
    }

    pub(crate) fn cluster(&self) -> Result<(), ResponseError> {
        self.require(Cluster, Authorizer::CLUSTER, ResponseError::ClusterAuthorizationFailed)
    }

    pub(crate) fn group(&self, id: &str) -> Result<(), ResponseError> {
        self.require(Group, id, ResponseError::GroupAuthorizationFailed)
    }

    pub(crate) fn transaction(&self, id: &str) -> Result<(), ResponseError> {
        self.require(TransactionalId, id, ResponseError::TransactionalIdAuthorizationFailed)
    }

    pub(crate) fn topic(&self, name: &str) -> Result<(), ResponseError> {
        self.require(Topic, name, ResponseError::TopicAuthorizationFailed)
    }

    /// Checks a topic that may be given by ID. As in Kafka, an unknown ID is no secret.
    pub(crate) fn topic_ref(&self, topic: TopicRef<'_>) -> Result<(), ResponseError> {
        match (topic, &self.enforced) {
            (_, None) => Ok(()),
            (TopicRef::Name(name), _) => self.topic(name),
            (TopicRef::Id(id), Some((_, image))) => {
                self.topic(image.topic_by_id(id).ok_or(ResponseError::UnknownTopicId)?.name())
            }
        }
    }

    /// Returns whether the API's rule allows a resource, without logging a denial.
    pub(crate) fn allows(&self, kind: ResourceType, name: &str) -> bool {
        self.enforced.is_none() || self.required(kind).any(|it| self.may(it, kind, name))
    }

    pub(crate) fn allows_cluster(&self) -> bool {
        self.allows(Cluster, Authorizer::CLUSTER)
    }

    /// Returns whether the API's rule allows at least one possible topic.
    pub(crate) fn allows_any_topic(&self) -> bool {
        self.enforced.as_ref().is_none_or(|(authorizer, image)| {
            self.required(Topic)
                .any(|it| authorizer.allows_any(image.acls(), self.requester, it, Topic))
        })
    }

    /// Returns whether a Metadata request may create a topic.
    pub(crate) fn may_create(&self, topic: &str) -> bool {
        self.may(Create, Cluster, Authorizer::CLUSTER) || self.may(Create, Topic, topic)
    }

    /// Returns the allowed operations on a topic or a group, as a bit set.
    pub(crate) fn operations(&self, kind: ResourceType, name: &str) -> i32 {
        let all: &[Operation] = match kind {
            Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            _ => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
        };
        all.iter().filter(|it| self.may(**it, kind, name)).map(|it| 1 << it.code()).sum()
    }

    /// Returns the allowed operations on the cluster, if the client requested and may see them.
    pub(crate) fn cluster_operations(&self, is_requested: bool) -> i32 {
        match is_requested {
            false => NO_OPERATIONS,
            true if self.allows_cluster() => self.operations(Cluster, Authorizer::CLUSTER),
            true => 0,
        }
    }

    fn require(
        &self,
        kind: ResourceType,
        name: &str,
        error: ResponseError,
    ) -> Result<(), ResponseError> {
        if self.allows(kind, name) {
            return Ok(());
        }
        tracing::info!(
            user = self.requester.name(),
            host = %self.requester.address(),
            api = ?self.key,
            operation = ?self.required(kind).collect::<Vec<_>>(),
            resource = format!("{kind:?}:{name:.255}"),
            "denied"
        );
        Err(error)
    }

    fn required(&self, kind: ResourceType) -> impl Iterator<Item = Operation> {
        rule(self.key).unwrap_or_default().iter().filter(move |it| it.0 == kind).map(|it| it.1)
    }

    fn may(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        self.enforced.as_ref().is_none_or(|(authorizer, image)| {
            authorizer.allows(image.acls(), self.requester, operation, kind, name)
        })
    }
}
