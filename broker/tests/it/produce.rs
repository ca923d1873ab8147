//! Produce: validation and error codes.

use alluvium_record_format::{BatchSettings, Codec, Offset};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::CreatableTopicConfig;
use kafka_protocol::messages::{InitProducerIdRequest, TopicName};

use crate::client::{TestBroker, batch, batch_in, batch_of, batch_with, create_topic, produce};

#[test]
fn every_produce_version_assigns_consecutive_offsets() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    let id = client.metadata("t").topic_id;
    for (version, offset) in (3..=13).zip((0..).step_by(2)) {
        let mut request = produce("t", 1, batch(&["a", "b"]));
        if version >= 13 {
            request.topic_data[0].name = TopicName::default();
            request.topic_data[0].topic_id = id;
        }
        let appended = client.produce_one(version, &request);
        assert_eq!((appended.error_code, appended.base_offset), (0, offset), "{version}");
    }
}

#[test]
fn acks_0_gets_no_response_and_an_error_disconnects() {
    let (_disk, broker, mut client) = TestBroker::with_topic(1);
    client.send(9, &produce("t", 0, batch(&["unheard"])));
    assert_eq!(client.append("t", &["heard"]), 1);
    client.send(9, &produce("nowhere", 0, batch(&["unheard"])));
    assert!(client.is_closed());
    assert_eq!(broker.client().append("t", &["next"]), 2);
}

#[test]
fn corrupt_batches_get_kafkas_error_codes() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    let whole = batch(&["a", "b", "c"]);
    let edit = |at: usize, byte: u8| {
        let mut bytes = BytesMut::from(&whole[..]);
        bytes[at] ^= byte;
        bytes.freeze()
    };
    let twice = [whole.clone(), whole.clone()].concat();
    for (what, records, code) in [
        ("a wrong checksum", edit(whole.len() - 1, 1), 2),
        ("a corrupt checksum field", edit(17, 1), 2),
        ("cut short", whole.slice(..whole.len() - 1), 87),
        ("truncated header", whole.slice(..30), 87),
        ("nothing", Bytes::new(), 87),
        ("two batches", Bytes::from(twice), 87),
        ("magic 1", edit(16, 3), 87),
    ] {
        assert_eq!(client.produce("t", records).error_code, code, "{what}");
    }
    assert_eq!(client.append("t", &["still"]), 0);
}

#[test]
fn wrong_record_count_is_rejected_despite_a_valid_crc() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    let mut bytes = BytesMut::from(&batch(&["a", "b", "c"])[..]);
    bytes[57..61].copy_from_slice(&2_i32.to_be_bytes());
    let crc = alluvium_record_format::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(client.produce("t", bytes.freeze()).error_code, 87);
}

#[test]
fn compacted_topic_rejects_and_reports_a_record_without_a_key() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    let mut request = create_topic("compacted", 1);
    let policy = CreatableTopicConfig::default().with_name("cleanup.policy".into());
    request.topics[0].configs.push(policy.with_value(Some("compact".into())));
    client.call(5, &request);
    let refused = client.produce("compacted", batch(&["no key"]));
    assert_eq!((refused.error_code, refused.record_errors.len()), (87, 1));
    assert_eq!(refused.record_errors[0].batch_index, 0);
}

#[test]
fn far_future_timestamp_is_rejected() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    let far = batch_with(BatchSettings::new(Offset::new(0)), 32_503_680_000_000, &["year 3000"]);
    assert_eq!(client.produce("t", far).error_code, 32);
}

#[test]
fn an_oversized_batch_is_rejected_and_the_connection_stays_open() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    let large = "x".repeat((1 << 20) + 100);
    assert_eq!(client.produce("t", batch(&[&large])).error_code, 10);
    assert_eq!(client.append("t", &["small"]), 0);
}

#[test]
fn duplicate_batch_returns_its_original_offset() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    let given = client.call(4, &InitProducerIdRequest::default().with_transactional_id(None));
    let id = given.producer_id.0;
    for (what, epoch, sequence, code, offset) in [
        ("the first", 0, 0, 0, 0),
        ("the next", 0, 2, 0, 2),
        ("the next once more", 0, 2, 0, 2),
        ("a gap", 0, 9, 45, -1),
        ("a new epoch", 1, 0, 0, 4),
        ("the old epoch", 0, 4, 47, -1),
    ] {
        let done = client.produce("t", batch_of(id, epoch, sequence, &["a", "b"]));
        assert_eq!((done.error_code, done.base_offset), (code, offset), "{what}");
    }
}

#[test]
fn producer_codec_is_preserved_and_zstd_requires_version_7() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let sent = batch_in(codec, &["aaaaaaaaaaaaaaaaaaaaaaaa", "b"]);
        let appended = client.produce("t", sent.clone());
        assert_eq!(appended.error_code, 0, "{codec:?}");
        let kept = client.fetch("t", appended.base_offset).records.unwrap();
        // The broker assigns the base offset and leader epoch.
        assert_eq!(kept[16..], sent[16..], "{codec:?}");
    }
    assert_eq!(
        client.produce_one(6, &produce("t", 1, batch_in(Codec::Zstd, &["a"]))).error_code,
        76
    );
}

#[test]
fn unknown_topics_partitions_and_acks_are_refused() {
    let (_disk, _broker, mut client) = TestBroker::with_topic(1);
    assert_eq!(client.produce("nowhere", batch(&["a"])).error_code, 3);
    let mut request = produce("t", 1, batch(&["a"]));
    request.topic_data[0].partition_data[0].index = 7;
    assert_eq!(client.produce_one(9, &request).error_code, 3);
    assert_eq!(client.produce_one(9, &produce("t", 2, batch(&["a"]))).error_code, 21);
    let mut request = produce("", 1, batch(&["a"]));
    request.topic_data[0].topic_id = uuid::Uuid::from_u128(9);
    assert_eq!(client.produce_one(13, &request).error_code, 100);
}

/// Sends one request per worker thread, each of which decompresses to 2 GiB.
#[test]
fn slow_decompression_does_not_block_other_connections() {
    let (_disk, broker, mut bystander) = TestBroker::with_topic(1);
    let zeros = batch_in(Codec::Zstd, &["\0".repeat(1 << 20).as_str()]);
    let mut request = produce("t", 1, zeros);
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.resize(2000, partitions[0].clone());
    let mut busy = [broker.client(), broker.client()];
    for client in &mut busy {
        client.send(9, &request);
    }
    for _ in 0..20 {
        assert_eq!(bystander.metadata("t").error_code, 0);
    }
    for client in &busy {
        client.socket.set_nonblocking(true).unwrap();
        let early = client.socket.peek(&mut [0]).map_err(|error| error.kind());
        assert_eq!(early, Err(std::io::ErrorKind::WouldBlock));
    }
}

/// Sends more requests than there are append permits.
#[test]
fn concurrent_compressed_appends_all_complete() {
    let (_disk, broker, _client) = TestBroker::with_topic(1);
    let threads: Vec<_> = std::iter::repeat_with(|| broker.client())
        .take(16)
        .map(|mut client| {
            std::thread::spawn(move || {
                client.produce("t", batch_in(Codec::Zstd, &["a"])).base_offset
            })
        })
        .collect();
    let mut offsets: Vec<_> = threads.into_iter().map(|it| it.join().unwrap()).collect();
    offsets.sort_unstable();
    assert!(offsets.into_iter().eq(0..16));
}
