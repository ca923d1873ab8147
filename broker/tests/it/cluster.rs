//! The control plane of cluster mode, against a mock quorum.

mod internal_topics;
mod joining;
mod lost_data;
mod metadata_copy;
#[cfg(target_os = "linux")]
mod shortage;

use std::fs;
use std::path::Path;

use alluvium_broker::{Args, Broker, Settings};
use alluvium_log_manager::node::{MetadataLog, Node, UnknownConfig};
use alluvium_metadata::{Message, schemas};
use alluvium_record_format::Uuid;
use alluvium_recovery::{CleanShutdown, PartitionMetadata};
use clap::Parser;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::FinalizedFeatureKey;
use kafka_protocol::messages::share_fetch_request::{
    FetchPartition, FetchTopic, ShareFetchRequest,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest,
};
use tempfile::tempdir;
use testkit::eventually;
use tokio::runtime::Runtime;

use crate::client::{Client, TestBroker, alter_config, describe_configs};
use crate::controller::{CLUSTER_ID, Quorum, feature, partition_change};
use crate::groups::{commit, commit_request, committed};

/// Returns the configs that make a broker join `quorum`.
pub(crate) fn configs(quorum: &Quorum, node_id: i32, dirs: &Path) -> Vec<String> {
    let [one, two] = quorum.addrs;
    vec![
        format!("node.id={node_id}"),
        format!("log.dirs={}", dirs.display()),
        format!("controller.quorum.voters=100@{one},101@{two}"),
        "listeners=CLIENT://127.0.0.1:0,PLAINTEXT://127.0.0.1:0".into(),
        "listener.security.protocol.map=CLIENT:PLAINTEXT".into(),
        "broker.heartbeat.interval.ms=50".into(),
    ]
}

pub(crate) fn settings(quorum: &Quorum, node_id: i32, dirs: &Path, extra: &[&str]) -> Settings {
    let mut args = Args::parse_from(["broker", "--cluster"]);
    args.set = configs(quorum, node_id, dirs);
    args.set.extend(extra.iter().map(|&pair| pair.to_owned()));
    Settings::read(&args).unwrap()
}

fn start(quorum: &Quorum, dirs: &Path) -> TestBroker {
    TestBroker::with_settings(settings(quorum, 1, dirs, &[]))
}

pub(crate) fn refusal(settings: Settings) -> String {
    let started = Runtime::new().unwrap().block_on(Broker::start(settings));
    format!("{:#}", anyhow::Error::from(started.unwrap_err()))
}

const fn id(byte: u8) -> Uuid {
    Uuid::from_bytes([byte; 16])
}

fn topic(name: &str, byte: u8) -> [Message; 2] {
    [Message::topic(name, id(byte)), Message::partition(id(byte), 0, &[1])]
}

fn is_placed(quorum: &Quorum, byte: u8) -> bool {
    quorum.state().placements.iter().any(|it| it.0 == id(byte))
}

/// Lists the partition directories, without the unique part of their suffixes.
fn logs(dir: &Path) -> Vec<String> {
    let dirs = fs::read_dir(dir).unwrap().flatten().filter(|it| it.path().is_dir());
    let dirs = dirs.filter(|it| it.file_name() != MetadataLog::DIR_NAME);
    let shorten = |name: String| match name.split_once('.') {
        Some((log, suffix)) => format!("{log} {}", suffix.rsplit('-').next().unwrap()),
        None => name,
    };
    let mut names: Vec<_> = dirs.map(|it| shorten(it.file_name().into_string().unwrap())).collect();
    names.sort();
    names
}

#[test]
fn the_previous_epoch_is_sent_only_after_a_clean_shutdown_of_every_directory() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let (one, two) = (disk.path().join("one"), disk.path().join("two"));
    let both = format!("{},{}", one.display(), two.display());
    let run = |dirs: &Path| {
        assert!(start(&quorum, dirs).stop());
        let mut state = quorum.state();
        let last = state.heartbeats.pop().unwrap();
        assert!(last.want_shut_down);
        (state.registrations.pop().unwrap().previous_broker_epoch, last.broker_epoch)
    };
    let (previous, epoch) = run(both.as_ref());
    assert_eq!((previous, run(both.as_ref()).0), (-1, epoch));
    fs::remove_file(two.join(CleanShutdown::FILE_NAME)).unwrap();
    assert_eq!(run(both.as_ref()).0, -1);
    assert_eq!(run(&one).0, -1);
}

#[test]
fn only_logs_that_the_metadata_removed_are_deleted() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let dir = disk.path();
    quorum
        .commit([topic("again", 1), topic("gone", 2), topic("moved", 3), topic("odd", 4)].concat());
    let broker = start(&quorum, dir);
    quorum.commit([Message::remove_topic(id(1))].into_iter().chain(topic("again", 5)));
    eventually(|| is_placed(&quorum, 5));
    assert_eq!(logs(dir), ["again-0", "again-0 delete", "gone-0", "moved-0", "odd-0"]);
    broker.stop();

    quorum.commit([Message::remove_topic(id(2)), Message::partition(id(3), 0, &[2])]);
    fs::write(dir.join("odd-0/partition.metadata"), PartitionMetadata::new(id(9)).to_text())
        .unwrap();
    start(&quorum, dir).stop();
    assert_eq!(logs(dir)[2..], ["gone-0 delete", "moved-0 stray", "odd-0", "odd-0 stray"]);
}

#[test]
fn the_broker_abandons_a_frozen_controller() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let broker = start(&quorum, disk.path());
    quorum.state().active = 1;
    broker.client().create("t", 1);
    let last = quorum.state().end() - 1;
    eventually(|| quorum.state().heartbeats.last().unwrap().current_metadata_offset == last);
    assert_eq!(logs(disk.path()), ["t-0"]);
}

#[test]
fn an_unsupported_cluster_is_refused_at_startup_and_left_while_running() {
    for (record, reason) in [
        (Message::new(&schemas::ACCESS_CONTROL_ENTRY_RECORD), "ACLs"),
        (feature("metadata.version", 34), "`metadata.version` is 34"),
        (feature("future.version", 1), "future.version"),
    ] {
        let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
        let broker = start(&quorum, disk.path());
        quorum.commit([record]);
        assert!(broker.failed().contains(reason));
        assert!(broker.client().is_closed_now());
        assert!(broker.stop());
        let unused = disk.path().join("unused");
        assert!(refusal(settings(&quorum, 1, &unused, &[])).contains(reason));
        assert!(!unused.exists());
        assert_eq!(quorum.state().registrations.len(), 1);
    }
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    quorum.state().has_authorizer = true;
    assert!(refusal(settings(&quorum, 1, disk.path(), &[])).contains("authorizer"));
}

#[test]
fn a_tiered_replica_is_reported_offline_and_kept() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    quorum.commit(topic("t", 1));
    let broker = start(&quorum, disk.path());
    quorum.commit([Message::topic_config("t", "remote.storage.enable", Some("true"))]);
    let lost = Uuid::from_bytes(2_u128.to_be_bytes());
    eventually(|| quorum.state().placements.contains(&(id(1), 0, lost)));
    assert_ne!(broker.client().fetch("t", 0).error_code, 0);
    assert_eq!(logs(disk.path()), ["t-0"]);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "simulates a disk failure; no fsync needed")]
fn a_failed_directory_is_reported_and_new_replicas_avoid_it() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let (one, two) = (disk.path().join("one"), disk.path().join("two"));
    let _broker = start(&quorum, format!("{},{}", one.display(), two.display()).as_ref());
    // A recursive deletion would race with the broker, which is creating its metadata log there.
    fs::rename(&one, disk.path().join("lost")).unwrap();
    quorum.commit(topic("t", 1));
    eventually(|| quorum.state().heartbeats.last().unwrap().offline_log_dirs.len() == 1);
    eventually(|| is_placed(&quorum, 1));
    assert_eq!(logs(&two), ["t-0"]);
}

#[test]
fn disks_do_not_move_between_clusters_or_modes() {
    let (quorum, standalone, member) = (Quorum::start(), tempdir().unwrap(), tempdir().unwrap());
    let broker =
        TestBroker::start_with(standalone.path(), |it| it.cluster_id = Some(CLUSTER_ID.into()));
    broker.client().create("t", 1);
    broker.stop();
    assert!(refusal(settings(&quorum, 1, standalone.path(), &[])).contains("standalone"));
    fs::write(standalone.path().join("meta.properties"), "#\nversion=1\nnode.id=1\ncluster.id=c\n")
        .unwrap();
    assert!(refusal(settings(&quorum, 1, standalone.path(), &[])).contains("cluster id is c,"));

    start(&quorum, member.path()).stop();
    let node = Node::options().open(member.path()).unwrap();
    assert_eq!(node.topic_config("t").unknown(), Some(&UnknownConfig::NotInMetadataLog));
    let logs = settings(&quorum, 1, member.path(), &[]).logs;
    assert!(refusal(Settings::new(logs)).contains("--cluster"));
}

#[test]
fn clients_see_the_cluster_through_their_listener() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let broker = start(&quorum, disk.path());
    let listeners = quorum.state().registrations[0].listeners.clone();
    assert_eq!(listeners.len(), 2);
    for listener in listeners {
        let mut client = Client::connect((broker.addr.ip(), listener.port).into());
        let metadata = client.call(12, &MetadataRequest::default());
        assert_eq!(metadata.brokers[0].port, i32::from(listener.port));
    }
    let mut client = broker.client();
    eventually(|| client.metadata("automatic").error_code == 0);
    for version in 0..=13 {
        let all = MetadataRequest::default().with_topics((version == 0).then(Vec::new));
        assert_eq!(client.call(version, &all).topics[0].partitions[0].leader_id, 1);
    }
    let versions = client.call(4, &ApiVersionsRequest::default());
    assert_eq!(versions.finalized_features[0].max_version_level, 33);
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    assert_eq!([(); 3].map(|()| client.call(4, &request).producer_id.0), [1000, 1001, 2000]);
}

#[test]
fn dynamic_broker_configs_are_validated_and_secrets_are_hidden() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let keys = ["log.retention.ms", "plugin.token", "ssl.key.password"];
    quorum.commit(keys.map(|key| Message::broker_config(None, key, Some("5"))));
    let broker = start(&quorum, disk.path());
    let described = broker.client().call(4, &describe_configs(4, ""));
    let values: Vec<_> =
        described.results[0].configs.iter().map(|it| it.value.as_deref()).collect();
    assert_eq!(values, [Some("5"), None, None]);

    let mut request = alter_config("", keys[0], 0, Some("1h"));
    request.resources[0].resource_type = 4;
    let altered = broker.client().call(1, &request);
    assert!(altered.responses[0].error_message.as_ref().unwrap().contains("is 1h"));
}

/// The stale checkpoint, which a crash after retention leaves, must not be mistaken for tiering.
#[test]
fn retention_follows_the_live_topic_config_across_restarts() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let eager =
        ["log.retention.ms=1", "log.retention.check.interval.ms=1", "log.initial.task.delay.ms=0"];
    let start = || TestBroker::with_settings(settings(&quorum, 1, disk.path(), &eager));
    let is_expired =
        |broker: &TestBroker, name, offset| broker.client().fetch(name, offset).error_code == 1;
    quorum.commit([topic("kept", 1), topic("short", 2)].concat());
    quorum.commit([Message::topic_config("kept", "retention.ms", Some("-1"))]);
    let broker = start();
    broker.client().append("kept", &["a"]);
    broker.client().append("short", &["a"]);
    eventually(|| is_expired(&broker, "short", 0));
    broker.stop();

    fs::write(disk.path().join("log-start-offset-checkpoint"), "0\n1\nshort 0 0\n").unwrap();
    let broker = start();
    broker.client().append("short", &["b"]);
    eventually(|| is_expired(&broker, "short", 1));
    assert!(!broker.client().fetch("kept", 0).records.unwrap().is_empty());
    quorum.commit([Message::topic_config("kept", "retention.ms", None)]);
    eventually(|| is_expired(&broker, "kept", 0));
}

#[test]
fn offsets_are_committed_by_the_isr_and_follow_the_leader() {
    let (quorum, disks) = (Quorum::start(), [tempdir().unwrap(), tempdir().unwrap()]);
    quorum.commit(topic("t", 1));
    quorum.commit([
        Message::topic("__consumer_offsets", id(2)),
        Message::partition(id(2), 0, &[1, 2]),
    ]);
    let extra = ["offsets.commit.timeout.ms=200", "replica.lag.time.max.ms=600000"];
    let start = |id, dir| TestBroker::with_settings(settings(&quorum, id, dir, &extra));
    let store = |broker: &TestBroker, offset| {
        ResponseError::try_from_code(commit(
            &mut broker.client(),
            8,
            &commit_request("g", offset, ""),
        ))
    };
    let one = start(1, disks[0].path());
    eventually(|| {
        store(&one, 5).expect("the follower is down") == ResponseError::CoordinatorNotAvailable
    });
    let two = start(2, disks[1].path());
    eventually(|| store(&one, 7).is_none());

    quorum.commit([partition_change(id(2), 0).with("Leader", 2)]);
    eventually(|| committed(&mut two.client(), 1, "g") == 7);
    eventually(|| store(&one, 8) == Some(ResponseError::NotCoordinator));
    let find = || two.client().call(2, &FindCoordinatorRequest::default()).node_id;
    assert_eq!(find(), 2);

    // A Java broker takes over the groups, even while it is fenced.
    quorum.commit([Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", 3)]);
    eventually(|| store(&two, 9) == Some(ResponseError::NotCoordinator));
    assert_eq!(find(), -1);
}

#[test]
fn an_empty_disk_cannot_replace_the_last_in_sync_replica() {
    let (quorum, disk, empty) = (Quorum::start(), tempdir().unwrap(), tempdir().unwrap());
    quorum.commit(topic("t", 1));
    start(&quorum, disk.path()).stop();
    assert!(refusal(settings(&quorum, 1, empty.path(), &[])).contains("t-0 has no in-sync copy"));
    quorum.commit([Message::partition(id(1), 0, &[2, 1])]);
    start(&quorum, empty.path()).stop();
    assert_eq!(logs(empty.path()), ["t-0"]);
}

#[test]
fn the_last_in_sync_replica_is_never_recreated_empty() {
    let faults: [fn(&Path); 3] = [
        |log| fs::remove_dir_all(log).unwrap(),
        |log| fs::remove_file(log.join("partition.metadata")).unwrap(),
        |log| {
            let other = PartitionMetadata::new(id(9)).to_text();
            fs::write(log.join("partition.metadata"), other).unwrap();
        },
    ];
    for fault in faults {
        let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
        let log = disk.path().join("t-0");
        quorum.commit(topic("t", 1));
        let broker = start(&quorum, disk.path());
        broker.client().append("t", &["a"]);
        broker.stop();
        fault(&log);
        let refusal = refusal(settings(&quorum, 1, disk.path(), &[]));
        assert!(refusal.contains("t-0 has no in-sync copy"), "{refusal}");

        fs::create_dir_all(&log).and_then(|()| fs::remove_dir_all(&log)).unwrap();
        fs::create_dir(&log).unwrap();
        let broker = start(&quorum, disk.path());
        assert!(broker.client().fetch("t", 0).records.unwrap().is_empty());
    }
}

/// Before 4.4, a controller reports the lowest `metadata.version` until it has loaded its log.
#[test]
fn the_features_of_a_starting_controller_are_ignored() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let lowest = FinalizedFeatureKey::default().with_name("metadata.version".into());
    quorum.state().placeholders = vec![lowest.with_max_version_level(7)];
    let _broker = start(&quorum, disk.path());
    quorum.state().active = 1;
    quorum.commit(topic("t", 1));
    eventually(|| is_placed(&quorum, 1));
}

#[test]
fn a_share_fetch_fails_in_each_partition() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    quorum.commit(topic("t", 1));
    let broker = start(&quorum, disk.path());
    let partitions = [0, 1].map(|it| FetchPartition::default().with_partition_index(it));
    let topic = FetchTopic::default().with_topic_id(uuid::Uuid::from_bytes([1; 16]));
    let request =
        ShareFetchRequest::default().with_topics(vec![topic.with_partitions(partitions.into())]);
    let found = broker.client().call(1, &request).responses.remove(0).partitions;
    assert_eq!((found[0].error_code, found[1].error_code), (35, 6));
    assert_eq!(broker.client().call(1, &request.with_share_session_epoch(1)).error_code, 122);
}
