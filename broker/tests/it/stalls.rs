//! A standalone broker serves its second log directory while every thread of the first is busy.
//!
//! A process shares its disks, so each test runs in its own.

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::sync::mpsc::{Sender, channel};

use alluvium_log_manager::tasks::{Disk, Lane};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    ApiVersionsRequest, FindCoordinatorRequest, InitProducerIdRequest, ListOffsetsRequest,
    ProduceRequest, ProduceResponse, ResponseHeader,
};
use kafka_protocol::protocol::Decodable;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use testkit::child::delegate;
use testkit::eventually;

use crate::client::{Client, TestBroker, batch, delete_records, name, produce};
use crate::groups::join;

/// Two log directories.
pub(crate) struct Dirs([TempDir; 2]);

impl Dirs {
    pub(crate) fn new() -> Self {
        Self([(); 2].map(|()| tempfile::tempdir().unwrap()))
    }

    pub(crate) fn list(&self) -> String {
        format!("{},{}", self.0[0].path().display(), self.0[1].path().display())
    }

    /// Occupies the threads of the first directory, which has `log`, until the result is dropped.
    pub(crate) fn stall(&self, log: &str) -> Vec<Sender<()>> {
        self.stall_lanes(log, &[Lane::Append, Lane::Read, Lane::Commit, Lane::Admin])
    }

    pub(crate) fn stall_lanes(&self, log: &str, lanes: &[Lane]) -> Vec<Sender<()>> {
        let disk = Disk::of(self.0[0].path().join(log).metadata().unwrap().dev());
        let occupy = |lane| {
            let (release, held) = channel();
            disk.spawn(lane, move || _ = held.recv());
            release
        };
        lanes.repeat(64).into_iter().map(occupy).collect()
    }
}

fn start() -> (Dirs, TestBroker, Client) {
    let dirs = Dirs::new();
    let broker =
        TestBroker::start_with(dirs.list().as_ref(), |it| it.max_in_flight_bytes = 1 << 20);
    let mut client = broker.client();
    client.create("t", 1);
    client.create("good", 1);
    (dirs, broker, client)
}

fn by_time(topic: &str) -> ListOffsetsRequest {
    let partitions = vec![ListOffsetsPartition::default().with_timestamp(1)];
    let topic = ListOffsetsTopic::default().with_name(name(topic)).with_partitions(partitions);
    ListOffsetsRequest::default().with_topics(vec![topic])
}

fn to_both(topics: [&str; 2], value: &str) -> ProduceRequest {
    let [mut first, second] = topics.map(|it| produce(it, 1, batch(&[value])));
    first.topic_data.extend(second.topic_data);
    first
}

/// Returns a new connection, unless a connection limit has closed it.
fn try_connect(broker: &TestBroker) -> Option<Client> {
    let mut client = broker.client();
    let probe = client.frame(0, &ApiVersionsRequest::default());
    client.socket.write_all(&probe).ok()?;
    client.socket.peek(&mut [0]).ok().filter(|len| *len > 0)?;
    client.receive_frame();
    Some(client)
}

/// Receives the response to a pipelined request, which need not be the client's last one.
fn receive_produce(client: &mut Client) -> ProduceResponse {
    let mut frame = client.receive_frame();
    ResponseHeader::decode(&mut frame, 1).unwrap();
    ProduceResponse::decode(&mut frame, 9).unwrap()
}

#[test]
fn requests_for_a_stalled_disk_delay_no_others() {
    if delegate("stalls::requests_for_a_stalled_disk_delay_no_others") {
        return;
    }
    let (dirs, broker, mut client) = start();
    client.call(0, &FindCoordinatorRequest::default());
    let heartbeat = join(&mut client, 0);
    let stall = dirs.stall("t-0");
    let mut waiting = [(); 20].map(|()| [broker.client(), broker.client()]);
    for [lookup, deletion] in &mut waiting {
        lookup.send(1, &by_time("t"));
        deletion.send(0, &delete_records("t", 0));
    }
    let mut both = broker.client();
    both.send(9, &to_both(["t", "good"], "a"));

    assert_eq!(client.call(0, &heartbeat).error_code, 0);
    eventually(|| client.fetch("good", 0).high_watermark == 1);
    assert_eq!(client.append("good", &["b"]), 1);
    assert_eq!(client.metadata("t").error_code, 0);
    assert_eq!(client.call(1, &by_time("good")).topics[0].partitions[0].offset, 0);
    assert_eq!(client.call(0, &delete_records("good", 1)).topics[0].partitions[0].low_watermark, 1);
    let init = InitProducerIdRequest::default().with_transactional_id(None);
    assert_eq!(client.call(0, &init).error_code, 0);
    assert_eq!(client.fetch("t", 0).high_watermark, 0);

    drop(stall);
    for topic in both.receive::<ProduceRequest>(9).responses {
        assert_eq!(topic.partition_responses[0].base_offset, 0);
    }
}

#[test]
fn a_backlog_leaves_request_memory_for_other_disks() {
    if delegate("stalls::a_backlog_leaves_request_memory_for_other_disks") {
        return;
    }
    let (dirs, broker, mut client) = start();
    let (stall, value) = (dirs.stall("t-0"), "v".repeat(30_000));
    let mut producers = [(); 200].map(|()| broker.client());
    for producer in &mut producers {
        producer.send(9, &produce("t", 1, batch(&[&value])));
    }
    for offset in 0..50 {
        assert_eq!(client.append("good", &[&value]), offset);
    }
    drop(stall);
    for mut producer in producers {
        let response = producer.receive::<ProduceRequest>(9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    assert_eq!(client.fetch("t", 200).high_watermark, 200);
}

#[test]
fn requests_for_both_disks_wait_in_their_sockets_and_none_is_dropped() {
    if delegate("stalls::requests_for_both_disks_wait_in_their_sockets_and_none_is_dropped") {
        return;
    }
    let (dirs, broker, mut client) = start();
    client.create("a", 1);
    client.create("other", 1);
    let (stall, value) = (dirs.stall("t-0"), "v".repeat(40_000));
    let request = to_both(["other", "t"], &value).with_acks(0);
    // The clients leave before the broker has read their requests.
    for _ in 0..100 {
        broker.client().send(9, &request);
    }
    for offset in 0..50 {
        assert_eq!(client.append("good", &[&value]), offset);
    }
    drop(stall);
    eventually(|| ["other", "t"].iter().all(|it| client.fetch(it, 0).high_watermark == 100));
}

#[test]
fn a_client_that_leaves_a_stalled_disk_frees_its_connection() {
    if delegate("stalls::a_client_that_leaves_a_stalled_disk_frees_its_connection") {
        return;
    }
    let dirs = Dirs::new();
    let broker = TestBroker::start_with(dirs.list().as_ref(), |it| it.max_connections = 2);
    let mut client = broker.client();
    client.create("t", 1);
    let stall = dirs.stall("t-0");
    let request = produce("t", 1, batch(&["a"])).with_acks(0);
    for _ in 0..3 {
        let mut admitted = None;
        eventually(|| {
            admitted = try_connect(&broker);
            admitted.is_some()
        });
        let mut producer = admitted.unwrap();
        // The second request stays unread.
        producer.send(9, &request);
        producer.send(9, &request);
    }
    drop(stall);
    eventually(|| client.fetch("t", 0).high_watermark == 6);
}

#[test]
fn pipelined_requests_keep_their_order_on_each_disk() {
    if delegate("stalls::pipelined_requests_keep_their_order_on_each_disk") {
        return;
    }
    let (dirs, broker, mut client) = start();
    assert_eq!(client.set_config("good", "flush.messages", "1"), 0);
    let (stall, mut producer) = (dirs.stall("t-0"), broker.client());
    // The sizes fill a handover with many requests, and with one.
    let values = (0..200).map(|it| "v".repeat(if it % 50 == 7 { 30_000 } else { 1 }));
    let frames: Vec<_> = values.map(|it| producer.frame(9, &to_both(["t", "good"], &it))).collect();
    let mut socket = producer.socket.try_clone().unwrap();
    let sender = std::thread::spawn(move || socket.write_all(&frames.concat()).unwrap());
    assert_eq!(client.metadata("t").error_code, 0);
    drop(stall);
    for offset in 0..200 {
        let topics = receive_produce(&mut producer).responses;
        let offsets: Vec<_> =
            topics.iter().map(|it| it.partition_responses[0].base_offset).collect();
        assert_eq!(offsets, [offset; 2]);
    }
    sender.join().unwrap();
}

#[test]
fn a_later_request_for_a_stalled_disk_delays_no_earlier_response() {
    if delegate("stalls::a_later_request_for_a_stalled_disk_delays_no_earlier_response") {
        return;
    }
    let (dirs, _broker, mut client) = start();
    let _stall = dirs.stall("t-0");
    let frames = ["good", "t"].map(|it| client.frame(9, &produce(it, 1, batch(&["a"]))));
    client.socket.write_all(&frames.concat()).unwrap();
    assert_eq!(receive_produce(&mut client).responses[0].name, name("good"));
}

#[test]
fn a_response_to_a_client_that_has_left_drops_none_of_its_requests() {
    if delegate("stalls::a_response_to_a_client_that_has_left_drops_none_of_its_requests") {
        return;
    }
    let (dirs, broker, mut client) = start();
    let (stall, mut producer) = (dirs.stall("t-0"), broker.client());
    let mut frames = Vec::new();
    for _ in 0..30 {
        frames.extend(producer.frame(9, &produce("t", 0, batch(&["a"]))));
        frames.extend(producer.frame(0, &ApiVersionsRequest::default()));
    }
    // One packet, because the client's kernel discards unsent ones when the response arrives.
    producer.socket.write_all(&frames).unwrap();
    drop((producer, stall));
    eventually(|| client.fetch("t", 0).high_watermark == 30);
}

#[test]
fn requests_that_change_to_a_stalled_disk_leave_memory_for_the_other() {
    if delegate("stalls::requests_that_change_to_a_stalled_disk_leave_memory_for_the_other") {
        return;
    }
    let (dirs, broker, mut client) = start();
    client.create("a", 1);
    client.create("other", 1);
    let mut producers = [(); 60].map(|()| broker.client());
    for producer in &mut producers {
        producer.append("other", &["a"]);
    }
    let (_stall, value) = (dirs.stall("t-0"), "v".repeat(20_000));
    for (offset, producer) in (0..).zip(&mut producers) {
        producer.send(9, &to_both(["other", "t"], &value));
        assert_eq!(client.append("good", &[&value, &value, &value]), offset * 3);
    }
}

#[test]
fn clients_that_have_left_keep_only_a_part_of_the_descriptors() {
    if delegate("stalls::clients_that_have_left_keep_only_a_part_of_the_descriptors") {
        return;
    }
    let dirs = Dirs::new();
    let broker = TestBroker::start_with(dirs.list().as_ref(), |it| it.max_connections = 20);
    broker.client().create("t", 1);
    let limit = Rlimit { current: Some(256), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limit).unwrap();
    let _stall = dirs.stall("t-0");
    let mut admitted = 0;
    let mut try_one = || {
        if let Some(mut producer) = try_connect(&broker) {
            producer.send(9, &produce("t", 1, batch(&["a"])));
            admitted += 1;
        }
        admitted
    };
    eventually(|| try_one() == 20 + 256 / 8);
    // Longer than the interval in which the broker looks for clients that have left.
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert_eq!(try_one(), 20 + 256 / 8);
}
