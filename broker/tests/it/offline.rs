//! Log directory failures.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;

use crate::client::{Client, name};

/// Like Kafka, the broker exits when its last log directory goes offline.
#[test]
#[expect(clippy::disallowed_methods, reason = "simulates a disk failure; no fsync needed")]
fn broker_exits_with_an_error_when_its_last_disk_fails() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    fs::create_dir(&data).unwrap();
    let mut broker = Command::new(env!("CARGO_BIN_EXE_alluvium-broker"))
        .args(["--listen", "127.0.0.1:0", "--data"])
        .arg(&data)
        .env_remove("RUST_LOG")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(broker.stderr.take().unwrap()).lines().map_while(Result::ok);
    let addr = lines.find_map(|line| {
        let (_, rest) = line.split_once("listening=")?;
        rest.split(' ').next()?.parse().ok()
    });
    let mut client = Client::connect(addr.expect("the broker logs its address"));
    client.create("t", 1);
    // Rename atomically, because the broker may create a file at any time.
    fs::rename(&data, folder.path().join("gone")).unwrap();
    let topic = CreatableTopic::default()
        .with_name(name("u"))
        .with_num_partitions(1)
        .with_replication_factor(1);
    // The broker may exit before it responds.
    client.send(7, &CreateTopicsRequest::default().with_topics(vec![topic]));
    let output: Vec<_> = lines.collect();
    assert_eq!(broker.wait().unwrap().code(), Some(1), "{output:#?}");
    assert!(!output.iter().any(|line| line.contains("panicked")), "{output:#?}");
    let last = output.last().unwrap();
    assert!(last.contains("every log directory is offline"), "{output:#?}");
}
