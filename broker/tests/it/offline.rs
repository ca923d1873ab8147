//! Log directory failures.

use std::fs;
use std::process::{Command, Stdio};

use crate::client::{Client, batch, create_topic};
use crate::disk::{logged, stderr_lines};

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
    let mut lines = stderr_lines(&mut broker);
    let mut client = Client::connect(logged(&mut lines, "listening="));
    client.create("t", 1);
    // Rename atomically, because the broker may create a file at any time.
    fs::rename(&data, folder.path().join("gone")).unwrap();
    // The broker may exit before it responds.
    client.send(7, &create_topic("u", 1));
    let output: Vec<_> = lines.collect();
    assert_eq!(broker.wait().unwrap().code(), Some(1), "{output:#?}");
    assert!(!output.iter().any(|line| line.contains("panicked")), "{output:#?}");
    let last = output.last().unwrap();
    assert!(last.contains("every log directory is offline"), "{output:#?}");
}

#[test]
fn appends_that_the_disk_rejects_are_logged_without_flooding_the_log() {
    let data = tempfile::tempdir().unwrap();
    // The limit on the size of a file stands in for a full disk.
    let mut broker = Command::new("sh")
        .args(["-c", "trap '' XFSZ; ulimit -f 128; exec \"$@\"", "sh"])
        .arg(env!("CARGO_BIN_EXE_alluvium-broker"))
        .args(["--listen=127.0.0.1:0", "--set=log.index.size.max.bytes=1024", "--data"])
        .arg(data.path())
        .env_remove("RUST_LOG")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = stderr_lines(&mut broker);
    let mut client = Client::connect(logged(&mut lines, "listening="));
    client.create("t", 1);
    let large = batch(&[&"x".repeat(200_000)]);
    let codes = [(); 20].map(|()| client.produce("t", large.clone()).error_code);
    broker.kill().unwrap();
    broker.wait().unwrap();
    assert_eq!(codes, [56; 20]);
    let reports: Vec<_> = lines.filter(|line| line.contains("cannot append")).collect();
    assert!((1..10).contains(&reports.len()) && reports[0].contains("t-0"), "{reports:#?}");
}
