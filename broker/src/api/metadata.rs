//! Metadata: describes the broker, topics and partitions.

use std::collections::HashSet;
use std::sync::Arc;

use alluvium_metadata::{MetadataImage, ResourceType};
use alluvium_record_format::Uuid;
use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, MetadataRequest,
    MetadataResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::{codes, decode, describe_topic_partitions, encode};
use crate::access::{Access, NO_OPERATIONS};
use crate::error::ApiError;
use crate::net::{Disconnect, Header, Peer, Reply};
use crate::state::BrokerState;
use crate::store::{TopicError, Topics};
use crate::topic::{NewTopic, OFFSETS_TOPIC, Topic, leader_epoch};

/// Describes the requested topics. A request that creates a topic queues with the admin requests,
/// so that its disk wait does not delay other Metadata requests.
pub(super) async fn handle(
    state: &BrokerState,
    topics: &Topics,
    peer: &Peer<'_>,
    header: &Header,
    frame: &mut BytesMut,
) -> Result<Reply, Disconnect> {
    let respond = |request: &MetadataRequest| {
        encode(header, header.version, &describe(state, topics, peer, header.version, request))
    };
    // A queued request keeps only its frame, because the decoded form can be much larger.
    let from_memory = || {
        let request = decode(header, &mut frame.clone())?;
        (!creates_topic(state, topics, &request)).then(|| respond(&request)).transpose()
    };
    if let Some(reply) = state.permits.request.run(from_memory).await? {
        return Ok(reply);
    }
    state.permits.admin.run(|| respond(&decode(header, frame)?)).await
}

fn creates_topic(state: &BrokerState, topics: &Topics, request: &MetadataRequest) -> bool {
    let mut names = request.topics.iter().flatten().filter_map(name_of);
    request.allow_auto_topic_creation
        && state.settings.auto_create_topics
        && names.any(|name| topics.by_name(name).is_none())
}

/// Returns the topic's name, or `None` if it is requested by ID. The Java client sends an empty
/// name with an ID.
pub(super) fn name_of(topic: &MetadataRequestTopic) -> Option<&TopicName> {
    topic.name.as_ref().filter(|_| topic.topic_id.is_nil())
}

fn describe(
    state: &BrokerState,
    topics: &Topics,
    peer: &Peer<'_>,
    version: i16,
    request: &MetadataRequest,
) -> MetadataResponse {
    let (host, port) = state.advertised(peer.local);
    let broker = MetadataResponseBroker::default()
        .with_node_id(BrokerId(state.identity.node_id))
        .with_host(StrBytes::from_string(host))
        .with_port(port)
        .with_rack(None);
    let topics = match wanted(version, request) {
        None => topics.all().iter().map(|topic| found(state, topic)).collect(),
        Some(wanted) => deduplicate(wanted)
            .map(|topic| look_up(state, topics, topic, request.allow_auto_topic_creation))
            .collect::<Vec<_>>(),
    };
    respond(state, &peer.access, version, request, topics)
        .with_controller_id(broker.node_id)
        .with_brokers(vec![broker])
}

pub(super) fn describe_page(
    state: &BrokerState,
    access: &Access<'_>,
    topics: &Topics,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let (all, image) = (topics.all(), MetadataImage::default());
    let describe = |name: &str| topics.by_name(name).map(|topic| found(state, &topic));
    describe_topic_partitions::respond(
        access,
        request,
        all.iter().map(|it| &*it.name),
        describe,
        &image,
    )
}

/// Builds a response without its brokers.
pub(super) fn respond(
    state: &BrokerState,
    access: &Access<'_>,
    version: i16,
    request: &MetadataRequest,
    mut topics: Vec<MetadataResponseTopic>,
) -> MetadataResponse {
    let with_operations = request.include_topic_authorized_operations;
    for topic in &mut topics {
        let is_denied = topic.error_code == ResponseError::TopicAuthorizationFailed.code();
        let name = topic.name.as_ref().filter(|_| with_operations && !is_denied);
        topic.topic_authorized_operations =
            name.map_or(NO_OPERATIONS, |it| access.operations(ResourceType::Topic, it));
        // The topic name is not nullable before version 12.
        if version < 12 && topic.name.is_none() {
            topic.name = Some(TopicName::default());
        }
    }
    let cluster_operations =
        access.cluster_operations(request.include_cluster_authorized_operations);
    MetadataResponse::default()
        .with_cluster_id(Some(StrBytes::from_string(state.identity.cluster_id.clone())))
        .with_topics(topics)
        .with_cluster_authorized_operations(cluster_operations)
}

/// Returns the requested topics, or `None` for all. In version 0, an empty list means all topics.
pub(super) fn wanted(version: i16, request: &MetadataRequest) -> Option<&[MetadataRequestTopic]> {
    request.topics.as_deref().filter(|topics| version > 0 || !topics.is_empty())
}

/// Deduplicates the requested topics, as Kafka does.
pub(super) fn deduplicate(
    topics: &[MetadataRequestTopic],
) -> impl Iterator<Item = &MetadataRequestTopic> {
    let mut seen = HashSet::new();
    topics.iter().filter(move |topic| seen.insert((name_of(topic), topic.topic_id)))
}

fn look_up(
    state: &BrokerState,
    topics: &Topics,
    wanted: &MetadataRequestTopic,
    may_create: bool,
) -> MetadataResponseTopic {
    let Some(name) = name_of(wanted) else {
        let id = Uuid::from_bytes(wanted.topic_id.into_bytes());
        return match topics.by_id(id) {
            Some(topic) => found(state, &topic),
            None => MetadataResponseTopic::default()
                .with_name(None)
                .with_topic_id(wanted.topic_id)
                .with_error_code(ResponseError::UnknownTopicId.code()),
        };
    };
    match find_or_create(state, topics, name.as_str(), may_create) {
        Ok(topic) => found(state, &topic),
        Err(api_error) => MetadataResponseTopic::default()
            .with_name(Some(name.clone()))
            .with_error_code(api_error.code),
    }
}

fn find_or_create(
    state: &BrokerState,
    topics: &Topics,
    name: &str,
    may_create: bool,
) -> Result<Arc<Topic>, ApiError> {
    if let Some(topic) = topics.by_name(name) {
        return Ok(topic);
    }
    let new = if name == OFFSETS_TOPIC {
        state.settings.groups.offsets_topic()
    } else {
        NewTopic {
            name: name.to_owned(),
            partition_count: state.settings.partition_count,
            ..NewTopic::default()
        }
    };
    if !(may_create && state.settings.auto_create_topics) {
        return Err(match topics.check_new(&new) {
            Err(error @ TopicError::Name { .. }) => ApiError::from(&error),
            _ => ResponseError::UnknownTopicOrPartition.into(),
        });
    }
    match topics.create(&new) {
        Ok(topic) => Ok(topic),
        Err(TopicError::Exists { .. }) => {
            topics.by_name(name).ok_or_else(|| ResponseError::LeaderNotAvailable.into())
        }
        Err(error) => Err(ApiError::from(&error)),
    }
}

fn found(state: &BrokerState, topic: &Topic) -> MetadataResponseTopic {
    let id = BrokerId(state.identity.node_id);
    let partition = |(index, log): (i32, Option<&alluvium_log_manager::Log>)| {
        let described = MetadataResponsePartition::default()
            .with_partition_index(index)
            .with_replica_nodes(vec![id]);
        match log {
            Some(log) => described
                .with_error_code(codes::NONE)
                .with_leader_id(id)
                .with_leader_epoch(leader_epoch(log).get())
                .with_isr_nodes(vec![id]),
            None => described
                .with_error_code(ResponseError::LeaderNotAvailable.code())
                .with_leader_id(BrokerId(-1))
                .with_offline_replicas(vec![id]),
        }
    };
    MetadataResponseTopic::default()
        .with_error_code(codes::NONE)
        .with_name(Some(TopicName(StrBytes::from_string(topic.name.to_string()))))
        .with_topic_id(uuid::Uuid::from_bytes(topic.id.into_bytes()))
        .with_is_internal(topic.is_internal())
        .with_partitions(topic.partitions().map(partition).collect())
}
