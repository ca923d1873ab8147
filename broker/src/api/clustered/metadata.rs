//! Metadata and `DescribeCluster`, from the metadata image.

use std::net::SocketAddr;
use std::sync::Arc;

use alluvium_metadata::{
    BrokerEndpoint, BrokerImage, MetadataImage, PartitionImage, ResourceType, TopicImage,
};
use alluvium_record_format::Uuid;
use alluvium_segment::validate_topic;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, MetadataRequest, MetadataResponse, TopicName,
};

use crate::access::Access;
use crate::api::metadata::{deduplicate, name_of, respond, wanted};
use crate::api::{codes, describe_cluster, describe_topic_partitions};
use crate::cluster::plan::has_online_dir;
use crate::cluster::{Cluster, INTERNAL_TOPICS};
use crate::state::BrokerState;

/// The cluster as the clients of one listener see it.
pub(super) struct View<'a> {
    pub(super) cluster: &'a Arc<Cluster>,
    pub(super) access: &'a Access<'a>,
    pub(super) image: Arc<MetadataImage>,
    pub(super) local: SocketAddr,
    /// The version of the request.
    pub(super) version: i16,
}

impl View<'_> {
    pub(super) fn metadata(
        &self,
        state: &BrokerState,
        request: &MetadataRequest,
    ) -> MetadataResponse {
        let version = self.version;
        let may_create = request.allow_auto_topic_creation && state.settings.auto_create_topics;
        let topics = match wanted(version, request) {
            None => {
                let visible = self
                    .image
                    .topics()
                    .filter(|it| self.access.allows(ResourceType::Topic, it.name()));
                visible.map(|topic| self.topic(topic)).collect()
            }
            Some(all) => deduplicate(all).map(|it| self.look_up(it, may_create)).collect(),
        };
        let brokers = self.brokers(false).map(|(broker, endpoint)| {
            MetadataResponseBroker::default()
                .with_node_id(broker.id.into())
                .with_host(endpoint.host.clone().into())
                .with_port(endpoint.port.into())
                .with_rack(broker.rack.clone().map(Into::into))
        });
        respond(state, self.access, version, request, topics)
            .with_brokers(brokers.collect())
            .with_controller_id(self.admin_broker())
    }

    pub(super) fn describe_page(
        &self,
        request: &DescribeTopicPartitionsRequest,
    ) -> DescribeTopicPartitionsResponse {
        let (image, all) = (&self.image, self.image.topics().map(TopicImage::name));
        let describe = |name: &str| image.topic(name).map(|topic| self.topic(topic));
        describe_topic_partitions::respond(self.access, request, all, describe, image)
    }

    pub(super) fn describe_cluster(
        &self,
        request: &DescribeClusterRequest,
    ) -> DescribeClusterResponse {
        let brokers = self.brokers(request.include_fenced_brokers).map(|(broker, endpoint)| {
            DescribeClusterBroker::default()
                .with_broker_id(broker.id.into())
                .with_is_fenced(broker.fenced)
                .with_host(endpoint.host.clone().into())
                .with_port(endpoint.port.into())
                .with_rack(broker.rack.clone().map(Into::into))
        });
        describe_cluster::respond(
            self.access,
            request,
            &self.cluster.cluster_id,
            self.admin_broker(),
            brokers.collect(),
        )
    }

    /// Returns the endpoint of an unfenced broker.
    pub(super) fn alive(&self, id: i32) -> Option<&BrokerEndpoint> {
        self.image.broker(id).filter(|it| !it.fenced)?;
        self.cluster.endpoint(&self.image, id, self.local)
    }

    fn brokers(&self, with_fenced: bool) -> impl Iterator<Item = (&BrokerImage, &BrokerEndpoint)> {
        let brokers = self.image.brokers().filter(move |it| with_fenced || !it.fenced);
        brokers.filter_map(|it| Some((it, self.cluster.endpoint(&self.image, it.id, self.local)?)))
    }

    /// Returns the broker that clients treat as the controller. Any broker can forward for them.
    fn admin_broker(&self) -> BrokerId {
        let ids = self.brokers(false).map(|(broker, _)| broker.id);
        BrokerId(ids.min_by_key(|id| *id != self.cluster.node_id).unwrap_or(-1))
    }

    fn look_up(&self, wanted: &MetadataRequestTopic, may_create: bool) -> MetadataResponseTopic {
        let name = name_of(wanted);
        let by_id = || self.image.topic_by_id(Uuid::from_bytes(wanted.topic_id.into_bytes()));
        let found = name.map_or_else(by_id, |name| self.image.topic(name));
        let checked =
            found.map(TopicImage::name).or(name.map(|it| &***it)).map(|it| self.access.topic(it));
        let error = match (checked, found, name) {
            (Some(Err(error)), ..) => error,
            (_, Some(topic), _) => return self.topic(topic),
            (_, None, None) => ResponseError::UnknownTopicId,
            (_, None, Some(name)) => self.create(name, may_create),
        };
        MetadataResponseTopic::default()
            .with_name(name.cloned())
            .with_topic_id(wanted.topic_id)
            .with_error_code(error.code())
    }

    /// Starts creating a missing topic if that is requested, and returns its error.
    fn create(&self, name: &str, is_requested: bool) -> ResponseError {
        if is_requested && !self.access.may_create(name) {
            return ResponseError::TopicAuthorizationFailed;
        }
        if validate_topic(name).is_err() {
            return ResponseError::InvalidTopicException;
        }
        if is_requested {
            self.cluster.auto_create(name, Some(self.access.requester.clone()));
        }
        ResponseError::UnknownTopicOrPartition
    }

    fn topic(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let partitions = topic.partitions().map(|(index, state)| self.partition(index, state));
        MetadataResponseTopic::default()
            .with_name(Some(TopicName(topic.name().to_owned().into())))
            .with_topic_id(uuid::Uuid::from_bytes(topic.id().into_bytes()))
            .with_is_internal(INTERNAL_TOPICS.contains(&topic.name()))
            .with_partitions(partitions.collect())
    }

    fn partition(&self, index: i32, state: &PartitionImage) -> MetadataResponsePartition {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let mut offline = ids(&state.replicas);
        offline
            .retain(|id| self.alive(id.0).is_none() || !has_online_dir(&self.image, state, id.0));
        let leader = state.leader.filter(|id| self.alive(*id).is_some());
        let error = match state.leader.and_then(|id| self.image.broker(id)) {
            _ if leader.is_some() => codes::NONE,
            Some(_) if self.version >= 6 => ResponseError::ListenerNotFound.code(),
            _ => ResponseError::LeaderNotAvailable.code(),
        };
        MetadataResponsePartition::default()
            .with_error_code(error)
            .with_partition_index(index)
            .with_leader_id(BrokerId(leader.unwrap_or(-1)))
            .with_leader_epoch(state.leader_epoch.get())
            .with_replica_nodes(ids(&state.replicas))
            .with_isr_nodes(ids(&state.isr))
            .with_offline_replicas(offline)
    }
}
