//! The leader's side of incremental fetch sessions.

use kafka_protocol::messages::fetch_request::ForgottenTopic;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use testkit::eventually;

use super::fixture::{FOREVER_MS, Fixture, WIRE_ID, at, change, consume, replicate, size, write};
use crate::client::batch;

/// Returns each partition's index and whether it has records.
pub(super) fn listed(response: &FetchResponse) -> Vec<(i32, bool)> {
    assert_eq!(response.error_code, 0);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|it| (it.partition_index, size(it) > 0)).collect()
}

pub(super) fn next(request: FetchRequest, opened: &FetchResponse, epoch: i32) -> FetchRequest {
    request.with_session_id(opened.session_id).with_session_epoch(epoch)
}

#[test]
fn an_incremental_fetch_returns_only_changed_partitions() {
    let cluster = Fixture::start(3, &[1], &[]);
    let (mut client, mut producer) = (cluster.broker.client(), cluster.broker.client());
    let opened = client.call(18, &consume((0..3).map(|it| at(it, 0))).with_session_epoch(0));
    assert_eq!(listed(&opened), [(0, false), (1, false), (2, false)]);
    assert_eq!(listed(&client.call(18, &next(consume([]), &opened, 1))), []);
    client.send(18, &next(consume([]), &opened, 2).with_max_wait_ms(FOREVER_MS));
    write(&mut producer, 1, batch(&["a"]));
    assert_eq!(listed(&client.receive::<FetchRequest>(18)), [(1, true)]);
    // The client has not advanced, so it gets the records again.
    assert_eq!(listed(&client.call(18, &next(consume([]), &opened, 3))), [(1, true)]);

    write(&mut producer, 2, batch(&["b"]));
    let forgotten = ForgottenTopic::default().with_topic_id(WIRE_ID).with_partitions(vec![2]);
    let request = consume([at(1, 1)]).with_forgotten_topics_data(vec![forgotten]);
    assert_eq!(listed(&client.call(18, &next(request, &opened, 4))), []);
    assert_eq!(listed(&client.call(18, &next(consume([at(2, 0)]), &opened, 5))), [(2, true)]);
    assert_eq!(producer.call(18, &next(consume([]), &opened, 6)).error_code, 70);
    assert_eq!(client.call(18, &next(consume([]), &opened, 5)).error_code, 71);
}

#[test]
fn partitions_take_turns_under_the_byte_limit() {
    let cluster = Fixture::start(3, &[1], &[]);
    let mut client = cluster.broker.client();
    (0..3).for_each(|index| write(&mut client, index, batch(&["a"])));
    let full = consume((0..3).map(|it| at(it, 0))).with_session_epoch(0);
    let opened = client.call(18, &full.with_max_bytes(1));
    assert_eq!(listed(&opened), [(0, true), (1, false), (2, false)]);
    for epoch in 1..7 {
        let response = client.call(18, &next(consume([]), &opened, epoch).with_max_bytes(1));
        assert_eq!(listed(&response), [(epoch % 3, true)]);
    }
}

#[test]
fn a_follower_learns_the_high_watermark_without_a_long_poll() {
    let cluster = Fixture::start(1, &[1, 2], &[]);
    let mut client = cluster.broker.client();
    write(&mut client, 0, batch(&["a"]));
    let opened = client.call(18, &replicate([at(0, 0)]).with_session_epoch(0));
    let request = next(replicate([at(0, 1)]), &opened, 1).with_max_wait_ms(FOREVER_MS);
    assert_eq!(client.call(18, &request).responses[0].partitions[0].high_watermark, 1);
}

#[test]
fn sessions_are_limited_per_class_and_end_with_their_connection() {
    let cluster = Fixture::start(1, &[1, 2], &["max.incremental.fetch.session.cache.slots=1"]);
    let [mut first, mut second, mut follower] = [(); 3].map(|()| cluster.broker.client());
    let open = consume([at(0, 0)]).with_session_epoch(0);
    assert_ne!(first.call(18, &open).session_id, 0);
    let declined = second.call(18, &open);
    assert_eq!((declined.session_id, listed(&declined)), (0, vec![(0, false)]));
    assert_ne!(follower.call(18, &replicate([at(0, 0)]).with_session_epoch(0)).session_id, 0);
    drop(first);
    eventually(|| second.call(18, &open).session_id != 0);
}

#[test]
fn an_idle_session_returns_a_removed_follower_to_the_isr() {
    let cluster = Fixture::start(1, &[1, 2], &[]);
    let mut follower = cluster.broker.client();
    let opened = follower.call(18, &replicate([at(0, 0)]).with_session_epoch(0));
    let mut epochs = 1..;
    let mut poll = || follower.call(18, &next(replicate([]), &opened, epochs.next().unwrap()));
    assert_eq!(listed(&poll()), []);
    cluster.quorum.commit([change().with("Isr", vec![1])]);
    eventually(|| listed(&poll()).is_empty() && cluster.quorum.state().isr_batch_sizes == [1]);
}
