//! Drives a shard with a supplied clock and no log.

mod driver;
mod offsets;
mod random;
mod rebalance;

use std::time::{Duration, Instant};

use alluvium_metadata::{Message, schemas};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    JoinGroupRequest, JoinGroupResponse, SyncGroupRequest, SyncGroupResponse,
};

use super::limits::Limits;
use super::{Caller, Commit, Deferred, Join, Now, Outcome, Shard, text};
use crate::settings::GroupSettings;

/// A client that commits without being a member.
const ADMIN: Caller<'static> = member("", -1);

/// A shard whose methods act on group `g`.
struct Fixture {
    shard: Shard,
    now: Now,
}

impl Fixture {
    /// Creates a shard that checks every second for offsets older than five seconds.
    fn new(change: impl FnOnce(&mut GroupSettings)) -> Self {
        let mut settings = GroupSettings {
            retention_ms: Some(5000),
            retention_check: Duration::from_secs(1),
            ..GroupSettings::default()
        };
        change(&mut settings);
        let now = Now { instant: Instant::now(), unix_ms: 0 };
        Self { shard: Shard::new(Limits::new(settings), now), now }
    }

    /// Creates generation 1 with leader `a`, which may be static, and follower `b`.
    fn stable(instance_id: Option<&str>) -> Self {
        let mut it = Self::new(|_| {});
        it.join("a", &request().with_group_instance_id(instance_id.map(text))).unwrap();
        it.join("b", &request()).unwrap();
        it.pass(3);
        let syncs = [it.sync("b", 1), it.sync("a", 1)];
        it.flush(Ok(()));
        assert_eq!(syncs.map(|sync| answer(sync).unwrap().assignment), ["b", "a"]);
        it
    }

    fn pass(&mut self, seconds: u32) {
        self.now.instant += Duration::from_secs(seconds.into());
        self.now.unix_ms += i64::from(seconds) * 1000;
        self.shard.tick(self.now);
        assert!(self.shard.deadline() > self.now.instant);
    }

    fn flush(&mut self, outcome: Outcome) {
        let count = self.shard.next_batch(usize::MAX).len();
        self.shard.written(count, outcome, self.now);
    }

    fn join(
        &mut self,
        id: &str,
        request: &JoinGroupRequest,
    ) -> Outcome<Deferred<JoinGroupResponse>> {
        self.join_in(3, id, request)
    }

    fn join_in(
        &mut self,
        version: i16,
        member_id: &str,
        request: &JoinGroupRequest,
    ) -> Outcome<Deferred<JoinGroupResponse>> {
        self.shard
            .join(Join { request, version, client_id: "", client_host: "", member_id }, self.now)
    }

    fn rejoin(&mut self, id: &str) -> Outcome<Deferred<JoinGroupResponse>> {
        self.join(id, &request().with_member_id(text(id)))
    }

    fn sync(&mut self, id: &str, generation: i32) -> Outcome<Deferred<SyncGroupResponse>> {
        let assignments = ["a", "b"].map(|id| {
            SyncGroupRequestAssignment::default()
                .with_member_id(text(id))
                .with_assignment(id.into())
        });
        let request = SyncGroupRequest::default()
            .with_group_id(text("g").into())
            .with_member_id(text(id))
            .with_generation_id(generation)
            .with_assignments(assignments.into());
        self.shard.sync(&request, self.now)
    }

    fn beat(&mut self, id: &str, generation: i32) -> Outcome {
        self.shard.heartbeat("g", member(id, generation), self.now)
    }

    fn leave(&mut self, id: &str, instance_id: Option<&str>) -> Outcome {
        let member = MemberIdentity::default().with_member_id(text(id));
        self.shard.leave("g", &[member.with_group_instance_id(instance_id.map(text))], self.now)[0]
    }

    fn commit(&mut self, caller: Caller<'_>, topic: &str, offset: i64) -> Outcome<Deferred> {
        let commit = Commit { offset, committed_ms: self.now.unix_ms, ..Commit::default() };
        self.shard.commit("g", caller, vec![((topic.to_owned(), 0), commit)], self.now)
    }

    fn offsets(&self) -> Vec<i64> {
        self.shard.offsets("g").into_iter().flatten().map(|(_, it)| it.offset).collect()
    }
}

const fn member(member_id: &str, generation: i32) -> Caller<'_> {
    Caller { member_id, instance_id: None, generation }
}

/// Subscribes to `t`, with a 10 s session timeout and a 15 s rebalance timeout.
fn request() -> JoinGroupRequest {
    JoinGroupRequest::default()
        .with_group_id(text("g").into())
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(15_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol("range", "t")])
}

fn protocol(name: &str, topic: &str) -> JoinGroupRequestProtocol {
    let metadata =
        Message::new(&schemas::CONSUMER_PROTOCOL_SUBSCRIPTION).with("Topics", vec![topic]);
    JoinGroupRequestProtocol::default()
        .with_name(text(name))
        .with_metadata(metadata.encode().unwrap().into())
}

#[track_caller]
fn answer<T>(deferred: Outcome<Deferred<T>>) -> Outcome<T> {
    deferred?.try_recv().expect("the request is still waiting")
}

fn is_waiting<T>(deferred: &Outcome<Deferred<T>>) -> bool {
    deferred.as_ref().is_ok_and(Deferred::is_empty)
}
