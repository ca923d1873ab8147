//! The state machine for the groups of one offsets partition.

mod group;
mod offsets;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use alluvium_metadata::GroupType;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{JoinGroupResponse, SyncGroupRequest, SyncGroupResponse};

pub(super) use self::group::Group;
use self::writes::Queued;
use super::limits::{Charge, Limits};
use super::membership::Membership;
use super::records::Change;
use super::{Caller, Deferred, Join, Now, Outcome, text};

/// The groups of one offsets partition.
///
/// The caller supplies the time, calls [`tick`](Self::tick) at the [`deadline`](Self::deadline),
/// appends each [`next_batch`](Self::next_batch) and reports it as [`written`](Self::written).
#[doc(alias = "GroupCoordinatorShard")]
#[derive(Debug)]
pub(crate) struct Shard {
    limits: Arc<Limits>,
    groups: BTreeMap<String, Group>,
    /// Each group's earliest timeout. Heartbeats do not update it, so it can fire early.
    timers: BTreeSet<(Instant, String)>,
    next_expiry: Instant,
    /// Uncommitted writes in log order, including those being appended.
    queue: VecDeque<Queued>,
    queued_bytes: Charge,
}

impl Shard {
    pub(super) fn new(limits: Arc<Limits>, now: Now) -> Self {
        Self {
            groups: BTreeMap::new(),
            timers: BTreeSet::new(),
            next_expiry: now.instant + limits.settings.retention_check,
            queue: VecDeque::new(),
            queued_bytes: limits.charge_bytes(0),
            limits,
        }
    }

    /// Adds a group from the log, regardless of the limits.
    pub(super) fn restore(&mut self, id: &str, group: Group, now: Now) {
        self.groups.insert(id.to_owned(), group);
        self.settle(id, now);
    }

    pub(crate) fn join(
        &mut self,
        join: Join<'_>,
        now: Now,
    ) -> Outcome<Deferred<JoinGroupResponse>> {
        let id = join.request.group_id.as_str();
        if id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        self.check_backlog()?;
        if join.request.member_id.is_empty() {
            self.create(id)?;
        }
        self.update(id, now, |members, limits| members.join(join, limits, now))
    }

    pub(crate) fn sync(
        &mut self,
        request: &SyncGroupRequest,
        now: Now,
    ) -> Outcome<Deferred<SyncGroupResponse>> {
        self.update(&request.group_id, now, |members, limits| members.sync(request, limits, now))
    }

    pub(crate) fn heartbeat(&mut self, id: &str, caller: Caller<'_>, now: Now) -> Outcome {
        let group = self.groups.get_mut(id).ok_or(ResponseError::UnknownMemberId)?;
        group.membership.heartbeat(caller, now)
    }

    /// Removes members and returns an outcome for each.
    pub(crate) fn leave(&mut self, id: &str, leaving: &[MemberIdentity], now: Now) -> Vec<Outcome> {
        let left = self.update(id, now, |members, _| {
            let leave = |it: &MemberIdentity| {
                members.leave(&it.member_id, it.group_instance_id.as_deref(), now)
            };
            Ok(leaving.iter().map(leave).collect())
        });
        left.unwrap_or_else(|error| vec![Err(error); leaving.len()])
    }

    pub(crate) fn describe(&self, id: &str) -> Outcome<DescribedGroup> {
        Ok(self.group(id)?.membership.describe())
    }

    pub(crate) fn list(&self) -> impl Iterator<Item = ListedGroup> {
        let served = self.groups.iter().filter(|(_, it)| it.stored_type != Some(GroupType::Share));
        served.map(|(id, group)| {
            ListedGroup::default()
                .with_group_id(text(id).into())
                .with_protocol_type(text(&group.membership.protocol_type))
                .with_group_state(group.membership.state.name().into())
                .with_group_type(GroupType::Classic.name().into())
        })
    }

    /// Returns when [`tick`](Self::tick) is next due.
    pub(super) fn deadline(&self) -> Instant {
        self.timers.first().map_or(self.next_expiry, |(at, _)| self.next_expiry.min(*at))
    }

    /// Applies timeouts and offset expiry.
    pub(super) fn tick(&mut self, now: Now) {
        let due = self.timers.iter().take_while(|(at, _)| *at <= now.instant);
        for (_, id) in due.cloned().collect::<Vec<_>>() {
            self.settle(&id, now);
        }
        if self.next_expiry <= now.instant {
            self.next_expiry = now.instant + self.limits.settings.retention_check;
            self.expire(now);
        }
    }

    fn group(&self, id: &str) -> Outcome<&Group> {
        let group = self.groups.get(id).filter(|it| it.stored_type != Some(GroupType::Share));
        group.ok_or(ResponseError::GroupIdNotFound)
    }

    /// Creates a group unless it exists.
    fn create(&mut self, id: &str) -> Outcome {
        if self.groups.contains_key(id) {
            return self.group(id).map(drop).or(Err(ResponseError::InconsistentGroupProtocol));
        }
        self.limits.check_group()?;
        self.groups.insert(id.to_owned(), Group::new(id, &self.limits));
        Ok(())
    }

    fn update<T>(
        &mut self,
        id: &str,
        now: Now,
        change: impl FnOnce(&mut Membership, &Limits) -> Outcome<T>,
    ) -> Outcome<T> {
        let group = self.groups.get_mut(id).ok_or(ResponseError::UnknownMemberId)?;
        let outcome = span(id).in_scope(|| change(&mut group.membership, &self.limits));
        self.store(id, now);
        self.settle(id, now);
        outcome
    }

    /// Advances a group after a change or a timeout, and updates its timer and memory usage.
    fn settle(&mut self, id: &str, now: Now) {
        let Some(group) = self.groups.get_mut(id) else { return };
        span(id).in_scope(|| group.membership.advance(now));
        group.member_bytes.set(group.membership.size());
        if let Some(old) = std::mem::replace(&mut group.timer, group.membership.deadline()) {
            self.timers.remove(&(old, id.to_owned()));
        }
        self.timers.extend(group.timer.map(|at| (at, id.to_owned())));
        self.store(id, now);
        self.remove_if_unused(id);
    }

    /// Queues a group's metadata record if its membership asks for one.
    fn store(&mut self, id: &str, now: Now) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let Some(completion) = group.membership.store.take() else { return };
        if group.is_foreign() {
            // A classic record would replace the group when Kafka loads the partition.
            return group.membership.complete(completion, Ok(()), now);
        }
        match group.membership.encode() {
            Ok(value) => self.enqueue(id, vec![Change::Group(Some(value))], completion),
            Err(error) => {
                tracing::error!(group = id, %error, "cannot encode group metadata");
                group.membership.complete(completion, Err(ResponseError::UnknownServerError), now);
            }
        }
    }

    fn remove_if_unused(&mut self, id: &str) {
        if self.groups.get(id).is_some_and(Group::is_unused) {
            self.groups.remove(id);
        }
    }
}

fn span(id: &str) -> tracing::Span {
    tracing::info_span!("group", id)
}
