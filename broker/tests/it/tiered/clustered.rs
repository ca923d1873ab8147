//! Cluster members that share a bucket and `__remote_log_metadata`.

use alluvium_metadata::Message;
use alluvium_record_format::Uuid;
use testkit::eventually;

use super::{Bucket, RECORDS, assert_serves, fill, read};
use crate::client::{TestBroker, fetch};
use crate::cluster::settings;
use crate::controller::{Quorum, partition_change};
use crate::disk::Disk;
use crate::list_offsets::ask;

const ID: Uuid = Uuid::from_bytes([7; 16]);

struct Cluster {
    quorum: Quorum,
    bucket: Bucket,
    disk: Disk,
}

impl Cluster {
    /// Starts broker 1, which leads the metadata topic and has tiered [`RECORDS`] records of `t`.
    fn tiered() -> (Self, TestBroker) {
        let cluster = Self { quorum: Quorum::start(), bucket: Bucket::new(), disk: Disk::new() };
        let topic = [Message::topic("t", ID), Message::partition(ID, 0, &[1])];
        cluster.quorum.commit(topic.into_iter().chain([config("remote.storage.enable", "true")]));
        let broker = cluster.start(1);
        fill(&mut broker.client(), 0);
        (cluster, broker)
    }

    fn start(&self, id: i32) -> TestBroker {
        let dir = self.disk.path(&id.to_string());
        TestBroker::with_settings(settings(&self.quorum, id, dir.as_ref(), &self.bucket.settings()))
    }

    fn change(&self, field: &'static str, value: impl Into<alluvium_metadata::Value>) {
        self.quorum.commit([partition_change(ID, 0).with(field, value)]);
    }

    fn has_local_segment(&self, id: i32, base: i64) -> bool {
        std::fs::exists(self.disk.path(&format!("{id}/t-0/{base:020}.log"))).unwrap()
    }
}

fn config(key: &str, value: &str) -> Message {
    Message::topic_config("t", key, Some(value))
}

#[test]
fn a_new_replica_is_built_from_the_bucket_and_takes_over() {
    let (cluster, one) = Cluster::tiered();
    // The new epoch starts at the local log start offset.
    cluster.change("Leader", 1);
    cluster.change("Replicas", vec![1, 2]);
    let as_follower = fetch("t", 0).with_replica_id(2.into());
    eventually(|| {
        let found = one.client().fetch_one(12, &as_follower);
        (found.error_code, found.log_start_offset) == (109, 0)
    });
    let two = cluster.start(2);
    eventually(|| one.client().metadata("t").partitions[0].isr_nodes.len() == 2);
    assert!(cluster.has_local_segment(2, RECORDS) && !cluster.has_local_segment(2, 0));

    cluster.change("Leader", 2);
    let client = &mut two.client();
    eventually(|| ask(client, 10, -1).offset == RECORDS);
    fill(client, RECORDS);
    eventually(|| !cluster.has_local_segment(1, RECORDS));
    cluster.change("Replicas", vec![2]);
    eventually(|| !std::fs::exists(cluster.disk.path("1/t-0")).unwrap());
    assert_serves(client, 0..2 * RECORDS);
    assert_eq!(cluster.bucket.objects("log").len(), 8);

    cluster.quorum.commit([Message::remove_topic(ID)]);
    eventually(|| cluster.bucket.objects("log").is_empty());
    assert!(two.stop() && one.stop());
}

#[test]
fn a_restarted_leader_waits_for_the_metadata_topic() {
    let (cluster, broker) = Cluster::tiered();
    let id = broker.client().metadata("__remote_log_metadata").topic_id.into_bytes();
    let change = || partition_change(Uuid::from_bytes(id), 0);
    let elect = |leader: i32| cluster.quorum.commit([change().with("Leader", leader)]);
    assert!(broker.stop());
    elect(-1);
    let broker = cluster.start(1);
    let client = &mut broker.client();
    assert_eq!(read(client, 0).error_code, 56);
    assert_eq!(ask(client, 10, -2).offset, 0);
    elect(1);
    assert_serves(client, 0..RECORDS);
}

#[test]
fn disabling_tiering_deletes_the_remote_segments() {
    let (cluster, broker) = Cluster::tiered();
    let disable = [("remote.log.delete.on.disable", "true"), ("remote.storage.enable", "false")];
    cluster.quorum.commit(disable.map(|(key, value)| config(key, value)));
    let client = &mut broker.client();
    eventually(|| {
        cluster.bucket.objects("log").is_empty() && ask(client, 10, -2).offset == RECORDS
    });
    cluster.quorum.commit([config("remote.storage.enable", "true")]);
    fill(client, RECORDS);
    assert_serves(client, RECORDS..2 * RECORDS);
}
