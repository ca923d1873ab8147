//! The group APIs in every version.

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    ShareGroupHeartbeatRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::client::{Client, TestBroker, name};
use crate::disk::Disk;

/// Starts a broker that has topic `t`.
pub(crate) fn start(disk: &Disk, extra: &[&str]) -> (TestBroker, Client) {
    let fast = [
        "group.initial.rebalance.delay.ms=0",
        "offsets.topic.num.partitions=3",
        "offsets.commit.timeout.ms=60000",
    ];
    let broker = disk.start("d", &[&fast, extra].concat());
    let mut client = broker.client();
    assert_eq!(client.metadata("t").error_code, 0);
    client.call(0, &FindCoordinatorRequest::default());
    (broker, client)
}

pub(crate) fn group(id: &str) -> GroupId {
    GroupId(id.to_owned().into())
}

/// Joins group `g` as its only member, and returns that member's heartbeat.
pub(crate) fn join(client: &mut Client, version: i16) -> HeartbeatRequest {
    let subscription = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff".as_slice();
    let protocol = JoinGroupRequestProtocol::default().with_name("range".into());
    let mut request = JoinGroupRequest::default()
        .with_group_id(group("g"))
        .with_session_timeout_ms(600_000)
        .with_protocol_type("consumer".into())
        .with_protocols(vec![protocol.with_metadata(subscription.into())]);
    if version >= 4 {
        let issued = client.call(version, &request);
        assert_eq!((issued.error_code, issued.protocol_name), (79, Some(StrBytes::new())));
        request.member_id = issued.member_id;
    }
    let joined = client.call(version, &request);
    assert_eq!((joined.error_code, &*joined.members[0].metadata), (0, subscription));
    let assignment = SyncGroupRequestAssignment::default().with_member_id(joined.leader);
    let request = SyncGroupRequest::default()
        .with_group_id(group("g"))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id.clone())
        .with_assignments(vec![assignment.with_assignment("all".into())]);
    assert_eq!(client.call(version.min(5), &request).assignment, "all");
    HeartbeatRequest::default()
        .with_group_id(group("g"))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id)
}

pub(crate) fn commit_request(id: &str, offset: i64, metadata: &str) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default()
        .with_committed_offset(offset)
        .with_committed_leader_epoch(3)
        .with_committed_metadata(Some(metadata.to_owned().into()));
    let topic =
        OffsetCommitRequestTopic::default().with_name(name("t")).with_partitions(vec![partition]);
    OffsetCommitRequest::default().with_group_id(group(id)).with_topics(vec![topic])
}

pub(crate) fn commit(client: &mut Client, version: i16, request: &OffsetCommitRequest) -> i16 {
    client.call(version, request).topics[0].partitions[0].error_code
}

/// Returns a group's offset in `t-0`.
pub(crate) fn committed(client: &mut Client, version: i16, id: &str) -> i64 {
    let request = OffsetFetchRequest::default();
    if version < 8 {
        let topic =
            OffsetFetchRequestTopic::default().with_name(name("t")).with_partition_indexes(vec![0]);
        let request = request.with_group_id(group(id)).with_topics(Some(vec![topic]));
        return client.call(version, &request).topics[0].partitions[0].committed_offset;
    }
    let topic =
        OffsetFetchRequestTopics::default().with_name(name("t")).with_partition_indexes(vec![0]);
    let wanted =
        OffsetFetchRequestGroup::default().with_group_id(group(id)).with_topics(Some(vec![topic]));
    let response = client.call(version, &request.with_groups(vec![wanted]));
    response.groups[0].topics[0].partitions[0].committed_offset
}

#[test]
fn a_group_is_joined_described_left_and_deleted_in_every_version() {
    let disk = Disk::new();
    let (_broker, mut client) = start(&disk, &[]);
    let describe = DescribeGroupsRequest::default().with_groups(vec![group("g")]);
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group("g")]);
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
    let delete_offset =
        OffsetDeleteRequest::default().with_group_id(group("g")).with_topics(vec![topic]);
    for version in 0..=9 {
        let beat = join(&mut client, version);
        assert_eq!(client.call(version.min(4), &beat).error_code, 0);
        let request = commit_request("g", 7, "")
            .with_member_id(beat.member_id.clone())
            .with_generation_id_or_member_epoch(beat.generation_id);
        assert_eq!(commit(&mut client, version.max(2), &request), 0);
        let found = client.call(version.min(6), &describe).groups.remove(0);
        assert_eq!((&*found.group_state, &*found.members[0].client_id), ("Stable", "test"));
        assert_eq!(client.call(version.min(5), &ListGroupsRequest::default()).groups.len(), 1);
        for (state, count) in [("STABLE", 1), ("Empty", 0)] {
            let list = ListGroupsRequest::default().with_states_filter(vec![state.into()]);
            assert_eq!(client.call(5, &list).groups.len(), count);
        }
        assert_eq!(client.call(version.min(2), &delete).results[0].error_code, 68);
        assert_eq!(client.call(0, &delete_offset).topics[0].partitions[0].error_code, 86);
        assert_eq!(committed(&mut client, version.max(1), "g"), 7);

        let leave = LeaveGroupRequest::default().with_group_id(group("g"));
        let leave = match version {
            0..3 => leave.with_member_id(beat.member_id),
            _ => leave.with_members(vec![MemberIdentity::default().with_member_id(beat.member_id)]),
        };
        assert_eq!(client.call(version.min(5), &leave).error_code, 0);
        assert_eq!(client.call(0, &delete_offset).topics[0].partitions[0].error_code, 0);
        assert_eq!(committed(&mut client, version.max(1), "g"), -1);
        assert_eq!(client.call(version.min(2), &delete).results[0].error_code, 0);
        let gone = client.call(version.min(6), &describe).groups.remove(0);
        assert_eq!(
            (&*gone.group_state, gone.error_code),
            ("Dead", if version < 6 { 0 } else { 69 })
        );
    }
}

#[test]
fn every_version_names_this_broker_as_the_coordinator() {
    let disk = Disk::new();
    let (broker, mut client) = start(&disk, &[]);
    let (port, request) = (i32::from(broker.addr.port()), FindCoordinatorRequest::default());
    for version in 0..=3 {
        assert_eq!(client.call(version, &request).port, port);
    }
    let request = request.with_coordinator_keys(vec!["g".into(), "x".repeat(40_000).into()]);
    for version in 4..=6 {
        let found = client.call(version, &request).coordinators;
        assert_eq!((found[0].port, found[1].error_code), (port, 24));
    }
}

#[test]
fn the_consumer_protocol_gets_a_fatal_error() {
    let disk = Disk::new();
    let (_broker, mut client) = start(&disk, &[]);
    for version in 0..=1 {
        assert_eq!(client.call(version, &ConsumerGroupHeartbeatRequest::default()).error_code, 35);
        assert_eq!(client.call(1, &ShareGroupHeartbeatRequest::default()).error_code, 35);
    }
}

#[test]
fn rejected_commits_leave_the_previous_offset() {
    let disk = Disk::new();
    let (_broker, mut client) = start(&disk, &["message.max.bytes=2000"]);
    for (length, code) in [(1_u16, 0), (4096, 28), (4097, 12)] {
        let request = commit_request("g", length.into(), &"m".repeat(length.into()));
        assert_eq!(commit(&mut client, 9, &request), code);
    }
    let mut request = commit_request("g", 2, "");
    request.topics[0].partitions[0].partition_index = 1;
    assert_eq!(commit(&mut client, 9, &request), 3);
    assert_eq!(committed(&mut client, 9, "g"), 1);
}

#[test]
fn an_array_count_beyond_the_frame_closes_only_that_connection() {
    let disk = Disk::new();
    let (broker, mut client) = start(&disk, &[]);
    // Each request ends with an array count.
    for mut frame in [
        client.frame(5, &JoinGroupRequest::default()),
        client.frame(3, &SyncGroupRequest::default()),
        client.frame(3, &LeaveGroupRequest::default()),
        client.frame(7, &OffsetCommitRequest::default()),
        client.frame(5, &OffsetFetchRequest::default()),
        client.frame(0, &OffsetDeleteRequest::default()),
        client.frame(0, &DescribeGroupsRequest::default()),
        client.frame(0, &DeleteGroupsRequest::default()),
    ] {
        *frame.last_chunk_mut().unwrap() = i32::MAX.to_be_bytes();
        assert!(broker.client().is_closed_by(&frame));
    }
    assert_eq!(committed(&mut client, 9, "g"), -1);
}

#[test]
fn a_shutdown_closes_the_connection_of_a_waiting_member() {
    let disk = Disk::new();
    let (broker, mut first) = start(&disk, &[]);
    let heartbeat = join(&mut first, 3);
    let protocol = JoinGroupRequestProtocol::default().with_name("range".into());
    let request = JoinGroupRequest::default()
        .with_group_id(group("g"))
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type("consumer".into())
        .with_protocols(vec![protocol]);
    let mut second = broker.client();
    second.send(3, &request);
    // The rebalance now waits for the first member.
    testkit::eventually(|| first.call(3, &heartbeat).error_code == 27);
    assert!(broker.stop());
    assert!(second.is_closed());
}
