//! `DescribeTopicPartitions`: the topics of a Metadata response in pages, with their ELR.
//!
//! Source: `DescribeTopicPartitionsRequestHandler` and `KRaftMetadataCache` in Kafka.

use std::collections::BTreeSet;

use alluvium_metadata::{MetadataImage, ResourceType};
use alluvium_segment::validate_topic;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition as Partition,
    DescribeTopicPartitionsResponseTopic as Topic,
};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    BrokerId, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
};

use crate::access::Access;
use crate::topic::is_internal;

/// Kafka's default `max.request.partition.size.limit`.
const MAX_PARTITIONS: usize = 2000;

/// Describes one page. `all` names every topic, and `image` is empty on a standalone broker.
pub(super) fn respond<'a>(
    access: &Access<'_>,
    request: &'a DescribeTopicPartitionsRequest,
    all: impl Iterator<Item = &'a str>,
    describe: impl Fn(&str) -> Option<MetadataResponseTopic>,
    image: &MetadataImage,
) -> DescribeTopicPartitionsResponse {
    let (first, first_index) = start(request);
    let listed = request.topics.iter().map(|it| &**it.name);
    let wants_all = request.topics.is_empty();
    let visible = all.filter(|name| access.allows(ResourceType::Topic, name));
    let mut names: BTreeSet<_> =
        if wants_all { visible.collect() } else { listed.clone().collect() };
    if first_index < 0 || (request.cursor.is_some() && !wants_all && !names.contains(first)) {
        let invalid = listed.map(|name| failed(name, ResponseError::InvalidRequest));
        return DescribeTopicPartitionsResponse::default().with_topics(invalid.collect());
    }
    names.retain(|name| *name >= first);
    let denied: Vec<_> =
        names.extract_if(.., |name| !wants_all && access.topic(name).is_err()).collect();
    let mut response = page(request, &names, describe, image);
    for topic in &mut response.topics {
        let name = topic.name.as_deref().map_or("", |it| &**it);
        topic.topic_authorized_operations = access.operations(ResourceType::Topic, name);
    }
    let deny = |name| failed(name, ResponseError::TopicAuthorizationFailed).with_is_internal(false);
    response.topics.extend(denied.into_iter().map(deny));
    response
}

/// Describes `names`, which start at the cursor, up to the partition limit.
fn page(
    request: &DescribeTopicPartitionsRequest,
    names: &BTreeSet<&str>,
    describe: impl Fn(&str) -> Option<MetadataResponseTopic>,
    image: &MetadataImage,
) -> DescribeTopicPartitionsResponse {
    let ((first, first_index), wants_all) = (start(request), request.topics.is_empty());
    let mut response = DescribeTopicPartitionsResponse::default();
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let mut left = limit.clamp(1, MAX_PARTITIONS);
    for &name in names {
        let next =
            |index| Cursor::default().with_topic_name(wire(name)).with_partition_index(index);
        if left == 0 {
            return response.with_next_cursor(Some(next(0)));
        }
        let Some(mut found) = describe(name) else {
            let error = match validate_topic(name) {
                Ok(()) => ResponseError::UnknownTopicOrPartition,
                Err(_) => ResponseError::InvalidTopicException,
            };
            response.topics.extend((!wants_all).then(|| failed(name, error)));
            continue;
        };
        found.partitions.retain(|it| name != first || it.partition_index >= first_index);
        let rest = found.partitions.get(left).map(|it| next(it.partition_index));
        found.partitions.truncate(left);
        left -= found.partitions.len();
        response.topics.push(convert(name, found, image));
        if rest.is_some() {
            return response.with_next_cursor(rest);
        }
    }
    response
}

/// Returns the topic and the partition at which the page starts.
fn start(request: &DescribeTopicPartitionsRequest) -> (&str, i32) {
    request.cursor.as_ref().map_or(("", 0), |it| (&**it.topic_name, it.partition_index))
}

fn convert(name: &str, topic: MetadataResponseTopic, image: &MetadataImage) -> Topic {
    let partitions = topic.partitions.into_iter().map(|it| {
        let state = image.topic(name).and_then(|topic| topic.partition(it.partition_index));
        let ids =
            |ids: Option<&Vec<i32>>| ids.into_iter().flatten().map(|id| BrokerId(*id)).collect();
        Partition::default()
            .with_partition_index(it.partition_index)
            .with_leader_id(it.leader_id)
            .with_leader_epoch(it.leader_epoch)
            .with_replica_nodes(it.replica_nodes)
            .with_isr_nodes(it.isr_nodes)
            .with_offline_replicas(it.offline_replicas)
            .with_eligible_leader_replicas(Some(ids(state.map(|it| &it.elr))))
            .with_last_known_elr(Some(ids(state.map(|it| &it.last_known_elr))))
    });
    Topic::default()
        .with_name(topic.name)
        .with_topic_id(topic.topic_id)
        .with_is_internal(topic.is_internal)
        .with_partitions(partitions.collect())
}

fn failed(name: &str, error: ResponseError) -> Topic {
    let topic = Topic::default().with_name(Some(wire(name))).with_is_internal(is_internal(name));
    topic.with_error_code(error.code())
}

fn wire(name: &str) -> TopicName {
    TopicName(name.to_owned().into())
}
