//! The node model resolves each topic's config, and knows when it cannot.

use std::fs;
use std::ops::ControlFlow;
use std::path::PathBuf;

use alluvium_metadata::{BrokerImage, Message, Struct, schemas};
use alluvium_node::{
    CleanupPolicy, ClusterMarker, ConfigSource, LogConfig, Node, NodeError, NodeOptions,
    ServerProperties, StoredConfig, TopicConfig, UnknownConfig,
};
use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord, Timestamp, Uuid};
use alluvium_recovery::{CleanShutdown, LoadConfig, PartitionMetadata, load};
use alluvium_segment::{DirLock, FilePool, Io, PartitionDir};

const TOPIC_ID: Uuid = Uuid::from_bytes([7; 16]);
const SEGMENT: &str = "d1/__cluster_metadata-0/00000000000000000000.log";

/// Two log directories: the metadata log is on `d1`, and partition `t-0` is on `d2`.
struct Jbod(tempfile::TempDir);

impl Jbod {
    fn new(configs: Vec<Message>) -> Self {
        let node = Self(tempfile::tempdir().unwrap());
        for file in ["d1/meta.properties", "d2/meta.properties"] {
            node.write(file, "#\nversion=1\nnode.id=1\ncluster.id=c\n");
        }
        node.write("d2/t-0/partition.metadata", PartitionMetadata::new(TOPIC_ID).to_text());
        let records = std::iter::once(Message::topic("t", TOPIC_ID)).chain(configs);
        let batches = (0..).zip(records).flat_map(|(offset, record)| batch(offset, &record));
        node.write(SEGMENT, batches.collect::<Vec<_>>());
        node.write("server.properties", "log.dirs=d1, d2\nlog.retention.hours=1\nlog.roll.hours=2");
        node
    }

    fn retained_forever() -> Self {
        Self::new(vec![Message::topic_config("t", "retention.ms", Some("-1"))])
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn write(&self, path: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), bytes).unwrap();
    }

    fn with_server(&self) -> NodeOptions {
        let server = ServerProperties::read(&self.path("server.properties")).unwrap();
        Node::options().server_properties(server)
    }

    fn config(&self, options: NodeOptions) -> TopicConfig {
        let node = options.open(self.path("d2")).unwrap();
        node.config(&node.partition(&self.path("d2/t-0")).unwrap())
    }

    /// Returns why the config is unknown, after checking that it deletes nothing.
    fn unknown(&self, options: NodeOptions) -> UnknownConfig {
        let config = self.config(options);
        assert_eq!(config.deletion_config().cleanup_policy(), CleanupPolicy::NONE);
        config.unknown().unwrap().clone()
    }
}

fn batch(offset: i64, record: &Message) -> Vec<u8> {
    let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(offset)));
    let value = record.encode().unwrap();
    batch.append(&SimpleRecord::new().value(&value).timestamp(Timestamp::new(1))).unwrap();
    batch.finish().unwrap().to_vec()
}

#[test]
fn each_value_comes_from_the_source_of_highest_precedence() {
    let node = Jbod::new(vec![
        Message::topic_config("t", "retention.ms", Some("-1")),
        Message::topic_config("t", "flush.ms", Some("1")),
        Message::topic_config("t", "key.of.a.later.kafka", Some("1")),
        Message::broker_config(Some(1), "log.retention.bytes", Some("10")),
        Message::broker_config(Some(2), "log.retention.bytes", Some("20")),
        Message::broker_config(None, "log.retention.bytes", Some("30")),
        Message::broker_config(None, "message.max.bytes", Some("40")),
    ]);
    let config = node.config(node.with_server().set("log.flush.interval.ms", "2"));
    for (key, value, source) in [
        ("flush.ms", "2", ConfigSource::Override),
        ("retention.ms", "-1", ConfigSource::Topic),
        ("retention.bytes", "10", ConfigSource::DynamicBroker),
        ("max.message.bytes", "40", ConfigSource::DynamicCluster),
        ("segment.ms", "7200000", ConfigSource::ServerProperties),
        ("cleanup.policy", "delete", ConfigSource::Default),
    ] {
        assert_eq!(config.value(key).unwrap().source, source, "{key}");
        assert_eq!(config.deletion_config().value(key).unwrap(), value, "{key}");
    }
    assert_eq!(config.assumed(), []);
}

#[test]
fn without_the_metadata_log_only_overrides_delete() {
    let node = Jbod::retained_forever();
    assert_eq!(node.unknown(Node::options()), UnknownConfig::NoMetadataLog);
    let by_size = Node::options().set("retention.bytes", "5");
    assert_eq!(node.unknown(by_size.clone()), UnknownConfig::NoMetadataLog);
    let by_size = node.config(by_size.set("cleanup.policy", "delete")).deletion_config();
    assert!(by_size.cleanup_policy().deletes());
    assert_eq!((by_size.retention_bytes(), by_size.retention_ms()), (Some(5), None));
    for dir in ["d1", "d1/__cluster_metadata-0"] {
        let config = node.config(Node::options().metadata_log_dir(node.path(dir)));
        assert_eq!((config.unknown(), config.config().retention_ms()), (None, None));
    }
    node.write("d2/meta.properties", "");
    assert_eq!(node.unknown(Node::options()), UnknownConfig::NoMetadataLog);
}

#[test]
fn the_metadata_of_another_cluster_or_topic_id_is_not_used() {
    let node = Jbod::new(Vec::new());
    let other = PartitionMetadata::new(Uuid::from_bytes([8; 16]));
    node.write("d2/t-0/partition.metadata", other.to_text());
    assert_eq!(node.unknown(node.with_server()), UnknownConfig::NotInMetadataLog);
    node.write("d1/meta.properties", "#\nversion=1\nnode.id=1\ncluster.id=other\n");
    assert_eq!(node.unknown(node.with_server()), UnknownConfig::NoMetadataLog);
    let named = Node::options().metadata_log_dir(node.path("d1")).open(node.path("d2"));
    assert!(matches!(named, Err(NodeError::OtherCluster { .. })));
}

#[test]
fn an_unreadable_topic_id_makes_the_config_unknown() {
    let node = Jbod::new(Vec::new());
    node.write("d2/t-0/partition.metadata", "version: 0\ntopic_id: ???\n");
    let reason = node.unknown(node.with_server()).to_string();
    assert!(reason.contains("partition.metadata"), "{reason}");
}

#[test]
fn no_flipped_bit_in_the_metadata_log_enables_retention() {
    let node = Jbod::retained_forever();
    let bytes = fs::read(node.path(SEGMENT)).unwrap();
    for is_clean in [false, true] {
        if is_clean {
            CleanShutdown::new(None).write(&Io::new(), &node.path("d1")).unwrap();
        }
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            node.write(SEGMENT, flipped);
            let config = node.config(node.with_server()).deletion_config();
            assert_eq!(config.retention_ms(), None, "byte {at}, clean: {is_clean}");
        }
    }
}

#[test]
fn a_partial_last_batch_is_normal_on_a_running_node() {
    let node = Jbod::new(vec![Message::topic("u", Uuid::from_bytes([9; 16]))]);
    let bytes = fs::read(node.path(SEGMENT)).unwrap();
    node.write(SEGMENT, &bytes[..bytes.len() - 3]);
    assert_eq!(node.config(node.with_server()).unknown(), None);
}

#[test]
fn a_metadata_log_needs_a_complete_snapshot_for_its_missing_prefix() {
    let node = Jbod::new(Vec::new());
    let topic = Message::topic("t", TOPIC_ID);
    fs::remove_file(node.path(SEGMENT)).unwrap();
    node.write("d1/__cluster_metadata-0/00000000000000000500.log", batch(500, &topic));
    let unknown = node.unknown(node.with_server());
    assert!(matches!(unknown, UnknownConfig::UnreadableMetadataLog { .. }));
    node.write("d1/__cluster_metadata-0/00000000000000000500-0000000001.checkpoint", "");
    assert_eq!(node.unknown(node.with_server()), unknown);
}

#[test]
fn an_invalid_value_is_never_replaced_by_a_default() {
    let node = Jbod::new(Vec::new());
    node.write("server.properties", "log.dirs=d1,d2\nlog.retention.hours=-1 # keep");
    assert!(node.unknown(node.with_server()).to_string().contains("log.retention.hours"));
    assert!(Node::options().set("retention.mss", "1").open(node.path("d2")).is_err());
}

#[test]
fn a_zookeeper_disk_lists_its_assumptions_and_protects_compacted_topics() {
    let node = Jbod::new(Vec::new());
    node.write("d2/meta.properties", "version=0\nbroker.id=1\n");
    let options = Node::options().set("retention.ms", "5");
    let config = node.config(options.clone());
    let assumed: Vec<_> = config.assumed().into_iter().map(|(key, _)| key).collect();
    assert!(assumed.contains(&"cleanup.policy") && !assumed.contains(&"retention.ms"));
    assert_eq!(config.unknown(), None);
    node.write("d2/cleaner-offset-checkpoint", "0\n1\nt 4 10\n");
    assert_eq!(node.unknown(options.clone()), UnknownConfig::LooksCompacted);
    let offsets = options.open(node.path("d2")).unwrap().topic_config("__consumer_offsets");
    assert_eq!(offsets.deletion_config().cleanup_policy(), CleanupPolicy::COMPACT);
}

#[test]
fn a_stored_config_that_is_truncated_or_contradicts_kafka_deletes_nothing() {
    let node = Jbod::retained_forever();
    StoredConfig::write(&Io::new(), &node.path("d2/t-0"), &LogConfig::kafka()).unwrap();
    let conflict = node.unknown(node.with_server());
    assert!(matches!(conflict, UnknownConfig::StoredConflict { key: "retention.ms", .. }));
    fs::remove_file(node.path("d2/meta.properties")).unwrap();
    let file = format!("d2/t-0/{}", StoredConfig::FILE_NAME);
    let text = fs::read_to_string(node.path(&file)).unwrap();
    assert_eq!(node.config(Node::options()).deletion_config(), LogConfig::kafka());
    for len in 0..text.find("version").unwrap() {
        node.write(&file, &text[..len]);
        assert!(matches!(node.unknown(Node::options()), UnknownConfig::Invalid { .. }), "{len}");
    }
}

#[test]
fn a_tiered_topic_is_recognized_with_or_without_the_metadata_log() {
    let node = Jbod::new(vec![Message::topic_config("t", "remote.storage.enable", Some("True"))]);
    assert!(node.config(node.with_server()).is_tiered());
    node.write("d2/t-0/00000000000000000400.log", "");
    for (log_start, is_tiered) in [(0, true), (410, false)] {
        node.write("d2/log-start-offset-checkpoint", format!("0\n1\nt 0 {log_start}\n"));
        assert_eq!(node.config(Node::options()).is_tiered(), is_tiered);
    }
}

#[test]
fn a_metadata_log_truncated_by_recovery_is_not_trusted_until_it_grows() {
    let retention = |ms| Message::topic_config("t", "retention.ms", Some(ms));
    let node = Jbod::new(vec![retention("1"), retention("2"), retention("-1")]);
    let intact = fs::read(node.path(SEGMENT)).unwrap();
    let mut corrupt = intact.clone();
    corrupt[intact.len() - batch(3, &retention("-1")).len() - 2] ^= 1;
    node.write(SEGMENT, corrupt);
    let (lock, pool) = (DirLock::acquire(&node.path("d1")).unwrap(), FilePool::new(8));
    let dir = PartitionDir::open(&node.path("d1/__cluster_metadata-0"), &lock, &pool).unwrap();
    let config = LoadConfig::new(Timestamp::new(0)).copies(alluvium_recovery::Copies::Replicated);
    load(&dir, &config, &mut |_| ControlFlow::Continue(())).unwrap();
    drop((dir, lock));
    assert!(fs::read(node.path(SEGMENT)).unwrap().len() < intact.len());
    let unknown = node.unknown(node.with_server());
    assert!(matches!(unknown, UnknownConfig::UnreadableMetadataLog { .. }), "{unknown}");

    node.write(SEGMENT, intact);
    assert_eq!(node.config(node.with_server()).unknown(), None);
}

#[test]
fn a_cluster_marker_outdates_the_metadata_log_until_kafka_registers_again() {
    let marked = |epoch: i64, feature: &str| {
        let registration = Message::new(&schemas::REGISTER_BROKER_RECORD)
            .with("BrokerId", 1)
            .with("BrokerEpoch", epoch)
            .with("Features", vec![Struct::new().with("Name", feature)]);
        let node = Jbod::new(vec![registration]);
        ClusterMarker::new(Offset::new(10)).write(&Io::new(), &node.path("d2")).unwrap();
        node
    };
    for stale in [marked(9, "kraft.version"), marked(10, BrokerImage::ALLUVIUM_FEATURE)] {
        assert_eq!(stale.unknown(stale.with_server()), UnknownConfig::InCluster);
    }
    let node = marked(11, "kraft.version");
    assert_eq!(node.config(node.with_server()).unknown(), None);
    node.write("d2/alluvium-cluster.properties", "");
    assert_eq!(node.unknown(node.with_server()), UnknownConfig::InCluster);
}

#[test]
fn a_members_metadata_log_counts_only_while_the_latest_markers_confirm_it() {
    let registration = Message::new(&schemas::REGISTER_BROKER_RECORD)
        .with("BrokerId", 1)
        .with("BrokerEpoch", 10_i64)
        .with("Features", vec![Struct::new().with("Name", BrokerImage::ALLUVIUM_FEATURE)]);
    let (node, io) = (Jbod::new(vec![registration]), Io::new());
    let write = |marker: ClusterMarker, dir| marker.write(&io, &node.path(dir)).unwrap();
    let check = |expected: Option<&UnknownConfig>| {
        for options in [node.with_server(), node.with_server().metadata_log_dir(node.path("d1"))] {
            assert_eq!(node.config(options).unknown(), expected);
        }
    };
    let [first, second, third] = [1, 2, 3].map(|it| ClusterMarker::new(Offset::new(it)));
    write(first.with_copy(Offset::new(1)), "d1");
    write(first.with_copy(Offset::new(1)), "d2");
    check(None);
    first.revoke_copy(&io, &node.path("d2")).unwrap();
    check(Some(&UnknownConfig::InCluster));
    write(second.with_copy(Offset::new(1)), "d1");
    check(None);
    // An earlier release writes this, and does not update the log.
    node.write("d2/alluvium-cluster.properties", "metadata.offset=3\n");
    check(Some(&UnknownConfig::InCluster));
    write(third.with_copy(Offset::new(1000)), "d2");
    check(Some(&UnknownConfig::InCluster));
}
