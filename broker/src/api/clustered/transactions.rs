//! Redirects the requests of transactional producers to their coordinators.
//!
//! These APIs must be advertised: `kafkajs` and `kafka-python` assume that every broker supports
//! the same APIs as their bootstrap broker.

use alluvium_metadata::MetadataImage;
use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, ApiKey, EndTxnRequest, EndTxnResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};

use crate::access::Access;
use crate::api::typed;
use crate::net::{Disconnect, Header, Reply};
use crate::topic::is_internal;

type Checked = Result<(), ResponseError>;

/// Responds with `NOT_COORDINATOR`, unless a check fails that Kafka runs before its coordinator.
pub(super) fn redirect(
    image: &MetadataImage,
    access: &Access<'_>,
    header: &Header,
    frame: &mut BytesMut,
) -> Result<Reply, Disconnect> {
    let version = header.version;
    match header.key {
        ApiKey::EndTxn => typed(header, frame, |request: EndTxnRequest| {
            EndTxnResponse::default()
                .with_error_code(code(access.transaction(&request.transactional_id)))
        }),
        ApiKey::AddOffsetsToTxn => typed(header, frame, |request: AddOffsetsToTxnRequest| {
            let checked = access
                .transaction(&request.transactional_id)
                .and_then(|()| access.group(&request.group_id));
            AddOffsetsToTxnResponse::default().with_error_code(code(checked))
        }),
        ApiKey::AddPartitionsToTxn if version >= 4 => {
            typed(header, frame, |request: AddPartitionsToTxnRequest| {
                if let Err(error) = access.cluster() {
                    return AddPartitionsToTxnResponse::default().with_error_code(error.code());
                }
                let results = request.transactions.into_iter().map(|it| {
                    let result = AddPartitionsToTxnResult::default()
                        .with_transactional_id(it.transactional_id);
                    result.with_topic_results(not_added(image, it.topics, |_| Ok(())))
                });
                AddPartitionsToTxnResponse::default().with_results_by_transaction(results.collect())
            })
        }
        ApiKey::AddPartitionsToTxn => typed(header, frame, |request: AddPartitionsToTxnRequest| {
            let checked = access.transaction(&request.v3_and_below_transactional_id);
            let topics = not_added(image, request.v3_and_below_topics, |name| {
                checked?;
                if is_internal(name) {
                    Err(ResponseError::TopicAuthorizationFailed)
                } else {
                    access.topic(name)
                }
            });
            AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics)
        }),
        ApiKey::TxnOffsetCommit => {
            typed(header, frame, |request| not_committed(image, access, request))
        }
        key => Err(Disconnect::Unsupported { key: key as i16, version }),
    }
}

fn code(checked: Checked) -> i16 {
    checked.err().unwrap_or(ResponseError::NotCoordinator).code()
}

fn exists(image: &MetadataImage, topic: &str, index: i32) -> Checked {
    image
        .topic(topic)
        .and_then(|it| it.partition(index))
        .map(drop)
        .ok_or(ResponseError::UnknownTopicOrPartition)
}

fn not_added(
    image: &MetadataImage,
    topics: Vec<AddPartitionsToTxnTopic>,
    check: impl Fn(&str) -> Checked,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let check = |topic: &AddPartitionsToTxnTopic| -> Vec<_> {
        let allowed = check(&topic.name);
        topic
            .partitions
            .iter()
            .map(|&index| (index, allowed.and(exists(image, &topic.name, index))))
            .collect()
    };
    let checked: Vec<_> = topics.iter().map(check).collect();
    // The coordinator adds all partitions or none.
    let is_valid = checked.iter().flatten().all(|it| it.1.is_ok());
    let others = if is_valid { Ok(()) } else { Err(ResponseError::OperationNotAttempted) };
    let results = topics.into_iter().zip(checked).map(|(topic, checked)| {
        let partitions = checked.into_iter().map(|(index, own)| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(index)
                .with_partition_error_code(code(own.and(others)))
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name)
            .with_results_by_partition(partitions.collect())
    });
    results.collect()
}

fn not_committed(
    image: &MetadataImage,
    access: &Access<'_>,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let checked = access
        .transaction(&request.transactional_id)
        .and_then(|()| access.group(&request.group_id));
    let topics = request.topics.into_iter().map(|topic| {
        let allowed = checked.and_then(|()| access.topic(&topic.name));
        let partitions = topic.partitions.iter().map(|it| it.partition_index).map(|index| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code(allowed.and(exists(image, &topic.name, index))))
        });
        TxnOffsetCommitResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}
