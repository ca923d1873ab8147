//! Redirects the requests of transactional producers to their coordinators.
//!
//! These APIs must be advertised: `kafkajs` and `kafka-python` assume that every broker supports
//! the same APIs as their bootstrap broker.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey,
    EndTxnResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use crate::api::{encode, typed};
use crate::net::{Disconnect, Header, Reply};

/// Responds with `NOT_COORDINATOR`.
pub(super) fn redirect(header: &Header, frame: &mut BytesMut) -> Result<Reply, Disconnect> {
    let (version, code) = (header.version, ResponseError::NotCoordinator.code());
    match header.key {
        ApiKey::EndTxn => encode(header, version, &EndTxnResponse::default().with_error_code(code)),
        ApiKey::AddOffsetsToTxn => {
            encode(header, version, &AddOffsetsToTxnResponse::default().with_error_code(code))
        }
        ApiKey::AddPartitionsToTxn if version >= 4 => {
            encode(header, version, &AddPartitionsToTxnResponse::default().with_error_code(code))
        }
        ApiKey::AddPartitionsToTxn => typed(header, frame, |request: AddPartitionsToTxnRequest| {
            let topics = request.v3_and_below_topics.into_iter().map(|it| not_added(it, code));
            AddPartitionsToTxnResponse::default()
                .with_results_by_topic_v3_and_below(topics.collect())
        }),
        ApiKey::TxnOffsetCommit => typed(header, frame, |request: TxnOffsetCommitRequest| {
            let topics = request.topics.into_iter().map(|it| not_committed(it, code));
            TxnOffsetCommitResponse::default().with_topics(topics.collect())
        }),
        key => Err(Disconnect::Unsupported { key: key as i16, version }),
    }
}

fn not_added(topic: AddPartitionsToTxnTopic, code: i16) -> AddPartitionsToTxnTopicResult {
    let failed = AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code);
    let results = topic.partitions.iter().map(|&index| failed.clone().with_partition_index(index));
    AddPartitionsToTxnTopicResult::default()
        .with_name(topic.name)
        .with_results_by_partition(results.collect())
}

fn not_committed(topic: TxnOffsetCommitRequestTopic, code: i16) -> TxnOffsetCommitResponseTopic {
    let failed = TxnOffsetCommitResponsePartition::default().with_error_code(code);
    let results =
        topic.partitions.iter().map(|it| failed.clone().with_partition_index(it.partition_index));
    TxnOffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(results.collect())
}
