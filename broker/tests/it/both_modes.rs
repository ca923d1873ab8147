//! Requests that standalone and cluster mode answer alike.

use alluvium_metadata::Message;
use alluvium_record_format::crc32c;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::{
    AlterConfigsRequest, ApiVersionsRequest, CreateAclsRequest, DeleteAclsRequest,
    DescribeAclsRequest, DescribeTopicPartitionsRequest, FetchRequest, ListConfigResourcesRequest,
};
use tempfile::tempdir;

use crate::client::{Client, TestBroker, batch, create_topic, describe_configs, fetch, name};
use crate::cluster::settings;
use crate::controller::Quorum;
use crate::disk::id;

/// Runs `check` against brokers with the topics `t` and `u`, of three partitions each.
fn in_both_modes(check: impl Fn(&mut Client)) {
    let (_disk, _broker, mut client) = TestBroker::with_topic(3);
    client.create("u", 3);
    check(&mut client);
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    for topic in ["t", "u"] {
        quorum.commit([Message::topic(topic, id(topic))]);
        quorum.commit((0..3).map(|index| Message::partition(id(topic), index, &[1])));
    }
    let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path(), &[]));
    check(&mut broker.client());
}

/// kafka-go's `Client.Fetch` sends session -1 with epoch -1.
#[test]
fn a_full_fetch_ignores_its_session_id() {
    in_both_modes(|client| {
        for (id, epoch, error) in [(-1, -1, 0), (12345, -1, 0), (12345, 0, 0), (0, 1, 70)] {
            let request = fetch("t", 0).with_session_id(id).with_session_epoch(epoch);
            assert_eq!(client.call(11, &request).error_code, error, "{id} {epoch}");
        }
    });
}

#[test]
fn a_timestamp_whose_distance_from_now_overflows_is_invalid() {
    in_both_modes(|client| {
        for (time, error) in [(i64::MIN, 32), (i64::MIN + 1000, 32), (-2, 0)] {
            let mut records = batch(&["a"]).to_vec();
            records[27..43].copy_from_slice(&[time.to_be_bytes(); 2].concat());
            let crc = crc32c(&records[21..]);
            records[17..21].copy_from_slice(&crc.to_be_bytes());
            assert_eq!(client.produce("t", records.into()).error_code, error, "{time}");
        }
    });
}

#[test]
fn topic_partitions_are_described_in_pages() {
    in_both_modes(|client| {
        let mut page = |topics: &[&str], cursor: Option<(&str, i32)>, limit| {
            let topics = topics.iter().map(|it| TopicRequest::default().with_name(name(it)));
            let cursor = cursor.map(|(topic, index)| {
                Cursor::default().with_topic_name(name(topic)).with_partition_index(index)
            });
            let request = DescribeTopicPartitionsRequest::default().with_topics(topics.collect());
            let found =
                client.call(0, &request.with_cursor(cursor).with_response_partition_limit(limit));
            let topics = found.topics.iter().map(|it| {
                let indexes: Vec<_> = it.partitions.iter().map(|it| it.partition_index).collect();
                format!("{} {} {indexes:?}", it.name.as_ref().unwrap().as_str(), it.error_code)
            });
            let next = found
                .next_cursor
                .map(|it| format!("next {} {}", it.topic_name.as_str(), it.partition_index));
            topics.chain(next).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(page(&[], None, 4), "t 0 [0, 1, 2], u 0 [0], next u 1");
        assert_eq!(page(&[], Some(("t", 1)), 2), "t 0 [1, 2], next u 0");
        assert_eq!(page(&["u", "a", "b/"], None, 9), "a 3 [], b/ 17 [], u 0 [0, 1, 2]");
        assert_eq!(page(&["u"], Some(("t", 0)), 9), "u 42 []");
    });
}

/// The controller would delete the override, and the default retention would then apply.
#[test]
fn setting_a_config_to_null_is_refused() {
    in_both_modes(|client| {
        let request = crate::client::alter_config("t", "retention.ms", 0, None);
        assert_eq!(client.call(1, &request).responses[0].error_code, 42);
    });
}

#[test]
fn config_resources_are_listed() {
    in_both_modes(|client| {
        let request = |kinds| ListConfigResourcesRequest::default().with_resource_types(kinds);
        let found = client.call(1, &request(vec![2, 32])).config_resources;
        assert_eq!(found.iter().map(|it| &*it.resource_name).collect::<Vec<_>>(), ["t", "u"]);
        assert_eq!(client.call(1, &request(vec![3])).error_code, 35);
    });
}

#[test]
fn standalone_alter_configs_replaces_every_override() {
    let (_disk, _broker, mut client) = TestBroker::empty();
    assert_eq!(client.call(3, &create_topic("t", 1)).topics[0].error_message, None);
    assert_eq!(client.set_config("t", "retention.bytes", "5"), 0);
    for (value, error) in [(Some("7"), 0), (Some("long"), 40), (None, 42)] {
        let config = AlterableConfig::default().with_name("retention.ms".into());
        let resource =
            AlterConfigsResource::default().with_resource_type(2).with_resource_name("t".into());
        let resource = resource.with_configs(vec![config.with_value(value.map(Into::into))]);
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        assert_eq!(client.call(2, &request).responses[0].error_code, error);
        let configs = client.call(4, &describe_configs(2, "t")).results.remove(0).configs;
        let own = configs.iter().filter(|it| it.config_source == 1);
        let own: Vec<_> = own.map(|it| (&*it.name, it.value.as_deref())).collect();
        assert_eq!(own, [("retention.ms", Some("7"))]);
    }
}

#[test]
fn standalone_deletion_tells_a_waiting_fetch_that_the_topic_is_unknown() {
    let (_disk, broker, mut client) = TestBroker::with_topic(1);
    let mut consumer = broker.client();
    consumer.send(12, &fetch("t", 0).with_max_wait_ms(200_000));
    client.create("meanwhile", 1);
    assert_eq!(client.delete(4, "t"), 0);
    assert_eq!(consumer.receive::<FetchRequest>(12).responses[0].partitions[0].error_code, 3);
}

/// `MirrorMaker` 2 skips its ACL sync on `SECURITY_DISABLED`, and logs any other error.
#[test]
fn describe_acls_without_an_authorizer_reports_that_security_is_disabled() {
    in_both_modes(|client| {
        let apis = client.call(3, &ApiVersionsRequest::default()).api_keys;
        assert!(apis.iter().any(|it| it.api_key == 29));
        for version in 1..=3 {
            assert_eq!(client.call(version, &DescribeAclsRequest::default()).error_code, 54);
        }
    });
}

#[test]
fn standalone_acl_changes_report_that_security_is_disabled() {
    let (_disk, _broker, mut client) = TestBroker::empty();
    let create = CreateAclsRequest::default().with_creations(vec![AclCreation::default(); 2]);
    let delete = DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default(); 2]);
    for version in 1..=3 {
        let created = client.call(version, &create).results.into_iter().map(|it| it.error_code);
        let deleted =
            client.call(version, &delete).filter_results.into_iter().map(|it| it.error_code);
        assert_eq!(created.chain(deleted).collect::<Vec<_>>(), [54; 4]);
    }
}
