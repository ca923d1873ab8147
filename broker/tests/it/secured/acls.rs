//! Authorization in a cluster without Java brokers, where this broker also coordinates groups.
//! `cargo xtask cluster --only secured` compares the other APIs with Kafka's responses.

use alluvium_auth::sasl::Mechanism;
use alluvium_metadata::{Acl, Message, Operation, ResourceType, Struct, schemas};
use alluvium_record_format::Uuid;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DescribeClientQuotasRequest, DescribeGroupsRequest,
    FindCoordinatorRequest, ListGroupsRequest, MetadataRequest, OffsetFetchRequest,
};
use tempfile::{TempDir, tempdir};
use testkit::eventually;

use super::{connect, listener, login, refs};
use crate::client::{TestBroker, alter_config, batch, fetch, name};
use crate::cluster::{refusal, settings};
use crate::controller::Quorum;
use crate::groups::{commit, commit_request, group};

const AUTHORIZER: [&str; 3] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:admin",
    "offsets.topic.num.partitions=1",
];

fn start() -> (TestBroker, Quorum, TempDir) {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    quorum.state().has_authorizer = true;
    let id = Uuid::from_bytes([7; 16]);
    quorum.commit([Message::topic("t", id), Message::partition(id, 0, &[1])]);
    let extra = listener("SASL_PLAINTEXT", &AUTHORIZER);
    (TestBroker::with_settings(settings(&quorum, 1, disk.path(), &refs(&extra))), quorum, disk)
}

/// Allows an operation to `app`. Each resource type has one ACL ID.
fn allow(operation: Operation, kind: ResourceType, resource: &str) -> Message {
    Message::new(&schemas::ACCESS_CONTROL_ENTRY_RECORD)
        .with("Id", Uuid::from_bytes([kind.code().cast_unsigned(); 16]))
        .with("ResourceType", kind.code())
        .with("ResourceName", resource)
        .with("PatternType", Acl::LITERAL)
        .with("Principal", "User:app")
        .with("Host", "127.0.0.1")
        .with("Operation", operation.code())
        .with("PermissionType", Acl::ALLOW)
}

#[test]
fn a_change_of_the_acls_applies_to_an_open_connection_and_its_fetch_session() {
    let (broker, quorum, _disk) = start();
    let mut app = connect(&broker, "app");
    assert_eq!(app.produce("t", batch(&["a"])).error_code, 29);
    assert_eq!([app.fetch("t", 0).error_code, app.fetch("absent", 0).error_code], [29, 29]);
    assert_eq!(app.call(12, &MetadataRequest::default().with_topics(None)).topics, []);
    assert_eq!(connect(&broker, "admin").append("t", &["a"]), 0);

    quorum.commit([allow(Operation::Read, ResourceType::Topic, "t")]);
    eventually(|| app.fetch("t", 0).error_code == 0);
    assert_eq!(app.produce("t", batch(&["a"])).error_code, 29);
    let posing = app.call(12, &fetch("t", 0).with_replica_id(2.into()).with_session_epoch(0));
    assert_eq!((posing.session_id, posing.responses[0].partitions[0].error_code), (0, 29));

    let id = app.call(12, &fetch("t", 1).with_session_epoch(0)).session_id;
    quorum.commit([allow(Operation::Describe, ResourceType::Topic, "t")]);
    let mut epochs = 1..;
    eventually(|| {
        let idle = fetch("t", 1).with_topics(Vec::new()).with_session_id(id);
        let response = app.call(12, &idle.with_session_epoch(epochs.next().unwrap()));
        response.responses.first().is_some_and(|it| it.partitions[0].error_code == 29)
    });
}

#[test]
fn groups_and_their_offsets_are_hidden_without_a_permission() {
    let (broker, quorum, _disk) = start();
    let (mut admin, mut app) = (connect(&broker, "admin"), connect(&broker, "app"));
    let find = FindCoordinatorRequest::default().with_key("g".into());
    assert_eq!(app.call(3, &find).error_code, 30);
    eventually(|| admin.call(3, &find).error_code == 0);
    let request = commit_request("g", 5, "");
    eventually(|| commit(&mut admin, 8, &request) == 0);
    let describe = DescribeGroupsRequest::default()
        .with_groups(vec![group("g")])
        .with_include_authorized_operations(true);
    let all = OffsetFetchRequest::default().with_group_id(group("g")).with_topics(None);
    assert_eq!(app.call(4, &ListGroupsRequest::default()).groups, []);
    assert_eq!(app.call(5, &describe).groups[0].error_code, 30);
    assert_eq!([app.call(7, &all).error_code, commit(&mut app, 8, &request)], [30, 30]);

    quorum.commit([allow(Operation::Read, ResourceType::Group, "g")]);
    eventually(|| app.call(4, &ListGroupsRequest::default()).groups.len() == 1);
    assert_eq!(app.call(5, &describe).groups[0].authorized_operations, 1 << 3 | 1 << 8);
    assert_eq!((app.call(7, &all).topics.len(), commit(&mut app, 8, &request)), (0, 29));
    let topic =
        OffsetFetchRequestTopic::default().with_name(name("t")).with_partition_indexes(vec![0]);
    let named = app
        .call(7, &all.clone().with_topics(Some(vec![topic])))
        .topics
        .remove(0)
        .partitions
        .remove(0);
    assert_eq!((named.error_code, named.committed_offset), (29, -1));
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group("g")]);
    assert_eq!(app.call(2, &delete).results[0].error_code, 30);

    quorum.commit([allow(Operation::Describe, ResourceType::Topic, "t")]);
    eventually(|| {
        app.call(7, &all).topics.first().is_some_and(|it| it.partitions[0].committed_offset == 5)
    });
}

#[test]
fn a_cluster_takes_no_scram_user_from_the_jaas_config() {
    let (broker, _quorum, _disk) = start();
    assert_eq!(login(&mut broker.client(), Mechanism::ScramSha512, "app", "s3cret").error_code, 58);
}

#[test]
fn another_brokers_listener_matters_only_if_this_broker_has_it_too() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let register = |secured: &str| {
        let sasl = Struct::new().with("Name", secured).with("SecurityProtocol", 3_i16);
        let broker = Message::new(&schemas::REGISTER_BROKER_RECORD)
            .with("BrokerId", 2)
            .with("Fenced", false);
        quorum.commit([
            broker.with("EndPoints", vec![Struct::new().with("Name", "PLAINTEXT"), sasl])
        ]);
    };
    register("CLIENT");
    let reason = refusal(settings(&quorum, 1, disk.path(), &[]));
    assert!(reason.contains("CLIENT is PLAINTEXT here, but SASL_SSL on broker 2"), "{reason}");
    register("KERBEROS");
    let shared = "listener.name.kerberos.gssapi.sasl.login.class=a.Login";
    assert!(TestBroker::with_settings(settings(&quorum, 1, disk.path(), &[shared])).stop());
}

#[test]
fn a_dynamic_jaas_config_is_rejected_or_ignored() {
    const KEY: &str = "listener.name.client.plain.sasl.jaas.config";
    let (broker, quorum, disk) = start();
    let mut request = alter_config("1", KEY, 0, Some("s3cret"));
    request.resources[0].resource_type = 4;
    assert_eq!(connect(&broker, "admin").call(1, &request).responses[0].error_code, 42);
    assert!(broker.stop());
    quorum.commit([Message::broker_config(Some(1), KEY, Some("s3cret"))]);
    let extra = listener("SASL_PLAINTEXT", &AUTHORIZER);
    let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path(), &refs(&extra)));
    assert_eq!(connect(&broker, "app").metadata("t").error_code, 29);
}

#[test]
fn a_cluster_wide_security_config_is_rejected_or_ignored() {
    const KEY: &str = "listener.name.client.sasl.enabled.mechanisms";
    let (broker, quorum, disk) = start();
    let mut request = alter_config("", KEY, 0, Some("GSSAPI"));
    request.resources[0].resource_type = 4;
    let response = connect(&broker, "admin").call(1, &request).responses.remove(0);
    assert!(response.error_message.unwrap().contains("specify a broker ID"));
    assert!(broker.stop());
    quorum.commit([Message::broker_config(None, KEY, Some("GSSAPI"))]);
    let extra = listener("SASL_PLAINTEXT", &AUTHORIZER);
    let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path(), &refs(&extra)));
    assert_eq!(connect(&broker, "app").metadata("t").error_code, 29);
}

#[test]
fn a_dynamic_config_cannot_reveal_a_provided_secret() {
    let (quorum, disk, dir) = (Quorum::start(), tempdir().unwrap(), tempdir().unwrap());
    std::fs::write(dir.path().join("app"), "s3cret").unwrap();
    let provider = "config.providers.dir.class=\
                    org.apache.kafka.common.config.provider.DirectoryConfigProvider";
    let extra = listener("SASL_PLAINTEXT", &[provider]);
    let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path(), &refs(&extra)));
    let value = format!("${{dir:{}:app}}", dir.path().display());
    for key in ["sasl.enabled.mechanisms", "plain.sasl.jaas.config", "ssl.keystore.location"] {
        let mut request =
            alter_config("1", &format!("listener.name.client.{key}"), 0, Some(&value));
        request.resources[0].resource_type = 4;
        let response = connect(&broker, "admin").call(1, &request).responses.remove(0);
        let reason = response.error_message.unwrap();
        assert!(reason.contains(key) && !reason.contains("s3cret"), "{reason}");
    }
}

#[test]
fn client_quotas_are_described_by_filter() {
    let (broker, quorum, _disk) = start();
    quorum.commit([Some("app"), None].map(|name| {
        let entity = Struct::new().with("EntityType", "user").with("EntityName", name);
        Message::new(&schemas::CLIENT_QUOTA_RECORD)
            .with("Entity", vec![entity])
            .with("Key", "producer_byte_rate")
            .with("Value", 5.0)
    }));
    let describe = |user, match_type, name: Option<&'static str>| {
        let part =
            ComponentData::default().with_entity_type("user".into()).with_match_type(match_type);
        let request = DescribeClientQuotasRequest::default()
            .with_components(vec![part.with_match(name.map(Into::into))]);
        let response = connect(&broker, user).call(1, &request);
        (response.error_code, response.entries.unwrap_or_default().len())
    };
    eventually(|| describe("admin", 2, None) == (0, 2));
    assert_eq!(
        [Some("app"), Some("other"), None].map(|it| describe("admin", 0, it)),
        [(0, 1), (0, 0), (42, 0)]
    );
    assert_eq!([describe("admin", 1, None), describe("app", 2, None)], [(0, 1), (31, 0)]);
}

#[test]
fn a_broker_that_may_not_fetch_the_acls_stops_serving() {
    let (broker, quorum, disk) = start();
    let mut admin = connect(&broker, "admin");
    quorum.state().denies_fetches = true;
    assert!(broker.failed().contains("ClusterAction"));
    admin.send(12, &MetadataRequest::default());
    assert!(admin.is_closed());
    assert!(broker.stop());
    let extra = listener("SASL_PLAINTEXT", &AUTHORIZER);
    assert!(refusal(settings(&quorum, 1, disk.path(), &refs(&extra))).contains("ClusterAction"));
}
