//! Broker 1 while its disk, its controller or its partitions are in trouble.

use std::fs;

use alluvium_metadata::{Message, Struct, schemas};
use alluvium_record_format::{BatchSettings, LeaderEpoch, Offset, Uuid};
use bytes::Bytes;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{
    AlterConfigsRequest, ApiKey, FetchRequest, IncrementalAlterConfigsRequest, MetadataRequest,
};
use testkit::eventually;

use super::fixture::{FOREVER_MS, Fixture, ID, acks_all, at, change, consume, outcome, write};
use super::follower::{positions, record, respond};
use crate::client::{TIME, TestBroker, alter_config, batch, batch_of, batch_with, encode_batch};
use crate::cluster::settings;
use crate::controller::Quorum;
use crate::list_offsets::ask;

const PATIENT: &str = "replica.lag.time.max.ms=600000";

fn offline_dirs(quorum: &Quorum) -> usize {
    quorum.state().heartbeats.last().unwrap().offline_log_dirs.len()
}

#[test]
fn an_isr_change_after_a_cleared_elr_has_the_controllers_epoch() {
    for topic in ["t", ""] {
        let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
        cluster.quorum.commit([
            change().with("Isr", vec![1]).with("EligibleLeaderReplicas", vec![2]),
            Message::new(&schemas::CLEAR_ELR_RECORD).with("TopicName", topic),
        ]);
        eventually(|| {
            cluster.follow(0).error_code == 0 && !cluster.quorum.state().isr_epochs.is_empty()
        });
        assert_eq!(cluster.quorum.state().isr_epochs[0], 2);
    }
}

#[test]
fn min_insync_replicas_cannot_change_while_it_would_strand_a_partition() {
    const KEY: &str = "min.insync.replicas";
    let cluster = Fixture::start(1, &[2, 1], &[]);
    let offline = change().with("Leader", -1).with("Isr", Vec::<i32>::new());
    cluster.quorum.commit([
        Message::topic_config("t", KEY, Some("2")),
        offline.with("EligibleLeaderReplicas", vec![2]),
    ]);
    let mut client = cluster.broker.client();
    eventually(|| client.set_config("t", KEY, "1") == 44);
    let mut call =
        |request: IncrementalAlterConfigsRequest| client.call(1, &request).responses.remove(0);
    let refusal = call(alter_config("t", KEY, 1, None)).error_message.unwrap();
    assert!(refusal.contains("t-0 has no leader") && refusal.contains("[2]"), "{refusal:?}");
    let mut default = alter_config("", KEY, 0, Some("1"));
    default.resources[0].resource_type = 4;
    assert_eq!(call(default).error_code, 44);
    for (topic, key) in [("t", KEY), ("t", "retention.ms"), ("__transaction_state", KEY)] {
        assert_eq!(call(alter_config(topic, key, 0, Some("2"))).error_code, 0, "{topic} {key}");
    }
    let omitting = AlterConfigsResource::default().with_resource_type(2);
    let omitting = vec![omitting.with_resource_name("t".into())];
    let response = client.call(2, &AlterConfigsRequest::default().with_resources(omitting));
    assert_eq!(response.responses[0].error_code, 44);
    cluster.quorum.commit([change().with("Leader", 2).with("Isr", vec![2])]);
    eventually(|| client.set_config("t", KEY, "1") == 0);
}

#[test]
fn a_leader_that_cannot_read_goes_offline_unless_it_is_the_last_in_sync_replica() {
    for replicas in [&[1][..], &[1, 2]] {
        let extra = [PATIENT, "log.roll.ms=1"];
        let Fixture { broker, quorum, disk, .. } = Fixture::start(1, replicas, &extra);
        for time in [0, 10, 20] {
            let settings = BatchSettings::new(Offset::new(0));
            write(&mut broker.client(), 0, batch_with(settings, TIME + time, &["a"]));
        }
        assert!(broker.stop());
        // A sealed segment is opened by its first read.
        let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path(), &extra));
        let segment = disk.path().join(format!("t-0/{:020}.log", 1));
        fs::remove_file(&segment).unwrap();
        fs::create_dir(&segment).unwrap();
        let request = if replicas.len() == 1 {
            consume([at(0, 1)])
        } else {
            super::fixture::replicate([at(0, 1)])
        };
        assert_eq!(broker.client().fetch_one(18, &request).error_code, 56);
        assert_eq!(broker.client().fetch("t", 3).error_code != 0, replicas.len() > 1);
        eventually(|| offline_dirs(&quorum) == replicas.len() - 1);
    }
}

#[test]
fn a_follower_that_cannot_write_goes_offline() {
    let cluster = Fixture::start(1, &[2, 1], &["log.roll.ms=1"]);
    let leader = &mut cluster.accept();
    positions(leader);
    respond(leader, vec![record(0)]);
    positions(leader);
    fs::create_dir(cluster.disk.path().join("t-0/00000000000000000001.log")).unwrap();
    let settings = BatchSettings::new(Offset::new(1)).leader_epoch(LeaderEpoch::new(0));
    let rolling = encode_batch(settings, [crate::client::record(b"b", TIME + 10)]);
    respond(leader, vec![PartitionData::default().with_records(Some(rolling.into()))]);
    eventually(|| offline_dirs(&cluster.quorum) == 1);
}

#[test]
fn a_follower_replicates_old_message_formats() {
    // One magic 1 message with offset 0, timestamp 1 and the value `a`.
    let old = &[
        0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 23, 216, 112, 169, 215, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 255,
        255, 255, 255, 0, 0, 0, 1, 97,
    ];
    let cluster = Fixture::start(1, &[2, 1], &[]);
    let leader = &mut cluster.accept();
    positions(leader);
    respond(leader, vec![PartitionData::default().with_records(Some(Bytes::from_static(old)))]);
    assert_eq!(positions(leader).1, [(0, 1)]);
    assert!(fs::read(cluster.disk.path().join(format!("t-0/{:020}.log", 0))).unwrap() == old);
}

/// librdkafka keeps its sequence when a topic is recreated.
#[test]
fn an_empty_partition_accepts_any_first_sequence() {
    let cluster = Fixture::start(1, &[1], &[]);
    let request = acks_all(batch_of(5, 0, 100, &["a"]));
    assert_eq!(outcome(&mut cluster.broker.client(), &request).error_code, 0);
}

#[test]
fn a_leader_serves_as_soon_as_its_metadata_names_it_even_if_the_controller_is_slow() {
    let cluster = Fixture::start(1, &[1], &[]);
    let mut client = cluster.broker.client();
    cluster.quorum.state().ignored = Some(ApiKey::AssignReplicasToDirs);
    let mut old = ID;
    for byte in 20..30 {
        let id = Uuid::from_bytes([byte; 16]);
        let replaced = [Message::remove_topic(old), Message::topic("t", id)];
        cluster.quorum.commit(replaced.into_iter().chain([Message::partition(id, 0, &[1])]));
        while client.metadata("t").topic_id.as_bytes() != &[byte; 16] {}
        assert_eq!((ask(&mut client, 7, -1).offset, client.append("t", &["a"])), (0, 0));
        old = id;
    }
}

#[test]
fn deleting_a_topic_tells_a_waiting_fetch_that_it_is_unknown() {
    let cluster = Fixture::start(1, &[1], &[]);
    let mut consumer = cluster.broker.client();
    write(&mut consumer, 0, batch(&["a"]));
    consumer.send(18, &consume([at(0, 1)]).with_max_wait_ms(FOREVER_MS));
    cluster.quorum.commit([Message::remove_topic(ID)]);
    assert_eq!(consumer.receive::<FetchRequest>(18).responses[0].partitions[0].error_code, 100);
}

#[test]
fn a_leader_without_the_clients_listener_is_reported_from_version_6() {
    let cluster = Fixture::start(1, &[2], &[]);
    let internal = Struct::new().with("Name", "PLAINTEXT").with("Host", "127.0.0.1");
    let registration = Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", 2);
    cluster.quorum.commit([registration.with("Fenced", false).with("EndPoints", vec![internal])]);
    let error = |version| {
        let all =
            cluster.broker.client().call(version, &MetadataRequest::default().with_topics(None));
        all.topics.last().unwrap().partitions[0].error_code
    };
    eventually(|| [5, 6].map(error) == [5, 72]);
}
