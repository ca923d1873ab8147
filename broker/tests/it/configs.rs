//! Describing configs, and validating the changes that the broker forwards.

use std::io::Write;
use std::net::TcpListener;

use alluvium_metadata::{Message, Struct, schemas};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;

use crate::client::{TestBroker, alter_config, describe_configs, framed, read_frame};
use crate::cluster::settings;
use crate::controller::Quorum;
use crate::disk::Disk;

/// Builds a change of a broker config. `KEY=VALUE` sets it, and `KEY` deletes it.
fn change(broker: &str, text: &str) -> IncrementalAlterConfigsRequest {
    let (key, value) = text.split_once('=').map_or((text, None), |it| (it.0, Some(it.1)));
    let mut request = alter_config(broker, key, value.is_none().into(), value);
    request.resources[0].resource_type = 4;
    request.with_validate_only(true)
}

#[test]
fn only_validated_changes_reach_the_controller() {
    let (quorum, disk) = (Quorum::start(), Disk::new());
    let stored = [("log.retention.ms", "9000000000"), ("log.local.retention.ms", "8000000000")];
    quorum.commit(stored.map(|it| Message::broker_config(None, it.0, Some(it.1))));
    let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path("d").as_ref(), &[]));
    for (name, text, code) in [
        ("", "log.local.retention.ms=8500000000", 0),
        ("", "unclean.leader.election.enable=true", 0),
        ("", "num.replica.fetchers", 0),
        ("1", "leader.replication.throttled.rate=5", 0),
        ("", "log.retention.ms=5", 42),
        ("", "log.retention.ms", 42),
        ("", "max.connections.per.ip=0", 42),
        ("1", "max.connections=0", 42),
        ("1", "log.remote.copy.lag.ms=8000000001", 42),
        ("1", "leader.replication.throttled.rate=-5", 42),
        ("", "num.replica.fetchers=4", 42),
        ("", "auto.create.topics.enable=false", 42),
        ("", "allow.everyone.if.no.acl.found=true", 42),
        ("1", "cordoned.log.dirs=*", 42),
        ("2", "max.connections=5", 42),
    ] {
        let mut request = alter_config("t", "retention.ms", 0, Some("1")).with_validate_only(true);
        request.resources.extend(change(name, text).resources);
        let results = broker.client().call(1, &request).responses;
        assert_eq!((results[0].error_code, results[1].error_code), (0, code), "{text}");
        let forwarded = quorum.state().altered.pop().unwrap().resources;
        assert_eq!(forwarded, request.resources[..=usize::from(code == 0)], "{text}");
    }
}

#[test]
fn every_running_java_broker_must_accept_a_cluster_default() {
    let (quorum, disk) = (Quorum::start(), Disk::new());
    let java = [2, 3].map(|id| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = Struct::new().with("Name", "PLAINTEXT").with("Host", "127.0.0.1");
        let endpoint = endpoint.with("Port", listener.local_addr().unwrap().port());
        let record = Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", id);
        quorum.commit([record.with("Fenced", false).with("EndPoints", vec![endpoint])]);
        listener
    });
    let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path("d").as_ref(), &[]));
    // Code 31 denies the broker's own principal, and `None` closes the connection.
    for (text, second, expected) in [
        ("num.replica.fetchers=2", Some(0), 0),
        ("num.replica.fetchers=4", Some(42), 42),
        ("num.replica.fetchers", Some(42), 42),
        ("num.replica.fetchers=2", Some(31), 42),
        ("log.retention.ms=5", None, 42),
        ("log.retention.ms=5", Some(31), 0),
        ("min.insync.replicas=1", None, 0),
    ] {
        let mut client = broker.client();
        client.send(1, &change("", text).with_validate_only(expected == 0));
        for (listener, code) in java.iter().zip([Some(0), second]) {
            let mut socket = listener.accept().unwrap().0;
            let request = read_frame(&mut socket).unwrap();
            assert!(request.ends_with(&[1, 0]), "the request must only validate");
            let Some(code) = code else { continue };
            let body = [0, 0, 0, 0, 0, 2, 0, code, 0, 4, 1, 0, 0];
            socket.write_all(&framed(&[&request[4..8], &body].concat())).unwrap();
        }
        let result = client.receive::<IncrementalAlterConfigsRequest>(1).responses.remove(0);
        assert_eq!(result.error_code, expected, "{text}: {result:?}");
        assert_eq!(quorum.state().altered.pop().is_some(), expected == 0, "{text}");
    }
}

#[test]
fn a_default_must_suit_a_fenced_java_broker_and_the_change_before_it() {
    let (quorum, disk) = (Quorum::start(), Disk::new());
    quorum.commit([
        Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", 2),
        Message::broker_config(Some(2), "log.local.retention.ms", Some("9")),
    ]);
    let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path("d").as_ref(), &[]));
    for (text, code) in [("num.replica.fetchers", 42), ("log.retention.ms=8", 42)] {
        assert_eq!(broker.client().call(1, &change("", text)).responses[0].error_code, code);
    }
    quorum.state().stores_defaults = true;
    let clients = ["log.retention.ms=10", "log.local.retention.ms=20"].map(|text| {
        let mut client = broker.client();
        client.send(1, &change("", text).with_validate_only(false));
        client
    });
    let codes = clients
        .map(|mut it| it.receive::<IncrementalAlterConfigsRequest>(1).responses[0].error_code);
    assert!(matches!(codes, [0, 42] | [42, 0]), "{codes:?}");
}

#[test]
fn every_key_is_described_with_its_source_and_without_secrets() {
    let disk = Disk::new();
    let set =
        ["log.retention.hours=2", "ssl.key.password=s3cret", "rsm.config.key=s3cret", "s3cret="];
    let broker = disk.start("d", &set);
    broker.client().create("t", 1);
    for (kind, name, count, key, value, source) in [
        (2, "t", 37, "retention.ms", Some("7200000"), 5),
        (4, "1", 352, "log.retention.hours", Some("2"), 4),
        (4, "1", 352, "log.retention.ms", None, 5),
        (4, "1", 352, "max.connections", Some("10000"), 4),
        (4, "1", 352, "ssl.key.password", None, 4),
        (16, "m", 3, "interval.ms", Some("300000"), 5),
        (32, "g", 21, "consumer.session.timeout.ms", Some("45000"), 5),
    ] {
        let mut request = describe_configs(kind, name).with_include_synonyms(true);
        request.resources[0].configuration_keys = Some(Vec::new());
        let all = broker.client().call(4, &request).results.remove(0).configs;
        let found = all.iter().find(|it| &*it.name == key).unwrap();
        assert_eq!(
            (all.len(), found.value.as_deref(), found.config_source),
            (count, value, source),
            "{key}"
        );
        assert!(!format!("{all:?}").contains("s3cret"));
    }
}

/// Mirroring tools create topics from described configs.
#[test]
fn every_described_topic_value_is_accepted_and_an_invalid_one_is_not() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    for it in client.call(4, &describe_configs(2, "t")).results.remove(0).configs {
        assert_eq!(client.set_config("t", &it.name, "nonsense"), 40, "{it:?}");
        assert_eq!(client.set_config("t", &it.name, it.value.as_ref().unwrap()), 0, "{it:?}");
    }
}

#[test]
fn a_config_that_states_every_default_of_kafka_starts() {
    let rows = include_str!("../../../log-manager/node/src/config_def/keys.tsv")
        .lines()
        .map(|it| it.split('\t').collect::<Vec<_>>());
    let stated = rows.filter(|it| it[1] == "broker" && it[4] != "null");
    let set: Vec<_> = stated.map(|it| format!("{}={}", it[2], it[4])).collect();
    let (disk, set) = (Disk::new(), set.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(disk.start("d", &set).client().metadata("t").error_code, 0);
}
