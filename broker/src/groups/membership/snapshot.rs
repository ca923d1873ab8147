//! Snapshots of a membership: its `GroupMetadataValue` record and its `DescribeGroups` entry.

use alluvium_metadata::{Message, MetadataError, Struct, schemas};
use bytes::Bytes;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};

use super::member::{Member, Profile};
use super::{Membership, State};
use crate::groups::{Now, text};

impl Membership {
    pub(in crate::groups) fn encode(&self) -> Result<Vec<u8>, MetadataError> {
        let members = self.members.iter().map(|(id, member)| {
            Struct::new()
                .with("memberId", id.as_str())
                .with("groupInstanceId", member.profile.instance_id.as_deref())
                .with("clientId", member.profile.client_id.as_str())
                .with("clientHost", member.profile.client_host.as_str())
                .with("rebalanceTimeout", member.profile.rebalance_ms)
                .with("sessionTimeout", member.profile.session_ms)
                .with("subscription", &*self.metadata_of(member))
                .with("assignment", &*member.assignment)
        });
        Message::new(&schemas::GROUP_METADATA_VALUE)
            .with_version(3)
            .with("protocolType", self.protocol_type.as_str())
            .with("generation", self.generation)
            .with("protocol", self.protocol.as_deref())
            .with("leader", self.leader.as_deref())
            .with("currentStateTimestamp", self.changed_ms)
            .with("members", members.collect::<Vec<_>>())
            .encode()
    }

    /// Restores a stored generation. Every member starts a new session.
    pub(in crate::groups) fn decode(value: &[u8], now: Now) -> Result<Self, MetadataError> {
        let value = Message::decode(&schemas::GROUP_METADATA_VALUE, value)?;
        let mut group = Self {
            protocol_type: value.get("protocolType")?,
            generation: value.get("generation")?,
            protocol: value.get("protocol")?,
            leader: value.get("leader")?,
            changed_ms: value.get("currentStateTimestamp")?,
            ..Self::default()
        };
        for stored in value.get::<Vec<&Struct>>("members")? {
            let bytes = |field| stored.get(field).map(Bytes::copy_from_slice);
            let (session_ms, rebalance_ms): (i32, i32) =
                (stored.get("sessionTimeout")?, stored.get("rebalanceTimeout")?);
            let protocol = group.protocol.clone().unwrap_or_default();
            let profile = Profile {
                instance_id: stored.get("groupInstanceId")?,
                client_id: stored.get("clientId")?,
                client_host: stored.get("clientHost")?,
                session_ms,
                rebalance_ms: if rebalance_ms > 0 { rebalance_ms } else { session_ms },
                protocols: vec![(protocol, bytes("subscription")?)],
            };
            group.insert(stored.get("memberId")?, Member::new(profile, bytes("assignment")?, now));
            group.state = State::Stable;
        }
        Ok(group)
    }

    /// Describes the group. As in Kafka, only a stable group shows its protocol and assignments.
    pub(in crate::groups) fn describe(&self) -> DescribedGroup {
        let is_stable = self.state == State::Stable;
        let shown = |bytes| if is_stable { bytes } else { Bytes::new() };
        let members = self.members.iter().map(|(id, member)| {
            DescribedGroupMember::default()
                .with_member_id(text(id))
                .with_group_instance_id(member.profile.instance_id.as_deref().map(text))
                .with_client_id(text(&member.profile.client_id))
                .with_client_host(text(&member.profile.client_host))
                .with_member_metadata(shown(self.metadata_of(member)))
                .with_member_assignment(shown(member.assignment.clone()))
        });
        let protocol = self.protocol.as_deref().filter(|_| is_stable);
        DescribedGroup::default()
            .with_group_state(self.state.name().into())
            .with_protocol_type(text(&self.protocol_type))
            .with_protocol_data(text(protocol.unwrap_or_default()))
            .with_members(members.collect())
    }

    /// Returns a member's metadata for the selected protocol.
    pub(super) fn metadata_of(&self, member: &Member) -> Bytes {
        member.profile.metadata(self.protocol.as_deref()).cloned().unwrap_or_default()
    }
}
