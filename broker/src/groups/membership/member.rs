//! One member of a group.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use alluvium_metadata::{Message, schemas};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{JoinGroupResponse, SyncGroupResponse};

use crate::groups::{Now, Responder, respond};

/// The properties that a member declares when it joins.
#[derive(Debug)]
pub(super) struct Profile {
    pub(super) instance_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) session_ms: i32,
    pub(super) rebalance_ms: i32,
    /// Protocol names and their metadata, in order of preference.
    pub(super) protocols: Vec<(String, Bytes)>,
}

impl Profile {
    pub(super) fn metadata(&self, protocol: Option<&str>) -> Option<&Bytes> {
        self.protocols.iter().find(|(name, _)| Some(name.as_str()) == protocol).map(|it| &it.1)
    }

    /// Returns a consumer's subscribed topics, or `None` if the metadata is not a subscription.
    pub(super) fn topics(&self, protocol: Option<&str>) -> Option<BTreeSet<String>> {
        // Every version starts with the fields of version 0.
        let bytes = [&[0, 0], self.metadata(protocol)?.get(2..)?].concat();
        let message = Message::decode(&schemas::CONSUMER_PROTOCOL_SUBSCRIPTION, &bytes).ok()?;
        Some(message.get::<Vec<String>>("Topics").ok()?.into_iter().collect())
    }

    /// Estimates the member's memory, without its assignment.
    pub(super) fn size(&self) -> usize {
        let protocols = self.protocols.iter().map(|(name, bytes)| 128 + name.len() + bytes.len());
        let instance = self.instance_id.as_ref().map_or(0, String::len);
        1024 + self.client_id.len() + 2 * instance + protocols.sum::<usize>()
    }
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) profile: Profile,
    pub(super) assignment: Bytes,
    pub(super) last_seen: Instant,
    pub(super) joining: Option<Responder<JoinGroupResponse>>,
    pub(super) syncing: Option<Responder<SyncGroupResponse>>,
    /// Whether the member has yet to send `SyncGroup` in this generation.
    pub(super) owes_sync: bool,
}

impl Member {
    pub(super) const fn new(profile: Profile, assignment: Bytes, now: Now) -> Self {
        let last_seen = now.instant;
        Self { profile, assignment, last_seen, joining: None, syncing: None, owes_sync: false }
    }

    /// Returns the end of the session. A member that awaits a response cannot send heartbeats.
    pub(super) fn expires(&self) -> Option<Instant> {
        let is_waiting = self.joining.is_some() || self.syncing.is_some();
        (!is_waiting).then(|| self.last_seen + millis(self.profile.session_ms))
    }

    /// Fails the member's waiting requests.
    pub(super) fn fail(&mut self, error: ResponseError) {
        respond(self.joining.take(), Err(error));
        respond(self.syncing.take(), Err(error));
    }
}

pub(super) fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
