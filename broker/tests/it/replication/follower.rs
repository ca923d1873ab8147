//! Broker 1 follows a scripted leader or a second real broker.

use alluvium_metadata::Message;
use alluvium_record_format::{BatchSettings, LeaderEpoch, Offset};
use kafka_protocol::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use testkit::eventually;

use super::fixture::{
    Fixture, ID, Peer, WIRE_ID, acks_all, at, consume, outcome, replicate, write,
};
use crate::client::{TIME, TestBroker, batch, batch_with, name};
use crate::cluster::settings;

pub(super) fn respond(leader: &mut Peer, partitions: Vec<PartitionData>) {
    let topic =
        FetchableTopicResponse::default().with_topic_id(WIRE_ID).with_partitions(partitions);
    leader.reply(&FetchResponse::default().with_session_id(9).with_responses(vec![topic]));
}

pub(super) fn record(offset: i64) -> PartitionData {
    record_in(0, offset)
}

fn record_in(epoch: i32, offset: i64) -> PartitionData {
    let settings = BatchSettings::new(Offset::new(offset)).leader_epoch(LeaderEpoch::new(epoch));
    PartitionData::default().with_records(Some(batch_with(settings, TIME, &["a"])))
}

/// Reads a fetch and returns its session epoch and each partition's index and offset.
pub(super) fn positions(leader: &mut Peer) -> (i32, Vec<(i32, i64)>) {
    let request: FetchRequest = leader.receive();
    assert_eq!(request.replica_state.replica_id, 1);
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    (request.session_epoch, partitions.map(|it| (it.partition, it.fetch_offset)).collect())
}

#[test]
fn the_fetcher_sends_changes_truncates_and_reopens_a_lost_session() {
    let cluster = Fixture::start(1, &[2, 1], &[]);
    let leader = &mut cluster.accept();
    assert_eq!(positions(leader), (0, vec![(0, 0)]));
    for (epoch, offset) in (1..).zip(0..2) {
        respond(leader, vec![record(offset)]);
        assert_eq!(positions(leader), (epoch, vec![(0, offset + 1)]));
    }
    respond(leader, vec![PartitionData::default().with_high_watermark(1)]);
    assert_eq!(positions(leader), (3, vec![]));
    assert_eq!(cluster.broker.client().fetch("t", 0).records, record(0).records);
    let end = EpochEndOffset::default().with_epoch(0).with_end_offset(1);
    respond(leader, vec![PartitionData::default().with_diverging_epoch(end)]);
    assert_eq!(positions(leader), (4, vec![(0, 1)]));
    leader.reply(&FetchResponse::default().with_error_code(70));
    assert_eq!(positions(&mut cluster.accept()), (0, vec![(0, 1)]));
}

#[test]
fn a_new_partition_interrupts_an_idle_poll_and_backs_off_alone() {
    let cluster = Fixture::start(1, &[2, 1], &["replica.socket.timeout.ms=600000"]);
    let idle = &mut cluster.accept();
    positions(idle);
    cluster.quorum.commit([Message::partition(ID, 1, &[2, 1])]);
    let leader = &mut cluster.accept();
    let mut asked = positions(leader).1;
    assert_eq!(asked, [(0, 0), (1, 0)]);

    let mut corrupt = record(0).records.unwrap().to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let corrupt = record(0).with_partition_index(1).with_records(Some(corrupt.into()));
    let (mut offset, mut retries, mut pauses) = (0, 0, 0);
    eventually(|| {
        let is_asked = asked.contains(&(1, 0));
        *(if is_asked { &mut retries } else { &mut pauses }) += 1;
        respond(
            leader,
            is_asked.then(|| corrupt.clone()).into_iter().chain([record(offset)]).collect(),
        );
        offset += 1;
        asked = positions(leader).1;
        assert!(asked.contains(&(0, offset)), "{asked:?}");
        retries >= 3 && pauses > 0
    });
}

#[test]
fn a_follower_below_the_leaders_log_start_restarts_there() {
    let cluster = Fixture::start(1, &[2, 1], &[]);
    let leader = &mut cluster.accept();
    positions(leader);
    respond(leader, vec![PartitionData::default().with_error_code(1)]);
    for _ in 0..2 {
        let is_latest =
            leader.receive::<ListOffsetsRequest>().topics[0].partitions[0].timestamp == -1;
        let found =
            ListOffsetsPartitionResponse::default().with_offset(if is_latest { 90 } else { 50 });
        let topic =
            ListOffsetsTopicResponse::default().with_name(name("t")).with_partitions(vec![found]);
        leader.reply(&ListOffsetsResponse::default().with_topics(vec![topic]));
    }
    assert_eq!(positions(leader), (1, vec![(0, 50)]));
}

#[test]
fn two_brokers_hold_identical_logs_after_failover_and_failback() {
    let cluster = Fixture::start(1, &[1, 3], &[]);
    write(&mut cluster.broker.client(), 0, batch(&["never", "committed"]));
    cluster.elect(3, 1);
    let disk = tempfile::tempdir().unwrap();
    let other = TestBroker::with_settings(settings(&cluster.quorum, 3, disk.path(), &[]));
    assert_eq!(outcome(&mut other.client(), &acks_all(batch(&["a"]))).base_offset, 0);
    cluster.elect(1, 2);
    assert_eq!(outcome(&mut cluster.broker.client(), &acks_all(batch(&["b"]))).base_offset, 1);
    eventually(|| other.client().fetch("t", 0).high_watermark == 2);
    assert!(other.stop() && cluster.broker.stop());
    let [one, three] = [cluster.disk, disk]
        .map(|it| std::fs::read(it.path().join("t-0/00000000000000000000.log")).unwrap());
    assert_eq!((one.len(), &one), (2 * batch(&["a"]).len(), &three));
}

/// KAFKA-18723: the leader rewrote its log while the response was in flight.
#[test]
fn batches_of_a_newer_epoch_than_the_fetch_are_dropped() {
    let cluster = Fixture::start(1, &[2, 1], &[]);
    let leader = &mut cluster.accept();
    positions(leader);
    let mixed = [record(0), record_in(1, 1), record(2)].map(|it| it.records.unwrap()).concat();
    respond(leader, vec![PartitionData::default().with_records(Some(mixed.into()))]);
    assert_eq!(positions(leader), (1, vec![(0, 1)]));
}

#[test]
fn a_rewrite_with_an_older_epoch_does_not_reach_queued_responses() {
    let cluster = Fixture::start(1, &[1, 2], &["replica.lag.time.max.ms=600000"]);
    let [mut consumer, mut follower] = [(); 2].map(|()| cluster.broker.client());
    write(&mut consumer, 0, batch(&["a"]));
    cluster.follow(1);
    cluster.elect(1, 1);
    write(&mut consumer, 0, batch(&["a"]));
    for (client, request) in
        [(&mut consumer, consume([at(0, 0)])), (&mut follower, replicate([at(0, 1)]))]
    {
        client.send(18, &request);
        let mut queued = [0; 255];
        eventually(|| client.socket.peek(&mut queued).unwrap() == usize::from(queued[3]) + 4);
    }

    cluster.elect(2, 2);
    let leader = &mut cluster.accept();
    positions(leader);
    let end = EpochEndOffset::default().with_epoch(0).with_end_offset(2);
    respond(leader, vec![PartitionData::default().with_diverging_epoch(end)]);
    assert_eq!(positions(leader).1, [(0, 1)]);
    respond(leader, vec![record(1).with_high_watermark(1)]);
    assert_eq!(positions(leader).1, [(0, 2)]);
    for (mut client, sent) in [(consumer, record(0)), (follower, record_in(1, 1))] {
        let response = client.receive::<FetchRequest>(18);
        assert_eq!(response.responses[0].partitions[0].records, sent.records);
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test takes files away from the broker")]
fn an_idle_replica_leaves_the_session_before_its_failed_directory_is_reported() {
    let disks = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let dirs = format!("log.dirs={},{}", disks[0].path().display(), disks[1].path().display());
    let extra = [
        &dirs,
        "log.initial.task.delay.ms=0",
        "replica.high.watermark.checkpoint.interval.ms=1",
        "replica.socket.timeout.ms=600000",
    ];
    let cluster = Fixture::start(3, &[2, 1], &extra);
    let mut leader = cluster.accept();
    while positions(&mut leader).1.len() < 3 {
        leader = cluster.accept();
    }
    assert!(disks[0].path().join("t-2").is_dir());
    std::fs::rename(disks[0].path(), cluster.disk.path().join("unmounted")).unwrap();
    eventually(|| cluster.quorum.state().heartbeats.last().unwrap().offline_log_dirs.len() == 1);
    respond(&mut leader, Vec::new());
    let forgotten = leader.receive::<FetchRequest>().forgotten_topics_data;
    assert_eq!(forgotten.into_iter().flat_map(|it| it.partitions).collect::<Vec<_>>(), [0, 2]);
}
