//! Group state in `__consumer_offsets`: restarts, and records that Kafka writes.

mod failover;

use alluvium_log_manager::{Isolation, ReadOptions, RecordReader};
use alluvium_metadata::{Message, Struct, schemas};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, Offset, ProducerEpoch, ProducerId, Sequence,
    Timestamp, TxnOutcome,
};
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteTopicsRequest, FindCoordinatorRequest, OffsetFetchRequest,
};
use testkit::eventually;

use crate::client::{TIME, encode_batch, name, record};
use crate::disk::{Disk, id};
use crate::groups::{commit, commit_request, committed, group, join, start};
use crate::kafka_disk::ALLOW;

const SEGMENT: &str = "d/__consumer_offsets-0/00000000000000000000.log";
const EXPIRE_AT_ONCE: &str = "offsets.retention.check.interval.ms=1";

/// A segment with one record per batch.
#[derive(Default)]
struct Segment(Vec<Vec<u8>>);

impl Segment {
    fn settings(&self, transaction: Option<i64>) -> BatchSettings {
        let settings = BatchSettings::new(Offset::new(self.0.len().try_into().unwrap()));
        let Some(producer) = transaction.map(ProducerId::new) else { return settings };
        settings
            .producer(producer, ProducerEpoch::new(0), Some(Sequence::new(0)))
            .transactional(true)
    }

    fn push(&mut self, transaction: Option<i64>, key: &Message, value: &Message) {
        let (key, value) = (key.encode().unwrap(), value.encode().unwrap());
        self.0.push(encode_batch(self.settings(transaction), [record(&value, TIME).key(&key)]));
    }

    /// Adds a commit that is older than any retention time.
    fn commit(&mut self, transaction: Option<i64>, id: &str, offset: i64) {
        let value = Message::new(&schemas::OFFSET_COMMIT_VALUE).with("offset", offset);
        self.push(transaction, &commit_key(id), &value);
    }

    fn end(&mut self, producer: i64, outcome: TxnOutcome) {
        let mut batch = BatchBuilder::new(self.settings(Some(producer)).control(true));
        batch
            .append_control(Some(Timestamp::new(TIME)), &EndTxnMarker::new(outcome, 0).into())
            .unwrap();
        self.0.push(batch.finish().unwrap().to_vec());
    }
}

fn commit_key(id: &str) -> Message {
    Message::new(&schemas::OFFSET_COMMIT_KEY).with("group", id).with("topic", "t")
}

fn all_offsets(id: &str) -> OffsetFetchRequest {
    OffsetFetchRequest::default().with_group_id(group(id)).with_topics(None)
}

#[test]
fn members_and_offsets_survive_a_restart_with_another_partition_setting() {
    let disk = Disk::new();
    let (broker, mut client) = start(&disk, &["offsets.topic.compression.codec=3"]);
    assert_eq!(commit(&mut client, 9, &commit_request("g", 7, "note")), 0);
    let beat = join(&mut client, 9);
    assert!(broker.stop());

    let (broker, mut client) = start(&disk, &["offsets.topic.num.partitions=5"]);
    let found = client.call(7, &all_offsets("g")).topics.remove(0).partitions.remove(0);
    assert_eq!((found.committed_offset, found.committed_leader_epoch), (7, 3));
    assert_eq!(found.metadata.as_deref(), Some("note"));
    assert_eq!(client.call(4, &beat).error_code, 0);

    let topics = vec![name("t"), name("__consumer_offsets")];
    let deleted =
        client.call(5, &DeleteTopicsRequest::default().with_topic_names(topics)).responses;
    assert_eq!((deleted[0].error_code, deleted[1].error_code), (0, 44));
    assert!(broker.stop());
    assert_eq!(committed(&mut disk.start("d", &[]).client(), 9, "g"), -1);
}

#[test]
fn only_committed_transactions_count_and_unresolved_groups_never_expire() {
    let (disk, mut segment) = (Disk::new(), Segment::default());
    let ids = ["committed", "aborted", "open", "848", "streams"];
    for id in ids {
        segment.commit(None, id, 1);
    }
    for (producer, id) in (0..3).zip(ids) {
        segment.commit(Some(producer), id, 2);
    }
    segment.end(0, TxnOutcome::Commit);
    segment.end(1, TxnOutcome::Abort);
    for (id, key, value) in [
        ("848", &schemas::CONSUMER_GROUP_METADATA_KEY, &schemas::CONSUMER_GROUP_METADATA_VALUE),
        ("streams", &schemas::STREAMS_GROUP_METADATA_KEY, &schemas::STREAMS_GROUP_METADATA_VALUE),
    ] {
        segment.push(None, &Message::new(key).with("GroupId", id), &Message::new(value));
    }
    disk.write(SEGMENT, segment.0.concat());
    disk.format("d", "#\n");
    disk.metadata_log("d", &[Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", 1)]);

    // Kafka's retention time is unknown, so nothing expires.
    let (broker, mut client) = start(&disk, &[ALLOW, EXPIRE_AT_ONCE]);
    assert_eq!(ids.map(|id| committed(&mut client, 9, id)), [2, 1, 1, 1, 1]);
    assert!(broker.stop());
    assert_eq!(std::fs::read(disk.path(SEGMENT)).unwrap(), segment.0.concat());

    let (_broker, mut client) =
        start(&disk, &[ALLOW, EXPIRE_AT_ONCE, "offsets.retention.minutes=1"]);
    eventually(|| committed(&mut client, 9, "committed") == -1);
    assert_eq!(ids.map(|id| committed(&mut client, 9, id)), [-1, -1, 1, 1, 1]);
}

#[test]
fn offsets_written_by_kafka_are_served() {
    let disk = Disk::new();
    disk.write(
        SEGMENT,
        include_bytes!("../../../metadata/tests/golden/4.4.0/consumer_offsets.log"),
    );
    let (_broker, mut client) = start(&disk, &[]);
    let topic = client.call(7, &all_offsets("g1")).topics.remove(0);
    assert_eq!(topic.name, name("mixed"));
    assert!(topic.partitions[0].committed_offset > 0);
}

#[test]
fn an_undecodable_partition_reports_an_error_instead_of_no_offsets() {
    let disk = Disk::new();
    disk.partition("d", "__consumer_offsets");
    let (_broker, mut client) = start(&disk, &[]);
    let found = client.call(3, &FindCoordinatorRequest::default());
    assert!(found.error_message.unwrap().contains("failed to load"));
    assert_eq!(client.call(7, &all_offsets("g")).error_code, 15);
}

/// Without a tombstone, the offset returns when Kafka commits the transaction.
#[test]
fn deletion_covers_offsets_in_an_open_transaction() {
    let (disk, mut segment) = (Disk::new(), Segment::default());
    segment.commit(Some(1), "g", 2);
    segment.commit(Some(1), "h", 2);
    disk.write(SEGMENT, segment.0.concat());
    // The tombstones must be in the same segment as the old commits.
    let (broker, mut client) = start(&disk, &["log.roll.hours=1000000"]);
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group("g")]);
    let codes = [(); 2].map(|()| client.call(2, &delete).results[0].error_code);
    client.delete(5, "t");
    assert!(broker.stop());

    segment.0.resize(10, Vec::new());
    segment.end(1, TxnOutcome::Commit);
    let (written, disk) = (std::fs::read(disk.path(SEGMENT)).unwrap(), Disk::new());
    disk.write(SEGMENT, [written, segment.0.pop().unwrap()].concat());
    let (_broker, mut client) = start(&disk, &[]);
    assert_eq!(["g", "h"].map(|id| committed(&mut client, 9, id)), [-1, -1]);
    assert_eq!(codes, [0, 69]);
}

#[test]
fn a_deletion_larger_than_a_batch_is_complete() {
    let (disk, mut segment) = (Disk::new(), Segment::default());
    for partition in 0..1020 {
        let value = Message::new(&schemas::OFFSET_COMMIT_VALUE);
        segment.push(None, &commit_key("g").with("partition", partition), &value);
    }
    disk.write(SEGMENT, segment.0.concat());
    let (_broker, mut client) = start(&disk, &["message.max.bytes=8000"]);
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group("g")]);
    assert_eq!(client.call(2, &delete).results[0].error_code, 0);
    assert_eq!(client.call(7, &all_offsets("g")).topics.len(), 0);
}

/// With a wrong partition count, groups hash to other partitions and appear to have no offsets.
#[test]
#[expect(clippy::disallowed_methods, reason = "the renames need not be durable")]
fn a_missing_last_partition_does_not_reset_the_groups() {
    // Of four partitions, `d` belongs to 0 and `c` to 3. Of three, they belong to 1 and 0.
    for (id, missing) in [("d", &[3][..]), ("c", &[1, 3])] {
        let (disk, four) = (Disk::new(), ["offsets.topic.num.partitions=4"]);
        let rename = |from, to| {
            for index in missing {
                let path = |dir| disk.path(&format!("{dir}/__consumer_offsets-{index}"));
                std::fs::rename(path(from), path(to)).unwrap();
            }
        };
        let (broker, mut client) = start(&disk, &four);
        assert_eq!(commit(&mut client, 9, &commit_request(id, 7, "")), 0);
        assert!(broker.stop());

        rename("d", ".");
        let (broker, mut client) = start(&disk, &four);
        match id {
            "d" => assert_eq!(committed(&mut client, 9, id), 7),
            _ => assert_ne!(client.call(7, &all_offsets(id)).error_code, 0),
        }
        assert!(broker.stop());

        // An earlier release recorded no count.
        std::fs::remove_file(disk.path("d/alluvium-partitions.properties")).unwrap();
        let (broker, mut client) = start(&disk, &four);
        assert_ne!(client.call(7, &all_offsets(id)).error_code, 0);
        let found = client.call(3, &FindCoordinatorRequest::default());
        assert!(found.error_message.unwrap().contains("is incomplete"));
        assert!(broker.stop());

        rename(".", "d");
        let (_broker, mut client) = start(&disk, &four);
        assert_eq!(committed(&mut client, 9, id), 7);
    }
}

#[test]
fn the_partition_count_of_a_kafka_disk_comes_from_its_metadata() {
    let (disk, mut segment, topic) = (Disk::new(), Segment::default(), id("offsets"));
    segment.commit(None, "d", 7);
    disk.write(SEGMENT, segment.0.concat());
    let metadata = format!("version: 0\ntopic_id: {topic}");
    disk.write("d/__consumer_offsets-0/partition.metadata", metadata);
    disk.format("d", "#\n");
    let records = [
        Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", 1),
        Message::topic("__consumer_offsets", topic),
        Message::partition(topic, 0, &[1]),
        Message::partition(topic, 1, &[2]),
    ];
    disk.metadata_log("d", &records);
    let broker = disk.start("d", &[]);
    let mut client = broker.client();
    client.call(0, &FindCoordinatorRequest::default());
    assert_eq!(committed(&mut client, 9, "d"), 7);
    assert_eq!(client.call(7, &all_offsets("c")).error_code, 16);
}

#[test]
fn every_stored_version_loads() {
    let (disk, mut segment) = (Disk::new(), Segment::default());
    let ids = ["0", "1", "2", "3", "4"];
    for (version, id) in (0..).zip(ids) {
        let value = |schema| Message::new(schema).with_version(version);
        segment.push(
            None,
            &commit_key(id),
            &value(&schemas::OFFSET_COMMIT_VALUE).with("offset", 7),
        );
        let key = Message::new(&schemas::GROUP_METADATA_KEY).with("group", id);
        let members = vec![Struct::new().with("memberId", "a")];
        segment.push(None, &key, &value(&schemas::GROUP_METADATA_VALUE).with("members", members));
    }
    disk.write(SEGMENT, segment.0.concat());
    let (_broker, mut client) = start(&disk, &[]);
    assert_eq!(ids.map(|id| committed(&mut client, 9, id)), [7; 5]);
}

#[test]
fn the_retention_check_interval_is_a_long_as_in_kafka() {
    let disk = Disk::new();
    let never = format!("offsets.retention.check.interval.ms={}", i64::MAX);
    let (_broker, mut client) = start(&disk, &[&never]);
    assert_eq!(commit(&mut client, 9, &commit_request("g", 7, "")), 0);
}

#[test]
fn compaction_keeps_the_latest_commits_and_deletions() {
    let disk = Disk::new();
    let eager = ["offsets.topic.num.partitions=1", "log.roll.ms=1", "log.cleaner.backoff.ms=10"];
    let (broker, mut client) = start(&disk, &eager);
    for (id, offset) in [("g", 1), ("deleted", 1), ("g", 2)] {
        assert_eq!(commit(&mut client, 9, &commit_request(id, offset, "")), 0);
    }
    client.call(2, &DeleteGroupsRequest::default().with_groups_names(vec![group("deleted")]));
    eventually(|| {
        assert_eq!(commit(&mut client, 9, &commit_request("busy", 3, "")), 0);
        let reader = RecordReader::open(
            disk.path("d/__consumer_offsets-0"),
            ReadOptions::new().isolation(Isolation::LogEnd),
        );
        reader.unwrap().into_iter().next().unwrap().is_ok_and(|first| first.offset.get() == 2)
    });
    assert!(broker.stop());
    let (_broker, mut client) = start(&disk, &[]);
    assert_eq!(["g", "deleted", "busy"].map(|id| committed(&mut client, 9, id)), [2, -1, 3]);
}

/// Returns the offset and the error code.
fn stable(client: &mut crate::client::Client, id: &str) -> Option<(i64, i16)> {
    let found = client.call(7, &all_offsets(id).with_require_stable(true)).topics.pop()?;
    found.partitions.first().map(|it| (it.committed_offset, it.error_code))
}

#[test]
fn an_offset_is_unstable_until_its_transaction_ends_or_a_later_commit_replaces_it() {
    use kafka_protocol::messages::write_txn_markers_request::{
        WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    };

    let (disk, mut segment) = (Disk::new(), Segment::default());
    let quorum = crate::controller::Quorum::start();
    for topic in ["t", "__consumer_offsets"] {
        let id = crate::disk::id(topic);
        quorum.commit([Message::topic(topic, id), Message::partition(id, 0, &[1])]);
    }
    let settings = crate::cluster::settings(&quorum, 1, disk.path("d").as_ref(), &[]);
    crate::client::TestBroker::with_settings(settings.clone()).stop();
    for (producer, id) in [(1, "ended"), (2, "replaced")] {
        segment.commit(None, id, 1);
        segment.commit(Some(producer), id, 2);
    }
    disk.write(SEGMENT, segment.0.concat());
    let broker = crate::client::TestBroker::with_settings(settings);
    let client = &mut broker.client();
    eventually(|| ["ended", "replaced"].map(|id| stable(client, id)) == [Some((-1, 88)); 2]);
    assert_eq!(committed(client, 9, "ended"), 1);
    assert_eq!(commit(client, 9, &commit_request("replaced", 3, "")), 0);
    assert_eq!(stable(client, "replaced"), Some((3, 0)));

    let topic = WritableTxnMarkerTopic::default().with_name(name("__consumer_offsets"));
    let marker =
        WritableTxnMarker::default().with_producer_id(1.into()).with_transaction_result(true);
    let marker = marker.with_topics(vec![topic.with_partition_indexes(vec![0])]);
    client.call(1, &WriteTxnMarkersRequest::default().with_markers(vec![marker]));
    eventually(|| stable(client, "ended") == Some((2, 0)));
    assert_eq!(stable(client, "replaced"), Some((3, 0)));
}
