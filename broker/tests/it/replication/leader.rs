//! Broker 1 leads, and the test fetches as its follower.

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_metadata::Message;
use bytes::Bytes;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    DeleteRecordsRequest, FetchRequest, OffsetForLeaderEpochRequest, ProduceRequest,
};
use testkit::eventually;

use super::fixture::{
    FOREVER_MS, Fixture, ID, acks_all, at, change, consume, outcome, produced, replicate, size,
    write,
};
use crate::client::{Client, TestBroker, batch, batch_of, batch_with, delete_records, name};
use crate::list_offsets::list_offsets;

const PATIENT: &str = "replica.lag.time.max.ms=600000";

fn latest(client: &mut Client, version: i16, replica_id: i32) -> (i16, i64) {
    let request = list_offsets(replica_id, -1);
    let found = client.call(version, &request).topics.remove(0).partitions.remove(0);
    (found.error_code, found.offset)
}

#[test]
fn an_append_and_its_duplicate_wait_for_the_follower() {
    let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
    let mut client = cluster.broker.client();
    let request = acks_all(batch_of(5, 0, 0, &["a", "b"])).with_timeout_ms(20);
    assert_eq!(outcome(&mut client, &request).error_code, 7);
    assert!(size(&cluster.follow(0)) > 0);
    assert_eq!(outcome(&mut client, &request).error_code, 7);
    assert_eq!(size(&client.fetch("t", 0)), 0);
    assert_eq!(cluster.follow(2).high_watermark, 2);
    let duplicate = outcome(&mut client, &request);
    assert_eq!((duplicate.error_code, duplicate.base_offset), (0, 0));
    assert_eq!(latest(&mut client, 7, 2), (0, 2));
}

#[test]
fn pipelined_appends_hold_no_request_memory_and_are_answered_in_order() {
    let budget = ["queued.max.request.bytes=300000", "socket.request.max.bytes=150000", PATIENT];
    let cluster = Fixture::without_java(1, &[1, 2], &budget);
    let (mut producer, mut other) = (cluster.broker.client(), cluster.broker.client());
    for acks in [-1, -1, 1, -1, -1, -1, 0] {
        producer.send(12, &acks_all(batch(&[&"x".repeat(100_000)])).with_acks(acks));
    }
    producer.send(18, &consume([at(0, 7)]));
    eventually(|| latest(&mut other, 7, 2) == (0, 7));
    for offset in 0..6 {
        cluster.follow(offset + 1);
        let result = produced(&mut producer);
        assert_eq!((result.error_code, result.base_offset), (0, offset));
    }
    assert_eq!(producer.receive::<FetchRequest>(18).responses[0].partitions[0].high_watermark, 6);
}

#[test]
fn appends_are_not_pipelined_while_a_java_broker_is_registered() {
    let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
    let (mut producer, mut other) = (cluster.broker.client(), cluster.broker.client());
    producer.send(12, &acks_all(batch(&["first"])));
    producer.send(12, &acks_all(batch(&["last"])).with_acks(1));
    eventually(|| latest(&mut other, 7, 2).1 > 0);
    assert_eq!(outcome(&mut other, &acks_all(batch(&["other"])).with_acks(1)).base_offset, 1);
    cluster.follow(1);
    assert_eq!((produced(&mut producer).base_offset, produced(&mut producer).base_offset), (0, 2));
}

#[test]
fn losing_the_leadership_fails_waiting_requests_and_names_the_new_leader() {
    let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
    let (mut producer, mut consumer) = (cluster.broker.client(), cluster.broker.client());
    consumer
        .send(18, &consume([at(0, 0).with_current_leader_epoch(0)]).with_max_wait_ms(FOREVER_MS));
    producer.send(12, &acks_all(batch(&["a"])));
    eventually(|| size(&cluster.follow(0)) > 0);
    cluster.elect(2, 1);
    let port = i32::from(cluster.peer.local_addr().unwrap().port());

    let response = producer.receive::<ProduceRequest>(12);
    let result = &response.responses[0].partition_responses[0];
    assert_eq!((result.error_code, result.current_leader.leader_id.0), (6, 2));
    assert_eq!(response.node_endpoints[0].port, port);
    let response = consumer.receive::<FetchRequest>(18);
    let result = &response.responses[0].partitions[0];
    assert_eq!((result.error_code, result.current_leader.leader_epoch), (74, 1));
    assert_eq!(response.node_endpoints[0].port, port);
}

#[test]
fn deleting_the_topic_fails_a_waiting_append() {
    let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
    let mut producer = cluster.broker.client();
    producer.send(12, &acks_all(batch(&["a"])));
    eventually(|| size(&cluster.follow(0)) > 0);
    cluster.quorum.commit([Message::remove_topic(ID)]);
    assert_eq!(produced(&mut producer).error_code, 6);
    assert_eq!((cluster.follow(0).error_code, producer.fetch("t", 0).error_code), (100, 3));
}

#[test]
fn the_isr_shrinks_and_expands_and_its_minimum_is_enforced() {
    let cluster = Fixture::start(1, &[1, 2], &["replica.lag.time.max.ms=200"]);
    let mut client = cluster.broker.client();
    assert_eq!(outcome(&mut client, &acks_all(batch(&["a"]))).error_code, 0);
    cluster.quorum.commit([Message::topic_config("t", "min.insync.replicas", Some("2"))]);
    eventually(|| {
        outcome(&mut client, &acks_all(batch(&["b"])).with_timeout_ms(0)).error_code == 19
    });
    assert_eq!(client.metadata("t").partitions[0].isr_nodes, [1]);

    write(&mut client, 0, batch(&["c"]));
    let end = latest(&mut client, 7, 2).1;
    assert!(latest(&mut client, 7, -1).1 < end);
    let mut consumer = cluster.broker.client();
    consumer.send(18, &consume([at(0, end - 1)]).with_max_wait_ms(FOREVER_MS));
    cluster.follow(end);
    assert_eq!(consumer.receive::<FetchRequest>(18).responses[0].partitions[0].high_watermark, end);
    eventually(|| client.metadata("t").partitions[0].isr_nodes == [1, 2]);
}

#[test]
fn isr_changes_are_batched_and_resent_after_a_failure() {
    let cluster = Fixture::start(20, &[1], &[PATIENT]);
    cluster.quorum.state().refuses_isr_changes = true;
    let add = |index| change().with("PartitionId", index).with("Replicas", vec![1, 2]);
    cluster.quorum.commit((0..20).map(add));
    let mut client = cluster.broker.client();
    eventually(|| {
        client.call(18, &replicate((0..20).map(|index| at(index, 0))));
        cluster.quorum.state().isr_batch_sizes.contains(&20)
    });
    cluster.quorum.state().refuses_isr_changes = false;
    eventually(|| client.metadata("t").partitions.iter().all(|it| it.isr_nodes == [1, 2]));
}

#[test]
fn a_new_epoch_fences_fetches_and_withholds_the_latest_offset() {
    let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
    let mut client = cluster.broker.client();
    write(&mut client, 0, batch(&["a"]));
    cluster.elect(1, 1);
    write(&mut client, 0, batch(&["b"]));

    let in_epoch = |epoch| replicate([at(0, 2).with_current_leader_epoch(epoch)]);
    let mut restarted = in_epoch(1);
    restarted.replica_state.replica_epoch -= 1;
    let codes =
        [in_epoch(0), in_epoch(2), restarted].map(|it| client.fetch_one(18, &it).error_code);
    assert_eq!(codes, [74, 75, 6]);
    let diverged = replicate([at(0, 2).with_last_fetched_epoch(0)]).with_max_wait_ms(FOREVER_MS);
    let end = client.fetch_one(18, &diverged).diverging_epoch;
    assert_eq!((end.epoch, end.end_offset), (0, 1));
    let topic = OffsetForLeaderTopic::default()
        .with_topic(name("t"))
        .with_partitions(vec![OffsetForLeaderPartition::default()]);
    let response = client.call(4, &OffsetForLeaderEpochRequest::default().with_topics(vec![topic]));
    assert_eq!(response.topics[0].partitions[0].end_offset, 1);

    assert_eq!((latest(&mut client, 7, -1), latest(&mut client, 4, -1)), ((78, -1), (5, -1)));
    cluster.follow(1);
    assert_eq!(latest(&mut client, 7, -1), (0, 1));
}

#[test]
fn delete_records_waits_for_the_followers_log_start() {
    let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
    let mut client = cluster.broker.client();
    write(&mut client, 0, batch(&["a", "b"]));
    cluster.follow(2);
    let request = delete_records("t", 1);
    assert_eq!(client.call(2, &request).topics[0].partitions[0].error_code, 7);
    assert_eq!(cluster.follow(2).log_start_offset, 1);
    client.send(2, &request.with_timeout_ms(FOREVER_MS));
    cluster.broker.client().fetch_one(18, &replicate([at(0, 2).with_log_start_offset(1)]));
    assert_eq!(client.receive::<DeleteRecordsRequest>(2).topics[0].partitions[0].low_watermark, 1);
}

#[test]
fn the_high_watermark_is_checkpointed_and_survives_a_restart() {
    let often =
        ["log.initial.task.delay.ms=0", "replica.high.watermark.checkpoint.interval.ms=1", PATIENT];
    let cluster = Fixture::start(1, &[1, 2], &often);
    for value in ["committed", "uncommitted"] {
        write(&mut cluster.broker.client(), 0, batch(&[value]));
    }
    cluster.follow(1);
    let path = cluster.disk.path().join("replication-offset-checkpoint");
    eventually(|| std::fs::read_to_string(&path).is_ok_and(|text| text.contains("t 0 1\n")));
    assert!(cluster.broker.stop());
    cluster.quorum.commit([change().with("Leader", 1)]);
    let settings = crate::cluster::settings(&cluster.quorum, 1, cluster.disk.path(), &[PATIENT]);
    let broker = TestBroker::with_settings(settings);
    assert_eq!(broker.client().fetch("t", 0).high_watermark, 1);
}

/// KAFKA-15591: the first batch arrived before the leader was ready, and the second one after.
#[test]
fn a_second_batch_cannot_overtake_the_first_in_a_new_partition() {
    let cluster = Fixture::start(1, &[2, 1], &[PATIENT]);
    let mut client = cluster.broker.client();
    let mut send = |sequence| {
        outcome(&mut client, &acks_all(batch_of(5, 0, sequence, &["a"])).with_acks(1)).error_code
    };
    assert_eq!([0, 1].map(&mut send), [6, 6]);
    cluster.elect(1, 1);
    assert_eq!([1, 0, 1].map(&mut send), [45, 0, 0]);
}

#[test]
fn a_committed_append_is_acknowledged_after_the_leader_resigns() {
    let cluster = Fixture::without_java(2, &[1, 2], &[PATIENT]);
    let (mut producer, mut other) = (cluster.broker.client(), cluster.broker.client());
    let mut blocker = acks_all(batch(&["a"]));
    blocker.topic_data[0].partition_data[0].index = 1;
    for request in [blocker, acks_all(batch(&["committed"])), acks_all(batch(&["not"]))] {
        producer.send(12, &request);
    }
    eventually(|| latest(&mut other, 7, 2) == (0, 2));
    cluster.follow(1);
    cluster.elect(2, 1);
    other.fetch_one(18, &replicate([at(1, 1)]));
    assert_eq!([(); 3].map(|()| produced(&mut producer).error_code), [0, 0, 6]);
}

/// Builds a batch that is recent enough for its producer not to expire at startup.
fn recent(producer: i64, sequence: i32, values: &[&str]) -> Bytes {
    batch_with(crate::client::of_producer(producer, 0, sequence), SystemClock.now().get(), values)
}

#[test]
fn five_unacknowledged_batches_are_deduplicated_after_a_restart() {
    let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
    let mut client = cluster.broker.client();
    for sequence in 0..5 {
        write(&mut client, 0, recent(5, sequence, &["a"]));
        write(&mut client, 0, recent(6, sequence, &["b"]));
    }
    assert!(cluster.broker.stop());
    cluster.quorum.commit([change().with("Leader", 1)]);
    let settings = crate::cluster::settings(&cluster.quorum, 1, cluster.disk.path(), &[PATIENT]);
    let broker = TestBroker::with_settings(settings);
    let retry = |sequence, values: &[&str]| {
        let result = outcome(
            &mut broker.client(),
            &acks_all(recent(5, sequence, values)).with_timeout_ms(0),
        );
        (result.error_code, result.base_offset)
    };
    assert_eq!(retry(0, &["a"]), (7, -1));
    broker.client().fetch_one(18, &replicate([at(0, 10)]));
    for sequence in 0..5 {
        assert_eq!(retry(sequence, &["a"]), (0, 2 * i64::from(sequence)));
    }
    assert_eq!([retry(1, &["a", "b"]), retry(6, &["a"])], [(45, -1); 2]);
}

/// The checkpoints stay writable, as on a nearly full disk, so only the append notices.
#[test]
fn a_leader_that_cannot_write_goes_offline_unless_it_is_the_last_in_sync_replica() {
    for (replicas, fetch_error) in [(&[1][..], false), (&[1, 2], true)] {
        let cluster = Fixture::start(1, replicas, &[PATIENT, "log.roll.ms=1"]);
        let mut client = cluster.broker.client();
        write(&mut client, 0, batch(&["a"]));
        std::fs::create_dir(cluster.disk.path().join("t-0/00000000000000000001.log")).unwrap();
        let rolling = acks_all(recent(5, 0, &["b"])).with_acks(1);
        assert_eq!(outcome(&mut client, &rolling).error_code, 56);
        assert_eq!(client.fetch("t", 0).error_code != 0, fetch_error);
        let offline = || cluster.quorum.state().heartbeats.last().unwrap().offline_log_dirs.len();
        eventually(|| offline() == replicas.len() - 1);
    }
}
