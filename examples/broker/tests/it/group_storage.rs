//! Group state in `__consumer_offsets`: restarts, and records that Kafka writes.

use std::time::Duration;

use alluvium_metadata::{Message, schemas};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, Offset, ProducerEpoch, ProducerId, Sequence,
    SimpleRecord, Timestamp, TxnOutcome,
};
use kafka_protocol::messages::{DeleteTopicsRequest, FindCoordinatorRequest, OffsetFetchRequest};

use crate::client::{TIME, name};
use crate::disk::Disk;
use crate::groups::{commit, commit_request, committed, group, join, start};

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
        let mut batch = BatchBuilder::new(self.settings(transaction));
        batch
            .append(&SimpleRecord::new().key(&key).value(&value).timestamp(Timestamp::new(TIME)))
            .unwrap();
        self.0.push(batch.finish().unwrap().to_vec());
    }

    /// Adds a commit that is older than any retention time.
    fn commit(&mut self, transaction: Option<i64>, id: &str, offset: i64) {
        let key = Message::new(&schemas::OFFSET_COMMIT_KEY).with("group", id).with("topic", "t");
        self.push(
            transaction,
            &key,
            &Message::new(&schemas::OFFSET_COMMIT_VALUE).with("offset", offset),
        );
    }

    fn end(&mut self, producer: i64, outcome: TxnOutcome) {
        let mut batch = BatchBuilder::new(self.settings(Some(producer)).control(true));
        batch
            .append_control(Some(Timestamp::new(TIME)), &EndTxnMarker::new(outcome, 0).into())
            .unwrap();
        self.0.push(batch.finish().unwrap().to_vec());
    }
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
    let (broker, mut client) = start(&disk, &[EXPIRE_AT_ONCE]);
    assert_eq!(ids.map(|id| committed(&mut client, 9, id)), [2, 1, 1, 1, 1]);
    assert!(broker.stop());
    assert_eq!(std::fs::read(disk.path(SEGMENT)).unwrap(), segment.0.concat());

    let (_broker, mut client) = start(&disk, &[EXPIRE_AT_ONCE, "offsets.retention.minutes=1"]);
    assert!((0..6000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        committed(&mut client, 9, "committed") == -1
    }));
    assert_eq!(ids.map(|id| committed(&mut client, 9, id)), [-1, -1, 1, 1, 1]);
}

#[test]
fn offsets_written_by_kafka_are_served() {
    let disk = Disk::new();
    disk.write(
        SEGMENT,
        include_bytes!("../../../../metadata/tests/golden/4.4.0/consumer_offsets.log"),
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
