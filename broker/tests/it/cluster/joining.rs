//! The reasons that a broker gives when it cannot join its cluster, or stay in it.

use std::fs;

use alluvium_broker::Broker;
use alluvium_metadata::{Message, schemas};
use kafka_protocol::ResponseError;
use tempfile::tempdir;
use testkit::eventually;
use tokio::runtime::Runtime;

use super::{logs, refusal, settings, start, topic};
use crate::client::TestBroker;
use crate::controller::Quorum;

#[track_caller]
fn assert_names(reason: &str, expected: &str) {
    assert!(reason.contains(expected), "{reason}");
}

#[test]
fn an_address_that_serves_no_metadata_is_named() {
    let (quorum, disk, other) = (Quorum::start(), tempdir().unwrap(), tempdir().unwrap());
    let broker = TestBroker::start_with(other.path(), |_| {});
    // A frozen controller, and a broker's listener.
    for address in [quorum.addrs[1], broker.addr] {
        let voters = format!("controller.quorum.voters=100@{address}");
        let extra = [&voters, "initial.broker.registration.timeout.ms=200"];
        let reason = refusal(settings(&quorum, 1, disk.path(), &extra));
        assert_names(&reason, &format!("no metadata from {address}"));
        assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 0);
    }
}

#[test]
fn a_broker_without_the_inter_broker_listener_is_named() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let other = Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", 2);
    quorum.commit([other.with("Fenced", false)]);
    let reason = refusal(settings(&quorum, 1, disk.path(), &[]));
    assert_names(&reason, "broker 2 has no listener named PLAINTEXT");
}

#[test]
fn another_nodes_disk_and_an_unfinished_move_are_named() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    start(&quorum, disk.path()).stop();
    let reason = |node_id| refusal(settings(&quorum, node_id, disk.path(), &[]));
    assert_names(&reason(2), "belongs to node 1, but `node.id` is 2; it holds no partitions");
    let future = format!("t-0.{:032}-future", 1);
    fs::create_dir(disk.path().join(&future)).unwrap();
    assert_names(&reason(2), "check `log.dirs`");
    assert_names(&reason(1), &format!("has the future replica {future}"));
}

#[test]
fn a_rejected_registration_is_named_and_removes_no_log() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    quorum.commit(topic("t", 1));
    start(&quorum, disk.path()).stop();
    quorum.commit([Message::remove_topic(super::id(1))]);
    for (error, expected) in [
        (ResponseError::UnsupportedVersion, "UNSUPPORTED_VERSION (35)"),
        (ResponseError::UnknownServerError, "timeout.ms`: the request was rejected with UNKNOWN_"),
        (ResponseError::DuplicateBrokerRegistration, "another process with `node.id` 1"),
    ] {
        quorum.state().registration_error = Some(error);
        let (runtime, mut started) = (Runtime::new().unwrap(), None);
        // The timeout also limits the first metadata fetch, which a loaded machine can exceed.
        let extra = ["initial.broker.registration.timeout.ms=500"];
        eventually(|| {
            started =
                runtime.block_on(Broker::start(settings(&quorum, 1, disk.path(), &extra))).ok();
            started.is_some()
        });
        let broker = started.unwrap();
        assert_names(&runtime.block_on(broker.failed()), expected);
        assert!(runtime.block_on(broker.stop()).unwrap());
        assert_eq!(logs(disk.path()), ["t-0"]);
    }
}

#[test]
fn an_unregistered_broker_stops() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let broker = start(&quorum, disk.path());
    quorum.commit([Message::new(&schemas::UNREGISTER_BROKER_RECORD).with("BrokerId", 1)]);
    assert_names(&broker.failed(), "unregistered");
}

#[test]
fn an_unreadable_record_in_a_snapshot_stops_the_broker() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let broker = start(&quorum, disk.path());
    // Version 99 of an ACL record.
    quorum.state().snapshot = Some(vec![1, 18, 99, 0]);
    let unused = disk.path().join("unused");
    assert_names(&refusal(settings(&quorum, 2, &unused, &[])), "AccessControlEntryRecord");
    assert_names(&broker.failed(), "AccessControlEntryRecord");
}

#[test]
fn a_shutdown_outlasts_failed_heartbeats() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let broker = super::start(&quorum, disk.path());
    quorum.state().heartbeat_errors = 5;
    assert!(broker.stop());
    assert!(quorum.state().heartbeats.last().unwrap().want_shut_down);
}
