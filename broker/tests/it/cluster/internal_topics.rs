//! Moving `__consumer_offsets` to the Java brokers while one of them is down.

use alluvium_metadata::{Message, schemas};
use tempfile::tempdir;
use testkit::eventually;

use super::{id, start};
use crate::controller::Quorum;

/// Registers Java broker 2 as running and 3 as down, and creates the offsets topic.
fn add_offsets(quorum: &Quorum, partition: Message) {
    let java = |id: i32| Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", id);
    let topic = Message::topic("__consumer_offsets", id(1));
    quorum.commit([java(2).with("Fenced", false), java(3), topic, partition]);
}

/// Returns a partition that broker 1 leads, and whose move waits for broker 3.
fn stalled() -> Message {
    Message::partition(id(1), 0, &[2, 3, 1])
        .with("AddingReplicas", vec![3])
        .with("RemovingReplicas", vec![1])
        .with("Isr", vec![1, 2])
        .with("Leader", 1)
}

#[test]
fn a_stalled_move_hands_the_leadership_to_a_java_broker() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let _broker = start(&quorum, disk.path());
    add_offsets(&quorum, stalled());
    eventually(|| !quorum.state().elections.is_empty());
    let election = quorum.state().elections.remove(0);
    assert_eq!(election.election_type, 0, "a preferred election, not an unclean one");
    assert_eq!(election.topic_partitions.unwrap()[0].partitions, [0]);
    assert!(quorum.state().reassignments.is_empty());
}

#[test]
fn a_move_stops_waiting_for_an_unregistered_broker() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    let _broker = start(&quorum, disk.path());
    add_offsets(&quorum, stalled());
    quorum.commit([Message::new(&schemas::UNREGISTER_BROKER_RECORD).with("BrokerId", 3)]);
    eventually(|| quorum.state().reassignments.first().is_some_and(Vec::is_empty));
    quorum.commit([Message::partition(id(1), 0, &[1, 2])]);
    eventually(|| quorum.state().reassignments.contains(&vec![2, 1]));
    assert!(quorum.state().reassignments.iter().all(|it| it.len() != 1), "a replica was dropped");
}
