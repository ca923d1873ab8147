//! Under `flush.messages=1`, appends share their syncs, and no response or fetch precedes one.

use std::io::Write;

use kafka_protocol::messages::ProduceRequest;

use crate::client::{Client, batch, produce};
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
    let (traced, addr) = Traced::inject(("fdatasync", injection), &file, root.join("trace"), &args);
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
