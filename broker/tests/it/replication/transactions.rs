//! Broker 1 leads, and the test is the transaction coordinator.

use std::io::Write;

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    ApiVersionsRequest, DescribeProducersRequest, EndTxnRequest, ProduceRequest, TransactionalId,
    TxnOffsetCommitRequest, WriteTxnMarkersRequest,
};

use super::fixture::{Fixture, Peer, acks_all, at, consume, outcome, produced};
use crate::client::{Client, TIME, batch_with, name, of_producer};

const PRODUCER: i64 = 42;
const CONCURRENT_TRANSACTIONS: i16 = 51;

fn transactional(epoch: i16, sequence: i32) -> ProduceRequest {
    let settings = of_producer(PRODUCER, epoch, sequence);
    acks_all(batch_with(settings.transactional(true), TIME, &["a"]))
        .with_transactional_id(Some(TransactionalId("tx".into())))
}

/// Reads an `AddPartitionsToTxn` request and returns its producer epoch and `verify_only`.
fn asked(coordinator: &mut Peer) -> (i16, bool) {
    let transaction = coordinator.receive::<AddPartitionsToTxnRequest>().transactions.remove(0);
    assert_eq!(
        (transaction.producer_id.0, &transaction.topics[0].partitions[..]),
        (PRODUCER, &[0][..])
    );
    (transaction.producer_epoch, transaction.verify_only)
}

fn answer(coordinator: &mut Peer, code: i16) {
    let partition = AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code);
    let topic = AddPartitionsToTxnTopicResult::default()
        .with_name(name("t"))
        .with_results_by_partition(vec![partition]);
    let result = AddPartitionsToTxnResult::default().with_topic_results(vec![topic]);
    coordinator
        .reply(&AddPartitionsToTxnResponse::default().with_results_by_transaction(vec![result]));
}

/// Writes a marker and returns the error code.
fn mark(client: &mut Client, epoch: i16, commits: bool, transaction_version: u8) -> i16 {
    send_marker(client, epoch, commits, transaction_version);
    client.receive::<WriteTxnMarkersRequest>(1).markers[0].topics[0].partitions[0].error_code
}

fn send_marker(client: &mut Client, epoch: i16, commits: bool, transaction_version: u8) {
    let topic =
        WritableTxnMarkerTopic::default().with_name(name("t")).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(PRODUCER.into())
        .with_producer_epoch(epoch)
        .with_transaction_result(commits)
        .with_topics(vec![topic]);
    let mut frame = client.frame(1, &WriteTxnMarkersRequest::default().with_markers(vec![marker]));
    if transaction_version == 2 {
        // Request version 2 adds one byte before the two empty lists of tagged fields.
        frame.insert(frame.len() - 2, transaction_version);
        (frame[3], frame[7]) = (frame[3] + 1, 2);
    }
    client.socket.write_all(&frame).unwrap();
}

#[test]
fn a_batch_that_overtakes_the_previous_commit_marker_is_appended_after_it() {
    // The markers are much newer than the records, which must not roll a segment.
    let cluster = Fixture::start(1, &[1], &["log.roll.hours=1000000"]);
    let (mut producer, mut other) = (cluster.broker.client(), cluster.broker.client());
    producer.send(12, &transactional(0, 0));
    let coordinator = &mut cluster.accept();
    assert_eq!(asked(coordinator), (0, false));
    answer(coordinator, 0);
    assert_eq!(produced(&mut producer).base_offset, 0);
    // An open transaction needs no second confirmation.
    assert_eq!(outcome(&mut producer, &transactional(0, 1)).base_offset, 1);

    // The producer has committed and started its next transaction, but the marker is late.
    producer.send(12, &transactional(1, 0));
    assert_eq!(asked(coordinator), (1, false));
    assert_eq!(other.fetch("t", 0).high_watermark, 2);
    assert_eq!(mark(&mut other, 1, true, 2), 0);
    answer(coordinator, 0);
    assert_eq!(produced(&mut producer).base_offset, 3);
    // A repeated commit marker must not commit the new transaction.
    assert_eq!(mark(&mut other, 1, true, 2), 47);

    let topic = TopicRequest::default().with_name(name("t")).with_partition_indexes(vec![0]);
    let described = other.call(0, &DescribeProducersRequest::default().with_topics(vec![topic]));
    let state = &described.topics[0].partitions[0].active_producers[0];
    assert_eq!((state.producer_epoch, state.current_txn_start_offset), (1, 3));
    assert_eq!(mark(&mut other, 2, false, 2), 0);
    let read = other.fetch_one(18, &consume([at(0, 0)]).with_isolation_level(1));
    let aborted: Vec<_> =
        read.aborted_transactions.unwrap().iter().map(|it| it.first_offset).collect();
    assert_eq!((read.last_stable_offset, aborted), (5, vec![3]));
}

#[test]
fn the_wait_of_a_marker_for_a_follower_ends_when_the_coordinator_leaves() {
    let patient = ["request.timeout.ms=600000", "replica.lag.time.max.ms=600000"];
    let cluster = Fixture::start(1, &[1, 2], &patient);
    let mut coordinator = cluster.broker.client();
    send_marker(&mut coordinator, 0, false, 1);
    coordinator.socket.shutdown(std::net::Shutdown::Write).unwrap();
    assert!(coordinator.is_closed());
}

#[test]
fn an_append_succeeds_once_the_previous_transaction_has_ended() {
    let cluster = Fixture::start(1, &[1], &[]);
    let mut producer = cluster.broker.client();
    producer.send(12, &transactional(0, 0));
    let mut coordinator = cluster.accept();
    let script = std::thread::spawn(move || {
        for code in [CONCURRENT_TRANSACTIONS, CONCURRENT_TRANSACTIONS, 0] {
            asked(&mut coordinator);
            answer(&mut coordinator, code);
        }
    });
    // On a slow machine the leader's retries run out, and the producer takes over.
    let mut result = produced(&mut producer);
    while result.error_code == CONCURRENT_TRANSACTIONS {
        result = outcome(&mut producer, &transactional(0, 0));
    }
    assert_eq!((result.error_code, result.base_offset), (0, 0));
    script.join().unwrap();
}

#[test]
fn an_older_producer_is_verified_and_cannot_start_a_hanging_transaction() {
    let cluster = Fixture::start(1, &[1], &[]);
    let mut producer = cluster.broker.client();
    assert_eq!(
        outcome(&mut producer, &transactional(0, 0).with_transactional_id(None)).error_code,
        53
    );
    producer.send(10, &transactional(0, 0));
    let coordinator = &mut cluster.accept();
    for (code, translated) in [(120, 48), (90, 47), (16, 19), (CONCURRENT_TRANSACTIONS, 19)] {
        assert_eq!(asked(coordinator), (0, true));
        answer(coordinator, code);
        assert_eq!(produced(&mut producer).error_code, translated);
        producer.send(10, &transactional(0, 0));
    }
    // The transaction is aborted between its verification and the append.
    asked(coordinator);
    assert_eq!(mark(&mut cluster.broker.client(), 0, false, 1), 0);
    answer(coordinator, 0);
    assert_eq!(produced(&mut producer).error_code, 48);
    assert_eq!(producer.fetch("t", 0).high_watermark, 1);
}

#[test]
fn an_unreplicated_marker_is_not_acknowledged() {
    let cluster = Fixture::start(1, &[1, 2], &["request.timeout.ms=20"]);
    assert_eq!(mark(&mut cluster.broker.client(), 1, true, 2), 7);
    cluster.elect(2, 1);
    assert_eq!(mark(&mut cluster.broker.client(), 1, true, 2), 6);
}

#[test]
fn coordinator_apis_are_advertised_and_redirect_the_producer() {
    let cluster = Fixture::start(1, &[1], &[]);
    let mut client = cluster.broker.client();
    let apis = client.call(0, &ApiVersionsRequest::default()).api_keys;
    assert!((24..=28).all(|key| apis.iter().any(|api| api.api_key == key)));
    let topic = AddPartitionsToTxnTopic::default().with_name(name("t")).with_partitions(vec![0]);
    let transaction = AddPartitionsToTxnTransaction::default().with_topics(vec![topic.clone()]);
    let batched = AddPartitionsToTxnRequest::default().with_transactions(vec![transaction]);
    let add = AddPartitionsToTxnRequest::default().with_v3_and_below_topics(vec![topic]);
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![TxnOffsetCommitRequestPartition::default()]);
    let commit = TxnOffsetCommitRequest::default().with_topics(vec![topic]);
    for version in 0..=5 {
        let added = client.call(version.min(3), &add).results_by_topic_v3_and_below;
        let verified = client.call(version.max(4), &batched).results_by_transaction;
        let codes = [
            added[0].results_by_partition[0].partition_error_code,
            verified[0].topic_results[0].results_by_partition[0].partition_error_code,
            client.call(version.min(4), &AddOffsetsToTxnRequest::default()).error_code,
            client.call(version, &EndTxnRequest::default()).error_code,
            client.call(version, &commit).topics[0].partitions[0].error_code,
        ];
        assert_eq!(codes, [16; 5]);
    }
}

#[test]
fn a_remote_fetch_lists_a_transaction_that_a_later_segment_aborted() {
    let bucket = crate::tiered::Bucket::new();
    let cluster = Fixture::start(1, &[1], &bucket.settings());
    let enable =
        alluvium_metadata::Message::topic_config("t", "remote.storage.enable", Some("true"));
    cluster.quorum.commit([enable]);
    let client = &mut cluster.broker.client();
    client.send(12, &transactional(0, 0));
    let coordinator = &mut cluster.accept();
    asked(coordinator);
    answer(coordinator, 0);
    assert_eq!((produced(client).base_offset, mark(client, 1, false, 2)), (0, 0));
    testkit::eventually(|| crate::list_offsets::ask(client, 10, -4).offset == 2);
    let request = consume([at(0, 0)]).with_max_wait_ms(super::fixture::FOREVER_MS);
    assert_eq!(client.fetch_one(18, &request).aborted_transactions, None);
    let aborted =
        client.fetch_one(18, &request.with_isolation_level(1)).aborted_transactions.unwrap();
    assert_eq!((aborted[0].producer_id.0, aborted[0].first_offset), (PRODUCER, 0));
}
