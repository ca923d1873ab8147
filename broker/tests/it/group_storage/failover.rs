//! A new coordinator whose log ends with a commit that is not replicated yet.

use alluvium_metadata::Message;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};
use tempfile::{TempDir, tempdir};
use testkit::eventually;

use super::all_offsets;
use crate::client::TestBroker;
use crate::cluster::settings;
use crate::controller::{Quorum, partition_change};
use crate::disk::id;
use crate::groups::{commit, commit_request, committed};

const OFFSETS: &str = "__consumer_offsets";

/// Appends offset 5 while the follower is down, then restarts the leader.
fn unreplicated_commit() -> (TestBroker, Quorum, TempDir) {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    for (name, replicas) in [("t", &[1][..]), (OFFSETS, &[1, 2])] {
        quorum.commit([Message::topic(name, id(name)), Message::partition(id(name), 0, replicas)]);
    }
    let extra = ["offsets.commit.timeout.ms=200", "replica.lag.time.max.ms=600000"];
    let start = || TestBroker::with_settings(settings(&quorum, 1, disk.path(), &extra));
    let (broker, segment) = (start(), disk.path().join(format!("{OFFSETS}-0/{:020}.log", 0)));
    eventually(|| {
        assert_ne!(commit(&mut broker.client(), 8, &commit_request("g", 5, "")), 0);
        segment.metadata().is_ok_and(|it| it.len() > 0)
    });
    assert!(broker.stop());
    (start(), quorum, disk)
}

fn shrink_isr(quorum: &Quorum) {
    quorum.commit([partition_change(id(OFFSETS), 0).with("Isr", vec![1])]);
}

#[test]
fn an_offset_is_served_only_after_the_high_watermark_passes_it() {
    let (broker, quorum, _disk) = unreplicated_commit();
    let found = broker.client().call(7, &all_offsets("g"));
    assert_eq!(found.error_code, ResponseError::CoordinatorLoadInProgress.code(), "{found:?}");
    shrink_isr(&quorum);
    eventually(|| committed(&mut broker.client(), 1, "g") == 5);
}

#[test]
fn a_topic_deleted_during_a_reload_loses_its_offsets() {
    let (broker, quorum, _disk) = unreplicated_commit();
    quorum.commit([
        partition_change(id(OFFSETS), 0).with("Leader", 1),
        Message::remove_topic(id("t")),
    ]);
    eventually(|| broker.client().fetch("t", 0).error_code != 0);
    shrink_isr(&quorum);
    eventually(|| {
        let found = broker.client().call(7, &all_offsets("g"));
        found.error_code == 0 && found.topics.is_empty()
    });
}

#[test]
fn a_waiting_commit_survives_a_new_epoch_and_delays_a_stable_fetch() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    for (name, replicas) in [("t", &[1][..]), (OFFSETS, &[1, 2])] {
        quorum.commit([Message::topic(name, id(name)), Message::partition(id(name), 0, replicas)]);
    }
    let extra = ["offsets.commit.timeout.ms=600000", "replica.lag.time.max.ms=600000"];
    let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path(), &extra));
    let (mut committer, mut reader) = (broker.client(), broker.client());
    assert_eq!(committed(&mut reader, 7, "g"), -1);
    committer.send(8, &commit_request("g", 5, ""));
    let segment = disk.path().join(format!("{OFFSETS}-0/{:020}.log", 0));
    eventually(|| segment.metadata().is_ok_and(|it| it.len() > 0));
    reader.send(7, &all_offsets("g").with_require_stable(true));
    quorum.commit([partition_change(id(OFFSETS), 0).with("Leader", 1)]);
    eventually(|| broker.client().metadata(OFFSETS).partitions[0].leader_epoch == 1);
    shrink_isr(&quorum);
    assert_eq!(committer.receive::<OffsetCommitRequest>(8).topics[0].partitions[0].error_code, 0);
    assert_eq!(reader.receive::<OffsetFetchRequest>(7).topics[0].partitions[0].committed_offset, 5);
}
