//! State across restarts, and the metrics endpoint.

use std::io::{Read, Write};
use std::net::TcpStream;

use alluvium_log_manager::tasks::{Clock, SystemClock};
use bytes::Bytes;

use crate::client::{TestBroker, batch_with};

/// Uses the current time, because producer state expires after a day.
fn batch_of_producer() -> Bytes {
    batch_with(crate::client::of_producer(7, 0, 0), SystemClock.now().get(), &["c"])
}

#[test]
fn shutdown_writes_the_clean_shutdown_marker_and_keeps_all_records() {
    let (disk, broker, mut client) = TestBroker::with_topic(2);
    let id = client.metadata("t").topic_id;
    client.append("t", &["a", "b"]);
    let sent = batch_of_producer();
    assert_eq!(client.produce("t", sent.clone()).base_offset, 2);
    assert!(broker.stop());
    assert!(disk.path().join(".kafka_cleanshutdown").exists());
    assert!(disk.path().join("meta.properties").exists());

    let broker = TestBroker::start(disk.path());
    let mut client = broker.client();
    let topic = client.metadata("t");
    assert_eq!((topic.topic_id, topic.partitions.len()), (id, 2));
    let read = client.fetch("t", 0);
    assert_eq!((read.error_code, read.high_watermark), (0, 3));
    // The producer state survives, so the retry is deduplicated.
    assert_eq!(client.produce("t", sent).base_offset, 2);
    assert_eq!(client.append("t", &["d"]), 3);
}

#[test]
fn partition_number_above_the_limit_is_skipped() {
    let disk = tempfile::tempdir().unwrap();
    for dir in ["t-1", "t-2147483647", "t-10000", "alone-2147483647"] {
        std::fs::create_dir(disk.path().join(dir)).unwrap();
    }
    let broker = TestBroker::start(disk.path());
    let mut client = broker.client();
    let topic = client.metadata("t");
    assert_eq!((topic.error_code, topic.partitions.len()), (0, 2));
    client.create("alone", 1);
    assert_eq!(client.append("alone", &["a"]), 0);
    assert!(broker.stop());
    assert!(disk.path().join("alone-2147483647").exists());
}

#[test]
fn partition_with_corrupt_topic_id_is_skipped() {
    let (disk, broker, mut client) = TestBroker::empty();
    for topic in ["valid", "corrupt"] {
        client.create(topic, 1);
        client.append(topic, &["a"]);
    }
    assert!(broker.stop());
    let metadata = disk.path().join("corrupt-0/partition.metadata");
    std::fs::write(&metadata, "nothing of the kind\n").unwrap();

    let broker = TestBroker::start(disk.path());
    let mut client = broker.client();
    assert_eq!(client.append("valid", &["b"]), 1);
    assert_ne!(client.fetch("corrupt", 0).error_code, 0);
    assert!(broker.stop());
    assert_eq!(std::fs::read_to_string(metadata).unwrap(), "nothing of the kind\n");
}

#[test]
fn a_second_broker_on_the_same_directory_is_refused() {
    let (disk, broker, _client) = TestBroker::empty();
    let second = std::panic::catch_unwind(|| TestBroker::start(disk.path()));
    assert!(second.is_err());
    assert!(broker.stop());
}

#[test]
fn metrics_report_idle_time_and_requests() {
    let (_disk, broker, mut client) = TestBroker::empty_with(|settings| {
        settings.metrics = Some("127.0.0.1:0".parse().unwrap());
    });
    client.create("t", 1);
    let mut socket = TcpStream::connect(broker.metrics_addr()).unwrap();
    socket.write_all(b"GET /metrics HTTP/1.1\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
    assert!(answer.contains("broker_request_handler_idle_percent"), "{answer}");
    assert!(answer.contains(r#"broker_requests_total{api="CreateTopics"}"#), "{answer}");
}

#[test]
fn an_emptied_segment_of_a_compacted_topic_does_not_pass_for_compaction() {
    use alluvium_log_manager::{Log, SimpleRecord};

    let (disk, broker, mut client) = TestBroker::with_topic(1);
    assert_eq!(client.set_config("t", "cleanup.policy", "compact"), 0);
    assert!(broker.stop());
    let log = Log::options().open(disk.path().join("t-0")).unwrap();
    for key in [b"a", b"b", b"b"] {
        log.append_records(&[SimpleRecord::new().key(key).value(b"v")]).unwrap();
    }
    log.roll().unwrap();
    alluvium_cleaner::clean_log(&log).unwrap();
    log.close().unwrap();
    drop(log);
    assert!(TestBroker::start(disk.path()).stop());

    std::fs::write(disk.path().join("t-0/00000000000000000000.log"), "").unwrap();
    let broker = TestBroker::start(disk.path());
    assert_eq!(broker.client().fetch("t", 0).error_code, 2);
}
