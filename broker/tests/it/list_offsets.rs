//! `ListOffsets`: timestamps and the sentinels of each version.

use std::io::Write;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};

use crate::client::{Client, TIME, TestBroker, name};

/// Builds a request for an offset in `t-0`.
pub(crate) fn list_offsets(replica_id: i32, timestamp: i64) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(name("t")).with_partitions(vec![partition]);
    ListOffsetsRequest::default().with_replica_id(BrokerId(replica_id)).with_topics(vec![topic])
}

pub(crate) fn ask(
    client: &mut Client,
    version: i16,
    timestamp: i64,
) -> ListOffsetsPartitionResponse {
    // Version 11 has the same fields as 10, the last that the codec knows.
    let mut frame = client.frame(version.min(10), &list_offsets(-1, timestamp));
    frame[6..8].copy_from_slice(&version.to_be_bytes());
    client.socket.write_all(&frame).unwrap();
    client.receive::<ListOffsetsRequest>(version.min(10)).topics.remove(0).partitions.remove(0)
}

#[test]
fn every_version_looks_up_timestamps() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    client.append("t", &["a", "b", "c"]); // at TIME, TIME + 1, TIME + 2
    for version in 1..=10 {
        for (timestamp, offset, found) in [
            (-1, 3, -1),
            (-2, 0, -1),
            (0, 0, TIME),
            (TIME + 1, 1, TIME + 1),
            (TIME + 2, 2, TIME + 2),
            (TIME + 3, -1, -1),
        ] {
            let answer = ask(&mut client, version, timestamp);
            let got = (answer.error_code, answer.offset, answer.timestamp);
            assert_eq!(got, (0, offset, found), "version {version}, time {timestamp}");
        }
    }
    assert_eq!(ask(&mut client, 7, -3).offset, 2);
    assert_eq!(ask(&mut client, 8, -4).offset, 0);
    assert_eq!(ask(&mut client, 9, -5).offset, -1);
}

#[test]
fn sentinel_from_a_later_version_is_rejected() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    for (version, timestamp) in [(6, -3), (7, -4), (8, -5), (10, -6), (10, -7)] {
        assert_eq!(ask(&mut client, version, timestamp).error_code, 35, "{version} {timestamp}");
    }
}

#[test]
fn empty_log_has_start_and_end_offsets_but_no_timestamps() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    for (timestamp, offset) in [(-1, 0), (-2, 0), (-3, -1), (0, -1)] {
        let answer = ask(&mut client, 7, timestamp);
        assert_eq!((answer.error_code, answer.offset), (0, offset), "{timestamp}");
    }
}
