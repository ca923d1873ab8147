//! The members of one group and their sessions.
//!
//! A rebalance has two phases. In `PreparingRebalance` every member sends `JoinGroup`. In
//! `CompletingRebalance` the leader sends the assignment, which is stored and then distributed.

mod join;
mod member;
mod snapshot;
mod sync;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::JoinGroupResponse;

pub(crate) use self::join::Join;
use self::member::{Member, millis};
use super::{Now, Outcome, Responder, respond};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl State {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// The identity that a request claims.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller<'a> {
    pub(crate) member_id: &'a str,
    pub(crate) instance_id: Option<&'a str>,
    pub(crate) generation: i32,
}

/// The action to take when a write succeeds or fails.
#[derive(Debug)]
pub(super) enum Completion {
    Nothing,
    Acknowledge(Responder),
    /// Distributes the assignment of this generation.
    Assign(i32),
    /// Tells a restarted static member its new ID.
    Rejoin(Responder<JoinGroupResponse>, Box<JoinGroupResponse>),
}

#[doc(alias = "ClassicGroup")]
#[derive(Debug, Default)]
pub(super) struct Membership {
    pub(super) state: State,
    /// Empty for a group that only stores offsets.
    pub(super) protocol_type: String,
    /// The time of the last generation change.
    pub(super) changed_ms: i64,
    /// Set when the membership must be written to the log. The shard takes it.
    pub(super) store: Option<Completion>,
    generation: i32,
    protocol: Option<String>,
    leader: Option<String>,
    members: BTreeMap<String, Member>,
    /// Member IDs by `group.instance.id`.
    instances: BTreeMap<String, String>,
    /// IDs issued with `MEMBER_ID_REQUIRED`, and when they expire.
    pending: BTreeMap<String, Instant>,
    /// The end of the join or sync phase.
    phase_deadline: Option<Instant>,
    /// The start of the initial rebalance delay, while it lasts.
    delayed_since: Option<Instant>,
}

impl Membership {
    pub(super) fn heartbeat(&mut self, caller: Caller<'_>, now: Now) -> Outcome {
        self.renew(caller, now)?;
        self.reject_in(State::PreparingRebalance)
    }

    /// Checks that the caller may commit offsets. A non-member may only if the group is empty.
    pub(super) fn check_commit(&mut self, caller: Caller<'_>, now: Now) -> Outcome {
        if caller.generation < 0 && self.state == State::Empty {
            return Ok(());
        }
        self.renew(caller, now)?;
        self.reject_in(State::CompletingRebalance)
    }

    /// Removes a member. An admin client identifies a static member by its instance ID alone.
    pub(super) fn leave(&mut self, id: &str, instance_id: Option<&str>, now: Now) -> Outcome {
        if self.pending.remove(id).is_some() {
            return Ok(());
        }
        let by_instance = instance_id.filter(|_| id.is_empty());
        let by_instance = by_instance.and_then(|it| self.instances.get(it));
        let id = by_instance.map_or(id, String::as_str).to_owned();
        self.identify(&id, instance_id)?;
        self.remove(&id, ResponseError::UnknownMemberId);
        self.rebalance(now);
        Ok(())
    }

    /// Applies the timeouts that have passed, and ends the join phase if it is complete.
    pub(super) fn advance(&mut self, now: Now) {
        let has_passed = |deadline: Option<Instant>| deadline.is_some_and(|it| it <= now.instant);
        self.pending.retain(|_, expires| *expires > now.instant);
        let sync_ended = self.state != State::PreparingRebalance && has_passed(self.phase_deadline);
        if sync_ended {
            self.phase_deadline = None;
        }
        if self.evict(|it| has_passed(it.expires()) || (sync_ended && it.owes_sync)) {
            self.rebalance(now);
        }
        let is_complete = self.pending.is_empty()
            && (self.delayed_since.is_none() || self.members.is_empty())
            && self.members.values().all(|it| it.joining.is_some());
        if self.state == State::PreparingRebalance
            && (is_complete || has_passed(self.phase_deadline))
        {
            self.complete_join(now);
        }
    }

    /// Returns when [`advance`](Self::advance) is next due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let sessions = self.members.values().filter_map(Member::expires);
        sessions.chain(self.pending.values().copied()).chain(self.phase_deadline).min()
    }

    pub(super) fn complete(&mut self, completion: Completion, outcome: Outcome, now: Now) {
        match completion {
            Completion::Nothing => {}
            Completion::Acknowledge(responder) => respond(Some(responder), outcome),
            Completion::Assign(generation) => self.complete_sync(generation, outcome, now),
            Completion::Rejoin(responder, response) => {
                respond(Some(responder), outcome.map(|()| *response));
            }
        }
    }

    /// Returns the topics that the members consume, or `None` if that is unknown.
    pub(super) fn subscribed_topics(&self) -> Option<BTreeSet<String>> {
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            let protocol = self.protocol.as_deref().filter(|_| self.is_consumer());
            topics.extend(member.profile.topics(protocol)?);
        }
        Some(topics)
    }

    pub(super) fn is_consumer(&self) -> bool {
        self.protocol_type == "consumer"
    }

    pub(super) fn is_vacant(&self) -> bool {
        self.state == State::Empty && self.pending.is_empty()
    }

    /// Estimates the memory in use.
    pub(super) fn size(&self) -> usize {
        let members = self.members.values().map(|it| it.profile.size() + it.assignment.len());
        let pending = self.pending.keys().map(|id| 128 + id.len());
        self.protocol_type.len() + members.chain(pending).sum::<usize>()
    }

    /// Checks the caller's identity and generation, and extends its session.
    fn renew(&mut self, caller: Caller<'_>, now: Now) -> Outcome<&mut Member> {
        let generation = self.generation;
        let member = self.identify(caller.member_id, caller.instance_id)?;
        if caller.generation != generation {
            return Err(ResponseError::IllegalGeneration);
        }
        member.last_seen = now.instant;
        Ok(member)
    }

    fn identify(&mut self, id: &str, instance_id: Option<&str>) -> Outcome<&mut Member> {
        if let Some(instance_id) = instance_id
            && self.instances.get(instance_id).ok_or(ResponseError::UnknownMemberId)? != id
        {
            return Err(ResponseError::FencedInstanceId);
        }
        self.members.get_mut(id).ok_or(ResponseError::UnknownMemberId)
    }

    fn reject_in(&self, state: State) -> Outcome {
        if self.state == state { Err(ResponseError::RebalanceInProgress) } else { Ok(()) }
    }

    /// Starts the join phase, unless it is running.
    fn rebalance(&mut self, now: Now) {
        if self.state != State::PreparingRebalance {
            self.answer_syncs(Err(ResponseError::RebalanceInProgress), now);
            self.state = State::PreparingRebalance;
            self.phase_deadline = Some(now.instant + self.rebalance_timeout());
        }
    }

    fn rebalance_timeout(&self) -> Duration {
        millis(self.members.values().map(|it| it.profile.rebalance_ms).max().unwrap_or(0))
    }

    fn insert(&mut self, id: &str, member: Member) {
        if let Some(instance_id) = &member.profile.instance_id {
            self.instances.insert(instance_id.clone(), id.to_owned());
        }
        self.members.insert(id.to_owned(), member);
    }

    /// Removes a member and fails its waiting requests with `error`.
    fn remove(&mut self, id: &str, error: ResponseError) -> Option<Member> {
        let mut member = self.members.remove(id)?;
        member.fail(error);
        if let Some(instance_id) = &member.profile.instance_id {
            self.instances.remove(instance_id);
        }
        Some(member)
    }

    /// Removes the members that timed out, and returns whether there were any.
    fn evict(&mut self, timed_out: impl Fn(&Member) -> bool) -> bool {
        let members = self.members.iter().filter(|(_, member)| timed_out(member));
        let ids: Vec<_> = members.map(|(id, _)| id.clone()).collect();
        for id in &ids {
            tracing::info!(member = id, "member timed out");
            self.remove(id, ResponseError::UnknownMemberId);
        }
        !ids.is_empty()
    }
}
