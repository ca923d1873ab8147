//! Partition 1 replicates while the disk of partition 0 is stalled.

use std::collections::BTreeMap;
use std::sync::Mutex;

use alluvium_log_manager::tasks::Lane;
use alluvium_record_format::Uuid;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use testkit::child::delegate;
use testkit::eventually;
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::prelude::*;

use super::fixture::{FOREVER_MS, Fixture, Peer, at, change, replicate, write};
use super::follower::{positions, record, respond};
use super::sessions::{listed, next};
use crate::client::{batch, produce};
use crate::stalls::Dirs;

fn start(replicas: &[i32]) -> (Dirs, Fixture) {
    start_with(replicas, "replica.lag.time.max.ms=600000")
}

fn start_with(replicas: &[i32], setting: &str) -> (Dirs, Fixture) {
    let dirs = Dirs::new();
    let list = format!("log.dirs={}", dirs.list());
    let extra = [&list, "replica.socket.timeout.ms=600000", setting];
    (dirs, Fixture::start(2, replicas, &extra))
}

#[test]
fn a_follower_keeps_fetching_for_its_other_disk() {
    if delegate("replication::stalls::a_follower_keeps_fetching_for_its_other_disk") {
        return;
    }
    let (dirs, cluster) = start(&[2, 1]);
    let mut shared = cluster.accept();
    while positions(&mut shared).1.len() < 2 {
        shared = cluster.accept();
    }
    let stall = dirs.stall("t-0");
    respond(&mut shared, vec![record(0)]);
    let mut leaders = [cluster.accept(), cluster.accept()].map(|mut it| (positions(&mut it), it));
    leaders.sort_by(|a, b| a.0.cmp(&b.0));
    let [(_, stalled), (_, healthy)] = &mut leaders;
    respond(stalled, vec![record(0)]);
    for offset in 0..3 {
        respond(healthy, vec![record(offset).with_partition_index(1)]);
        assert_eq!(positions(healthy).1, [(1, offset + 1)]);
    }
    drop(stall);
    assert_eq!(positions(stalled).1, [(0, 1)]);
}

#[test]
fn a_follower_keeps_fetching_during_a_stalled_write() {
    static STALL: Mutex<()> = Mutex::new(());
    if delegate("replication::stalls::a_follower_keeps_fetching_during_a_stalled_write") {
        return;
    }
    // A follower logs its only warning under the replica's locks, where a write can stall too.
    let stall_warning = dynamic_filter_fn(|event, _| {
        if event.target() == "alluvium_replication::follower" {
            drop(STALL.lock());
        }
        false
    });
    tracing_subscriber::registry().with(stall_warning).init();
    let (_dirs, cluster) = start(&[2, 1]);
    let mut shared = cluster.accept();
    while positions(&mut shared).1.len() < 2 {
        shared = cluster.accept();
    }
    respond(&mut shared, vec![record(0).with_high_watermark(1)]);
    assert_eq!(positions(&mut shared).1, [(0, 1)]);
    let stall = STALL.lock();
    let end = EpochEndOffset::default().with_epoch(0).with_end_offset(0);
    respond(&mut shared, vec![PartitionData::default().with_diverging_epoch(end)]);
    let mut leaders = [cluster.accept(), cluster.accept()];
    eventually(|| leaders.iter().any(Peer::has_request));
    leaders.sort_by_key(Peer::has_request);
    let [stalled, healthy] = &mut leaders;
    assert_eq!(positions(healthy).1, [(1, 0)]);
    respond(healthy, vec![record(0).with_partition_index(1)]);
    assert_eq!(positions(healthy).1, [(1, 1)]);
    drop(stall);
    assert_eq!(positions(stalled).1, [(0, 0)]);
}

#[test]
fn a_replica_that_catches_up_has_its_own_connection_until_it_is_in_sync() {
    let (_dirs, cluster) = start(&[2, 1]);
    let mut in_sync = cluster.accept();
    while positions(&mut in_sync).1.len() < 2 {
        in_sync = cluster.accept();
    }
    cluster.quorum.commit([change().with("Isr", vec![2])]);
    // The leader does not answer this fetch, as if its disk had stalled.
    let mut catching_up = cluster.accept();
    assert_eq!(positions(&mut catching_up).1, [(0, 0)]);
    let mut offset = 0;
    let mut advance = || {
        respond(&mut in_sync, vec![record(offset).with_partition_index(1)]);
        offset += 1;
        let asked = positions(&mut in_sync).1;
        assert!(asked.contains(&(1, offset)), "{asked:?}");
        asked.contains(&(0, 0))
    };
    assert_eq!([advance(), advance(), advance()], [false; 3]);

    cluster.quorum.commit([change().with("Isr", vec![2, 1])]);
    eventually(advance);
}

#[test]
fn a_follower_opens_a_connection_for_each_disk_of_a_leader_that_is_late() {
    let (_dirs, cluster) = start(&[2, 1]);
    let mut shared = cluster.accept();
    while positions(&mut shared).1.len() < 2 {
        shared = cluster.accept();
    }
    // The leader never answers that fetch, as if it were reading from a stalled disk.
    let dirs = vec![Uuid::from_bytes([9; 16]); 2];
    cluster.quorum.commit([change().with("Directories", dirs)]);
    let mut asked = BTreeMap::new();
    while !(asked.contains_key(&[(0, 0)][..]) && asked.contains_key(&[(1, 0)][..])) {
        let mut leader = cluster.accept();
        asked.insert(positions(&mut leader).1, leader);
    }
    let healthy = asked.get_mut(&[(1, 0)][..]).unwrap();
    for offset in 0..3 {
        respond(healthy, vec![record(offset).with_partition_index(1)]);
        assert_eq!(positions(healthy).1, [(1, offset + 1)]);
    }
}

#[test]
fn a_leader_keeps_serving_its_other_disk() {
    if delegate("replication::stalls::a_leader_keeps_serving_its_other_disk") {
        return;
    }
    let (dirs, cluster) = start(&[1, 2]);
    let (mut follower, mut client) = (cluster.broker.client(), cluster.broker.client());
    write(&mut client, 0, batch(&["a"]));
    let opened = follower.call(18, &replicate([at(0, 0), at(1, 0)]).with_session_epoch(0));
    let poll = |epoch, at| next(replicate(at), &opened, epoch).with_max_wait_ms(FOREVER_MS);
    let stall = dirs.stall("t-0");
    for (epoch, offset) in (1..).zip(0..3) {
        write(&mut client, 1, batch(&["b"]));
        let response = follower.call(18, &poll(epoch, [at(0, 1), at(1, offset)]));
        assert_eq!(listed(&response), [(1, true)]);
    }
    drop(stall);
    let mut epochs = 4..;
    eventually(|| {
        let request = poll(epochs.next().unwrap(), [at(0, 1), at(1, 2)]);
        listed(&follower.call(18, &request)).contains(&(0, false))
    });
    assert_eq!(client.fetch("t", 0).high_watermark, 1);
}

#[test]
fn a_follower_reports_no_position_before_its_sync() {
    if delegate("replication::stalls::a_follower_reports_no_position_before_its_sync") {
        return;
    }
    let (dirs, cluster) = start_with(&[2, 1], "log.flush.interval.messages=1");
    let mut shared = cluster.accept();
    while positions(&mut shared).1.len() < 2 {
        shared = cluster.accept();
    }
    let stall = dirs.stall_lanes("t-0", &[Lane::Commit]);
    respond(&mut shared, vec![record(0)]);
    // Only a fetch that waits for the disk makes the follower open a connection for each.
    let mut leaders = [cluster.accept(), cluster.accept()];
    // Returns the requested positions, and answers those at offset 0.
    let mut serve = || {
        let ready = leaders.iter_mut().filter(|it| it.has_request());
        let answer = |leader: &mut _| {
            let sent = positions(leader).1;
            if let [(partition, 0)] = sent[..] {
                respond(leader, vec![record(0).with_partition_index(partition)]);
            }
            sent
        };
        ready.flat_map(answer).collect::<Vec<_>>()
    };
    eventually(|| {
        let sent = serve();
        assert!(!sent.contains(&(0, 1)));
        sent.contains(&(1, 1))
    });
    drop(stall);
    eventually(|| serve() == [(0, 1)]);
}

#[test]
fn a_leaders_high_watermark_waits_for_its_own_sync() {
    if delegate("replication::stalls::a_leaders_high_watermark_waits_for_its_own_sync") {
        return;
    }
    let (dirs, cluster) = start_with(&[1, 2], "log.flush.interval.messages=1");
    let [mut follower, mut producer, mut consumer] = [(); 3].map(|()| cluster.broker.client());
    let stall = dirs.stall_lanes("t-0", &[Lane::Commit]);
    producer.send(9, &produce("t", -1, batch(&["a"])));
    eventually(|| listed(&follower.call(18, &replicate([at(0, 0)]))) == [(0, true)]);
    follower.call(18, &replicate([at(0, 1)]));
    assert_eq!(consumer.fetch("t", 0).high_watermark, 0);
    drop(stall);
    let response = producer.receive::<ProduceRequest>(9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(consumer.fetch("t", 0).high_watermark, 1);
}
