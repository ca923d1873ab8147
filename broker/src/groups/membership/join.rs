//! The join phase: admits members, then selects the leader and the protocol.

use std::cmp::Reverse;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use tokio::sync::oneshot;

use super::member::{Member, Profile, millis};
use super::{Completion, Membership, State};
use crate::groups::limits::{Limits, exceeded};
use crate::groups::{Deferred, MAX_STRING_BYTES, Now, Outcome, ready, respond, text};

const MAX_PROTOCOLS: usize = 32;
/// The limit on a member's metadata, summed over its protocols.
const MAX_METADATA_BYTES: usize = 4 << 20;
/// The limit on a group's member IDs that are issued but not yet used.
const MAX_PENDING: usize = 10_000;

/// A `JoinGroup` request and its context.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Join<'a> {
    pub(crate) request: &'a JoinGroupRequest,
    pub(crate) version: i16,
    pub(crate) client_id: &'a str,
    pub(crate) client_host: &'a str,
    /// The request's member ID, or a new unique ID if that is empty.
    pub(crate) member_id: &'a str,
}

impl Join<'_> {
    /// Validates the request and copies it, so that the member does not retain the frame.
    fn profile(&self, limits: &Limits) -> Outcome<Profile> {
        let JoinGroupRequest { protocols, protocol_type, group_instance_id, .. } = self.request;
        let session_ms = self.request.session_timeout_ms;
        if !limits.settings.session_timeout.contains(&millis(session_ms)) {
            return Err(ResponseError::InvalidSessionTimeout);
        }
        if protocols.len() > MAX_PROTOCOLS {
            return Err(exceeded("protocols", MAX_PROTOCOLS, ResponseError::InvalidRequest));
        }
        let names = protocols.iter().map(|it| &it.name).chain([protocol_type]);
        if names.chain(group_instance_id).any(|name| name.len() > MAX_STRING_BYTES) {
            return Err(exceeded("name bytes", MAX_STRING_BYTES, ResponseError::InvalidRequest));
        }
        if protocols.iter().map(|it| it.metadata.len()).sum::<usize>() > MAX_METADATA_BYTES {
            let error = ResponseError::MessageTooLarge;
            return Err(exceeded("member metadata bytes", MAX_METADATA_BYTES, error));
        }
        let rebalance_ms = self.request.rebalance_timeout_ms;
        let protocols =
            protocols.iter().map(|it| (it.name.to_string(), Bytes::copy_from_slice(&it.metadata)));
        Ok(Profile {
            instance_id: group_instance_id.as_deref().map(str::to_owned),
            client_id: self.client_id.to_owned(),
            client_host: self.client_host.to_owned(),
            session_ms,
            rebalance_ms: if rebalance_ms > 0 { rebalance_ms } else { session_ms },
            protocols: protocols.collect(),
        })
    }
}

impl Membership {
    pub(in crate::groups) fn join(
        &mut self,
        join: Join<'_>,
        limits: &Limits,
        now: Now,
    ) -> Outcome<Deferred<JoinGroupResponse>> {
        let (id, profile) = (join.member_id, join.profile(limits)?);
        let old_id = self.admit(join, &profile, limits)?;
        if join.request.member_id.is_empty() && profile.instance_id.is_none() && join.version >= 4 {
            return self.issue_id(id, &profile, now);
        }
        self.pending.remove(id);
        self.protocol_type = join.request.protocol_type.to_string();
        let is_restart = old_id.as_deref().is_some_and(|old| old != id);
        let superseded = if is_restart {
            ResponseError::FencedInstanceId
        } else {
            ResponseError::RebalanceInProgress
        };
        let old = old_id.as_deref().and_then(|old| self.remove(old, superseded));
        let old_leader = self.leader.clone();
        if self.leader.is_none() || self.leader == old_id {
            self.leader = Some(id.to_owned());
        }
        let keeps_generation = old
            .as_ref()
            .is_some_and(|old| self.keeps_generation(id, &old.profile, &profile, is_restart));
        let mut member = Member::new(profile, Bytes::new(), now);
        if let Some(old) = old {
            (member.assignment, member.owes_sync) = (old.assignment, old.owes_sync);
            member.profile.instance_id = old.profile.instance_id;
        }
        let (responder, deferred) = oneshot::channel();
        if !keeps_generation {
            member.joining = Some(responder);
            self.insert(id, member);
            self.rebalance_after(limits.settings.initial_delay, now);
            return Ok(deferred);
        }
        self.insert(id, member);
        let mut response = self.join_response(id);
        if !is_restart {
            return Ok(ready(response));
        }
        // A stable group ignores a new assignment, so a restarted leader must not compute one.
        if join.version >= 9 {
            response.skip_assignment = self.is_leader(id);
        } else {
            response.leader = old_leader.unwrap_or_default().into();
            response.members.clear();
        }
        self.store = Some(Completion::Rejoin(responder, Box::new(response)));
        Ok(deferred)
    }

    /// Checks that the member may join, and returns the ID of the entry that it replaces.
    fn admit(&mut self, join: Join<'_>, new: &Profile, limits: &Limits) -> Outcome<Option<String>> {
        let (request, instance_id) = (join.request, new.instance_id.as_deref());
        let old_id = if request.member_id.is_empty() || self.pending.contains_key(join.member_id) {
            instance_id.and_then(|it| self.instances.get(it)).cloned()
        } else {
            self.identify(join.member_id, instance_id)?;
            Some(join.member_id.to_owned())
        };
        if request.protocol_type.is_empty()
            || (!self.members.is_empty() && *request.protocol_type != *self.protocol_type)
            || !new.protocols.iter().any(|(name, _)| self.all_support(name, old_id.as_ref()))
        {
            return Err(ResponseError::InconsistentGroupProtocol);
        }
        let old = old_id.as_ref().and_then(|id| self.members.get(id));
        let max = limits.settings.max_members;
        if old.is_none() && self.members.len() >= max {
            self.pending.remove(join.member_id);
            return Err(exceeded("group.max.size", max, ResponseError::GroupMaxSizeReached));
        }
        limits.check_bytes(new.size().saturating_sub(old.map_or(0, |it| it.profile.size())))?;
        Ok(old_id)
    }

    /// Makes a new member join again with its ID, so that its retries do not add more members.
    fn issue_id(
        &mut self,
        id: &str,
        profile: &Profile,
        now: Now,
    ) -> Outcome<Deferred<JoinGroupResponse>> {
        if self.pending.len() >= MAX_PENDING {
            let error = ResponseError::GroupMaxSizeReached;
            return Err(exceeded("unused member IDs", MAX_PENDING, error));
        }
        self.pending.insert(id.to_owned(), now.instant + millis(profile.session_ms));
        let response = JoinGroupResponse::default().with_member_id(text(id));
        Ok(ready(response.with_error_code(ResponseError::MemberIdRequired.code())))
    }

    /// Returns whether a known member can join again without a rebalance.
    fn keeps_generation(&self, id: &str, old: &Profile, new: &Profile, is_restart: bool) -> bool {
        let protocol = self.protocol.as_deref();
        match self.state {
            State::Stable if is_restart => {
                self.vote(Some(new)).as_deref() == protocol
                    && (!self.is_consumer() || old.topics(protocol) == new.topics(protocol))
            }
            // The leader joins again to request a rebalance, for example for new partitions.
            State::Stable => old.protocols == new.protocols && !self.is_leader(id),
            State::CompletingRebalance => old.protocols == new.protocols && !is_restart,
            State::Empty | State::PreparingRebalance => false,
        }
    }

    /// Starts a rebalance. That of an empty group lasts until no member has joined for `delay`.
    fn rebalance_after(&mut self, delay: Duration, now: Now) {
        if self.state == State::Empty {
            self.delayed_since = Some(now.instant);
        }
        self.rebalance(now);
        if let Some(since) = self.delayed_since {
            self.phase_deadline = Some((now.instant + delay).min(since + self.rebalance_timeout()));
        }
    }

    /// Starts the next generation. Absent static members remain until their sessions expire.
    pub(super) fn complete_join(&mut self, now: Now) {
        self.evict(|it| it.joining.is_none() && it.profile.instance_id.is_none());
        self.delayed_since = None;
        self.phase_deadline = Some(now.instant + self.rebalance_timeout());
        let joined = self.members.iter().filter(|(_, it)| it.joining.is_some());
        let joined: Vec<_> = joined.map(|(id, _)| id.clone()).collect();
        if joined.is_empty() && !self.members.is_empty() {
            return;
        }
        self.leader = joined.iter().find(|id| self.is_leader(id)).or(joined.first()).cloned();
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.changed_ms = now.unix_ms;
        self.protocol = self.vote(None);
        tracing::info!(generation = self.generation, members = self.members.len(), "rebalanced");
        if self.members.is_empty() {
            (self.state, self.phase_deadline) = (State::Empty, None);
            self.store = Some(Completion::Nothing);
            return;
        }
        self.state = State::CompletingRebalance;
        for member in self.members.values_mut() {
            member.owes_sync = member.joining.is_some();
        }
        for id in joined {
            let response = self.join_response(&id);
            if let Some(member) = self.members.get_mut(&id) {
                member.last_seen = now.instant;
                respond(member.joining.take(), Ok(response));
            }
        }
    }

    /// Returns the common protocol that most members prefer. The current protocol wins a tie.
    fn vote(&self, extra: Option<&Profile>) -> Option<String> {
        let voters = || extra.into_iter().chain(self.members.values().map(|it| &it.profile));
        let names = voters().next()?.protocols.iter().map(|(name, _)| name);
        let common: Vec<_> = names.filter(|name| self.all_support(name, None)).collect();
        let votes: Vec<_> = voters()
            .filter_map(|voter| voter.protocols.iter().find(|(name, _)| common.contains(&name)))
            .collect();
        let rank = |name: &&String| {
            let count = votes.iter().filter(|vote| vote.0 == **name).count();
            Reverse((count, self.protocol.as_ref() == Some(name)))
        };
        common.iter().copied().min_by_key(rank).cloned()
    }

    fn all_support(&self, protocol: &str, except: Option<&String>) -> bool {
        let mut others = self.members.iter().filter(|(id, _)| Some(*id) != except);
        others.all(|(_, it)| it.profile.metadata(Some(protocol)).is_some())
    }

    pub(super) fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    fn join_response(&self, id: &str) -> JoinGroupResponse {
        let members = self.members.iter().map(|(id, member)| {
            JoinGroupResponseMember::default()
                .with_member_id(text(id))
                .with_group_instance_id(member.profile.instance_id.as_deref().map(text))
                .with_metadata(self.metadata_of(member))
        });
        JoinGroupResponse::default()
            .with_generation_id(self.generation)
            .with_protocol_type(Some(text(&self.protocol_type)))
            .with_protocol_name(Some(text(self.protocol.as_deref().unwrap_or_default())))
            .with_leader(text(self.leader.as_deref().unwrap_or_default()))
            .with_member_id(text(id))
            .with_members(if self.is_leader(id) { members.collect() } else { Vec::new() })
    }
}
