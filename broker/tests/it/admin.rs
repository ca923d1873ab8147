//! Admin APIs: topics, partitions, configs and log directories.

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DescribeLogDirsRequest,
    OffsetForLeaderEpochRequest,
};

use crate::client::{
    Client, TestBroker, alter_config, batch, delete_records, describe_configs, name,
};

#[test]
fn invalid_topics_get_kafkas_error_codes() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    let topic = |topic_name: &'static str, partitions, replicas| {
        CreatableTopic::default()
            .with_name(name(topic_name))
            .with_num_partitions(partitions)
            .with_replication_factor(replicas)
    };
    let config = CreatableTopicConfig::default()
        .with_name("segment.byte".into())
        .with_value(Some("5".into()));
    let elsewhere = CreatableReplicaAssignment::default()
        .with_partition_index(0)
        .with_broker_ids(vec![BrokerId(77)]);
    for (what, topic, code) in [
        ("exists", topic("t", 1, 1), 36),
        ("no partition", topic("a", 0, 1), 37),
        ("millions of partitions", topic("a", i32::MAX, 1), 37),
        ("three replicas", topic("a", 1, 3), 38),
        ("a name with a slash", topic("a/b", 1, 1), 17),
        ("an unknown setting", topic("a", 1, 1).with_configs(vec![config]), 40),
        ("another broker", topic("a", -1, -1).with_assignments(vec![elsewhere]), 39),
        ("defaults", topic("a", -1, -1), 0),
    ] {
        for version in [2, 7] {
            let request = CreateTopicsRequest::default()
                .with_topics(vec![topic.clone()])
                .with_validate_only(code == 0 && version == 2);
            let response = client.call(version, &request);
            assert_eq!(response.topics[0].error_code, code, "{what}: {response:?}");
        }
    }
}

#[test]
fn duplicate_topic_in_a_request_is_not_created() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    let topic = CreatableTopic::default().with_name(name("twice")).with_num_partitions(1);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic.clone().with_replication_factor(1), topic]);
    let response = client.call(7, &request);
    assert!(response.topics.iter().all(|topic| topic.error_code == 42));
}

#[test]
fn deleted_topic_can_be_recreated() {
    let (disk, _broker, mut client) = TestBroker::with_topic(1);
    client.append("t", &["a"]);
    let id = client.metadata("t").topic_id;
    assert_eq!(client.delete(5, "t"), 0);
    assert_eq!(client.delete(5, "t"), 3);
    assert!(!disk.path().join("t-0").exists());
    client.create("t", 1);
    let again = client.metadata("t").topic_id;
    assert_ne!(again, id);
    assert_eq!(client.append("t", &["b"]), 0);
    assert_eq!(client.delete_by_id(id), 100);
    assert_eq!(client.delete_by_id(again), 0);
}

#[test]
fn partition_count_can_only_increase() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    for (version, count, code) in [(0, 3, 0), (1, 3, 37), (2, 2, 37), (3, 5, 0), (3, 100_000, 37)] {
        let topic = CreatePartitionsTopic::default()
            .with_name(name("t"))
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
        assert_eq!(client.call(version, &request).results[0].error_code, code, "{count}");
    }
    assert_eq!(client.metadata("t").partitions.len(), 5);
}

#[test]
fn deleted_records_are_out_of_range() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    client.append("t", &["a", "b", "c", "d"]);
    for (version, offset, code, low) in [(0, 2, 0, 2), (1, 9, 1, -1), (2, -1, 0, 4)] {
        let response = client.call(version, &delete_records("t", offset));
        let result = &response.topics[0].partitions[0];
        assert_eq!((result.error_code, result.low_watermark), (code, low));
    }
    assert_eq!(client.fetch("t", 3).error_code, 1);
    assert_eq!(client.fetch("t", 4).log_start_offset, 4);
}

#[test]
fn an_epoch_ends_at_the_log_end() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    client.append("t", &["a", "b"]);
    for version in 2..=4 {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(0)
            .with_current_leader_epoch(-1)
            .with_leader_epoch(0);
        let topic =
            OffsetForLeaderTopic::default().with_topic(name("t")).with_partitions(vec![partition]);
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![topic]);
        let response = client.call(version, &request);
        let end = &response.topics[0].partitions[0];
        assert_eq!((end.error_code, end.leader_epoch, end.end_offset), (0, 0, 2));
    }
}

fn described(client: &mut Client, key: &str) -> (String, i8) {
    let response = client.call(4, &describe_configs(2, "t"));
    let config = response.results[0].configs.iter().find(|config| config.name.as_str() == key);
    let config = config.unwrap();
    (config.value.as_ref().unwrap().to_string(), config.config_source)
}

#[test]
fn valid_config_changes_apply_immediately_and_invalid_ones_fail() {
    let (disk, broker, mut client) = TestBroker::with_topic(1);
    assert_eq!(described(&mut client, "max.message.bytes"), ("1048588".into(), 5));
    let alter = |client: &mut Client, version, key, operation, value| {
        client.call(version, &alter_config("t", key, operation, value)).responses[0].error_code
    };
    assert_eq!(alter(&mut client, 0, "max.message.bytes", 0, Some("100")), 0);
    assert_eq!(described(&mut client, "max.message.bytes"), ("100".into(), 1));
    let long = "x".repeat(200);
    assert_eq!(client.produce("t", batch(&[&long])).error_code, 10);
    assert_eq!(alter(&mut client, 1, "max.message.bytes", 0, Some("many")), 40);
    assert_eq!(alter(&mut client, 1, "no.such.key", 0, Some("1")), 40);
    assert_eq!(alter(&mut client, 1, "cleanup.policy", 2, Some("compact")), 0);
    assert_eq!(described(&mut client, "cleanup.policy"), ("delete,compact".into(), 1));
    assert_eq!(alter(&mut client, 1, "max.message.bytes", 1, None), 0);
    assert_eq!(described(&mut client, "max.message.bytes"), ("1048588".into(), 5));
    assert!(broker.stop());
    let broker = TestBroker::start(disk.path());
    assert_eq!(described(&mut broker.client(), "cleanup.policy"), ("delete,compact".into(), 1));
}

#[test]
fn every_version_describes_topic_and_broker_configs() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    for version in 1..=4 {
        for (kind, resource_name, code) in
            [(2, "t", 0), (2, "nowhere", 3), (4, "1", 0), (4, "9", 42), (8, "1", 0), (3, "1", 42)]
        {
            let request = describe_configs(kind, resource_name).with_include_synonyms(true);
            let response = client.call(version, &request);
            assert_eq!(response.results[0].error_code, code, "{kind} {resource_name}");
        }
    }
}

#[test]
fn describe_log_dirs_reports_partition_sizes() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    client.append("t", &["a"]);
    for version in 1..=4 {
        let response = client.call(version, &DescribeLogDirsRequest::default().with_topics(None));
        let [dir] = &response.results[..] else { panic!("{response:?}") };
        let size = i64::try_from(batch(&["a"]).len()).unwrap();
        assert_eq!(dir.topics[0].partitions[0].partition_size, size);
        // Version 4 adds the disk capacity.
        let (total, usable) = (dir.total_bytes, dir.usable_bytes);
        let has_capacity = usable >= 0 && total > usable && total >= 1 << 20;
        assert_eq!(has_capacity, version >= 4, "{total} {usable}");
    }
}

/// Tools trust the metadata log, so clients must not be able to write to it.
#[test]
fn metadata_log_name_is_reserved() {
    let (disk, _broker, mut client) = TestBroker::empty();
    assert_eq!(client.try_create("__cluster_metadata", 1), 17);
    assert_eq!(client.metadata("__cluster_metadata").error_code, 17);
    assert_eq!(client.produce("__cluster_metadata", batch(&["a"])).error_code, 3);
    assert!(!disk.path().join("__cluster_metadata-0").exists());
}

#[test]
fn colliding_topic_names_are_rejected() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    client.create("a.b_c", 1);
    for (topic, code) in [("a_b.c", 17), ("a_b_c", 17), ("a-b_c", 0), ("a.b_cd", 0)] {
        assert_eq!(client.try_create(topic, 1), code, "{topic}");
    }
}
