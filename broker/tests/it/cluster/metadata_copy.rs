//! The copy of the metadata log on a member's disk.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use alluvium_log_manager::node::{ClusterMarker, MetadataLog, Node};
use alluvium_metadata::Message;
use tempfile::{TempDir, tempdir};
use testkit::{eventually, files_below};

use super::{is_placed, settings, start, topic};
use crate::client::TestBroker;
use crate::controller::{CLUSTER_ID, Quorum};

const SEGMENT: &str = "__cluster_metadata-0/00000000000000000000.log";
const STATE: &str = "__cluster_metadata-0/quorum-state";

fn cluster() -> (Quorum, TempDir) {
    let quorum = Quorum::start();
    quorum.commit(topic("t", 1));
    retain(&quorum, "1");
    (quorum, tempdir().unwrap())
}

fn retain(quorum: &Quorum, ms: &str) {
    quorum.commit([Message::topic_config("t", "retention.ms", Some(ms))]);
}

/// Returns the retention time by which a tool would delete.
fn retention(dir: &Path) -> Option<u64> {
    let config = Node::options().open(dir).unwrap().topic_config("t");
    config.deletion_config().retention_ms().filter(|_| config.unknown().is_none())
}

fn take_snapshot(quorum: &Quorum) -> i64 {
    let mut state = quorum.state();
    state.snapshot_end = state.end();
    state.snapshot_end
}

#[test]
fn after_a_shutdown_the_copy_has_exactly_the_committed_records() {
    let (quorum, disk) = cluster();
    let broker = start(&quorum, disk.path());
    let end = quorum.state().end() + 2;
    quorum.state().high_watermark = Some(end);
    quorum.commit([topic("committed", 2), topic("uncommitted", 3)].concat());
    eventually(|| is_placed(&quorum, 2));
    assert!(broker.stop());
    let node = Node::options().open(disk.path()).unwrap();
    assert_eq!(node.metadata_log().unwrap().end_offset().get(), end);
}

#[test]
fn a_snapshot_replaces_the_batches_before_it() {
    let (quorum, disk) = cluster();
    let (_broker, log) = (start(&quorum, disk.path()), disk.path().join(MetadataLog::DIR_NAME));
    eventually(|| retention(disk.path()) == Some(1));
    let end = take_snapshot(&quorum);
    eventually(|| !disk.path().join(SEGMENT).exists());
    retain(&quorum, "2");
    eventually(|| retention(disk.path()) == Some(2));
    assert_eq!(files_below(&log).len(), 5);
    for suffix in [".log", "-0000000000.checkpoint"] {
        assert_eq!(log.join(format!("{end:020}{suffix}")).metadata().unwrap().mode() & 0o77, 0);
    }
}

#[test]
fn a_stale_or_corrupt_log_is_replaced_at_startup() {
    let (quorum, disk) = cluster();
    let log = disk.path().join(MetadataLog::DIR_NAME);
    start(&quorum, disk.path()).stop();
    // A downgraded broker leaves this marker.
    fs::write(disk.path().join(ClusterMarker::FILE_NAME), "metadata.offset=4\n").unwrap();
    assert_eq!(retention(disk.path()), None);
    for name in ["00000000000000000900-0000000007.checkpoint", "00000000000000000900.log", "notes"]
    {
        fs::write(log.join(name), "junk").unwrap();
    }
    fs::write(disk.path().join(STATE), r#"{"leaderId":100,"votedId":-1}"#).unwrap();
    retain(&quorum, "2");
    start(&quorum, disk.path()).stop();
    assert_eq!(retention(disk.path()), Some(2));
    assert!(log.join("notes").exists() && disk.path().join(STATE).exists());
}

#[test]
fn a_copy_that_fails_or_blocks_is_ignored_until_it_has_caught_up() {
    for blocks in [false, true] {
        let (quorum, disk) = cluster();
        let (broker, state) = (start(&quorum, disk.path()), disk.path().join(STATE));
        eventually(|| retention(disk.path()) == Some(1));
        // The follower reads this file before it writes a snapshot.
        let program = if blocks { "mkfifo" } else { "mkdir" };
        assert!(Command::new(program).arg(&state).status().unwrap().success());
        take_snapshot(&quorum);
        let mut ms = 1;
        eventually(|| {
            ms += 1;
            retain(&quorum, &ms.to_string());
            retention(disk.path()).is_none()
        });
        broker.client().create("served", 1);
        let last = quorum.state().end() - 1;
        eventually(|| quorum.state().heartbeats.last().unwrap().current_metadata_offset == last);
        let heartbeat = quorum.state().heartbeats.pop().unwrap();
        assert!(!heartbeat.want_fence && heartbeat.offline_log_dirs.is_empty());
        if blocks { fs::write(&state, "{}") } else { fs::remove_dir(&state) }.unwrap();
        eventually(|| retention(disk.path()) == Some(ms));
    }
}

#[test]
fn a_deleted_copy_is_rebuilt() {
    let (quorum, disk) = cluster();
    let _broker = start(&quorum, disk.path());
    eventually(|| retention(disk.path()) == Some(1));
    fs::remove_file(disk.path().join(SEGMENT)).unwrap();
    eventually(|| retention(disk.path()) == Some(1));
}

#[test]
fn the_log_of_a_voter_or_of_another_node_is_unchanged() {
    for (node_id, state) in [
        (1, r#"{"leaderId":100,"votedId":-1,"currentVoters":[{"voterId":1}]}"#),
        (1, r#"{"leaderId":1}"#),
        (1, r#"{"leaderId":100,"votedId":100}"#),
        (1, ""),
        (100, "{}"),
    ] {
        let ((quorum, disk), home) = (cluster(), tempdir().unwrap());
        let meta = format!("version=1\nnode.id={node_id}\ncluster.id={CLUSTER_ID}\n");
        fs::create_dir(home.path().join(MetadataLog::DIR_NAME)).unwrap();
        for (name, text) in [("meta.properties", &*meta), (STATE, state), (SEGMENT, "batches")] {
            fs::write(home.path().join(name), text).unwrap();
        }
        let key = format!("metadata.log.dir={}", home.path().display());
        assert!(TestBroker::with_settings(settings(&quorum, 1, disk.path(), &[&key])).stop());
        assert_eq!(fs::read(home.path().join(SEGMENT)).unwrap(), b"batches");
        assert_eq!(files_below(home.path()).len(), 3);
    }
}

#[test]
fn the_copy_moves_to_a_new_metadata_log_dir() {
    let (quorum, disk) = cluster();
    let (data, home) = (disk.path().join("data"), disk.path().join("metadata"));
    start(&quorum, &data).stop();
    let key = format!("metadata.log.dir={}", home.display());
    TestBroker::with_settings(settings(&quorum, 1, &data, &[&key])).stop();
    assert!(home.join("meta.properties").exists() && !data.join(MetadataLog::DIR_NAME).exists());
    let node = Node::options().metadata_log_dir(home).open(data).unwrap();
    assert_eq!(node.topic_config("t").unknown(), None);
}
