//! The sync phase: stores the leader's assignment, then distributes it.

use std::collections::HashMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use tokio::sync::oneshot;

use super::{Caller, Completion, Membership, State};
use crate::groups::limits::Limits;
use crate::groups::{Deferred, Now, Outcome, respond, text};

impl Membership {
    pub(in crate::groups) fn sync(
        &mut self,
        request: &SyncGroupRequest,
        limits: &Limits,
        now: Now,
    ) -> Outcome<Deferred<SyncGroupResponse>> {
        let caller = Caller {
            member_id: &request.member_id,
            instance_id: request.group_instance_id.as_deref(),
            generation: request.generation_id,
        };
        self.heartbeat(caller, now)?;
        let protocol = self.protocol.as_deref();
        if request.protocol_type.as_deref().is_some_and(|it| it != self.protocol_type)
            || request.protocol_name.as_deref().is_some_and(|it| Some(it) != protocol)
        {
            return Err(ResponseError::InconsistentGroupProtocol);
        }
        let (responder, deferred) = oneshot::channel();
        let member = self.renew(caller, now)?;
        respond(member.syncing.replace(responder), Err(ResponseError::RebalanceInProgress));
        // A retry must not replace an assignment that is being written.
        let is_first = std::mem::take(&mut member.owes_sync);
        if self.state == State::Stable {
            self.answer_syncs(Ok(()), now);
        } else if is_first && self.is_leader(caller.member_id) {
            match self.assign(request, limits) {
                Ok(()) => self.store = Some(Completion::Assign(self.generation)),
                Err(error) => self.complete_sync(self.generation, Err(error), now),
            }
        }
        Ok(deferred)
    }

    fn assign(&mut self, request: &SyncGroupRequest, limits: &Limits) -> Outcome {
        let assignments = request.assignments.iter();
        let by_id: HashMap<_, _> =
            assignments.map(|it| (&*it.member_id, &*it.assignment)).collect();
        let old: usize = self.members.values().map(|it| it.assignment.len()).sum();
        limits.check_bytes(by_id.values().map(|it| it.len()).sum::<usize>().saturating_sub(old))?;
        for (id, member) in &mut self.members {
            let assignment = by_id.get(id.as_str()).copied().unwrap_or_default();
            member.assignment = Bytes::copy_from_slice(assignment);
        }
        Ok(())
    }

    /// Ends the sync phase, unless another rebalance started during the write.
    pub(super) fn complete_sync(&mut self, generation: i32, stored: Outcome, now: Now) {
        if self.state != State::CompletingRebalance || self.generation != generation {
            return;
        }
        self.answer_syncs(stored, now);
        if stored.is_ok() {
            self.state = State::Stable;
            return;
        }
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
        }
        self.rebalance(now);
    }

    pub(super) fn answer_syncs(&mut self, outcome: Outcome, now: Now) {
        for member in self.members.values_mut().filter(|it| it.syncing.is_some()) {
            let response = SyncGroupResponse::default()
                .with_protocol_type(Some(text(&self.protocol_type)))
                .with_protocol_name(self.protocol.as_deref().map(text))
                .with_assignment(member.assignment.clone());
            member.last_seen = now.instant;
            respond(member.syncing.take(), outcome.map(|()| response));
        }
    }
}
