//! Under `flush.messages=1` or `acks=all`, appends share their syncs, and no response precedes one.

use std::fs::{self, File};
use std::io::Write;

use alluvium_record_format::Offset;
use alluvium_recovery::DurableOffset;
use alluvium_segment::Io;
use kafka_protocol::messages::ProduceRequest;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use testkit::child::delegate;

use crate::client::{Client, TestBroker, batch, produce};
use crate::disk::Disk;
use crate::groups::{commit, commit_request, committed, start};
use crate::slow_disk::Traced;

/// Sends five and a half requests at once to a broker whose syncs of the segment get `injection`.
fn pipeline(injection: &str, check: impl FnOnce(&Traced, &mut Client, &mut Client)) {
    if !testkit::strace::is_available() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().canonicalize().unwrap();
    // The second directory keeps the broker running if the first fails.
    let dirs = format!("log.dirs={0}/a,{0}/b", root.display());
    let args = ["--listen", "127.0.0.1:0", "--set", "log.retention.ms=-1", "--set", &dirs];
    let file = root.join(format!("a/t-0/{:020}.log", 0));
    let (traced, addr) =
        Traced::inject(("fdatasync", injection), &[&file], root.join("trace"), &args);
    let (mut producer, mut other) = (Client::connect(addr), Client::connect(addr));
    other.create("t", 1);
    assert_eq!(other.set_config("t", "flush.messages", "1"), 0);
    let frame = producer.frame(9, &produce("t", 1, batch(&["a"])));
    producer.socket.write_all(&frame.repeat(6)[..frame.len() * 11 / 2]).unwrap();
    check(&traced, &mut producer, &mut other);
}

/// Returns the error code and offset of each response.
fn responses(producer: &mut Client) -> [(i16, i64); 5] {
    [(); 5].map(|()| {
        let response = &producer.receive::<ProduceRequest>(9).responses[0].partition_responses[0];
        (response.error_code, response.base_offset)
    })
}

#[test]
fn pipelined_requests_are_answered_in_order_after_a_half_close() {
    pipeline("delay_enter=1", |_, producer, other| {
        producer.socket.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(responses(producer), [0, 1, 2, 3, 4].map(|it| (0, it)));
        assert_eq!(other.fetch("t", 0).high_watermark, 5);
    });
}

#[test]
fn an_incomplete_request_delays_no_earlier_response() {
    pipeline("delay_enter=1", |_, producer, _| {
        assert_eq!(responses(producer), [0, 1, 2, 3, 4].map(|it| (0, it)));
        // The broker has not given up on the request.
        let frame = producer.frame(9, &produce("t", 1, batch(&["a"])));
        producer.socket.write_all(&frame[frame.len() / 2..]).unwrap();
        assert!(!producer.receive_frame().is_empty());
    });
}

#[test]
fn neither_the_producer_nor_a_consumer_sees_a_record_before_its_sync() {
    pipeline("delay_enter=600s", |traced, producer, other| {
        traced.await_call();
        assert_eq!(other.fetch("t", 0).high_watermark, 0);
        producer.socket.set_nonblocking(true).unwrap();
        producer.socket.peek(&mut [0]).unwrap_err();
    });
}

#[test]
fn a_failed_sync_fails_every_request_that_waited_for_it() {
    pipeline("error=EIO:when=1", |_, producer, _| assert_eq!(responses(producer), [(56, -1); 5]));
}

#[test]
fn every_acknowledged_record_is_visible_where_only_some_appends_sync() {
    let (_dir, broker, mut consumer) = TestBroker::with_topic(1);
    assert_eq!(consumer.set_config("t", "flush.messages", "3"), 0);
    let mut producers = [(); 8].map(|()| broker.client());
    for round in 1..=200 {
        for producer in &mut producers {
            producer.send(9, &produce("t", 1, batch(&["a"])));
        }
        for producer in &mut producers {
            producer.receive::<ProduceRequest>(9);
        }
        assert_eq!(consumer.fetch("t", 0).high_watermark, round * 8);
    }
}

#[test]
fn a_wide_request_is_synced_with_few_free_descriptors() {
    if delegate("synced::a_wide_request_is_synced_with_few_free_descriptors") {
        return;
    }
    let limit = Rlimit { current: Some(1024), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limit).unwrap();
    let (dir, _broker, mut client) = TestBroker::with_topic(48);
    let mut request = produce("t", 1, batch(&["a"]));
    let partitions = &mut request.topic_data[0].partition_data;
    *partitions = (0..48).map(|it| partitions[0].clone().with_index(it)).collect();
    client.call(9, &request);
    // The first appends queue these writes, which would compete for the descriptors.
    for partition in 0..48 {
        let epochs = dir.path().join(format!("t-{partition}/leader-epoch-checkpoint"));
        testkit::eventually(|| fs::read(&epochs).is_ok_and(|it| it == b"0\n1\n0 0\n"));
    }
    assert_eq!(client.set_config("t", "flush.messages", "1"), 0);
    let mut taken: Vec<_> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    taken.truncate(taken.len() - 4);
    for response in &client.call(9, &request).responses[0].partition_responses {
        assert_eq!((response.error_code, response.base_offset), (0, 1));
    }
}

#[test]
fn only_acks_all_waits_for_the_disk_unless_the_page_cache_is_named() {
    for (setting, expected) in [("synced", [0, 2]), ("page-cache", [0, 0])] {
        let disk = Disk::new();
        let (_broker, mut client) = start(&disk, &[&format!("alluvium.acks.durability={setting}")]);
        let durable = |name: &str| {
            let stored = DurableOffset::read(&Io::new(), disk.path(name).as_ref());
            stored.unwrap().map_or(0, Offset::get)
        };
        let after = [1, -1].map(|acks| {
            assert_eq!(client.produce_one(9, &produce("t", acks, batch(&["a"]))).error_code, 0);
            durable("d/t-0")
        });
        assert_eq!(after, expected, "{setting}");
        assert_eq!(committed(&mut client, 9, "g"), -1);
        assert_eq!(commit(&mut client, 9, &commit_request("g", 1, "")), 0);
        let commits: i64 = (0..3).map(|it| durable(&format!("d/__consumer_offsets-{it}"))).sum();
        assert_eq!(commits, expected[1] / 2, "{setting}");
    }
}
