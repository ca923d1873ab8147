//! One group: its membership, its committed offsets and the rules for their expiry.

use std::collections::BTreeMap;
use std::time::Instant;

use alluvium_metadata::GroupType;
use alluvium_record_format::Uuid;

use crate::groups::limits::{Charge, Limits};
use crate::groups::membership::{Membership, State};
use crate::groups::records::Change;
use crate::groups::{Commit, PartitionKey};

#[derive(Debug)]
pub(in crate::groups) struct Group {
    pub(in crate::groups) membership: Membership,
    /// The type of the group's metadata in the log, if it has any.
    pub(in crate::groups) stored_type: Option<GroupType>,
    /// Whether the log may hold state for this group that the broker cannot resolve.
    pub(in crate::groups) is_uncertain: bool,
    /// The topic IDs of offsets in an open transaction, which Kafka may still commit.
    pub(in crate::groups) in_transaction: BTreeMap<PartitionKey, Option<Uuid>>,
    /// Offsets whose records are committed.
    pub(super) offsets: BTreeMap<PartitionKey, Commit>,
    pub(super) queued_writes: usize,
    pub(super) timer: Option<Instant>,
    pub(super) member_bytes: Charge,
    bytes: Charge,
    _count: Charge,
}

impl Group {
    pub(in crate::groups) fn new(id: &str, limits: &Limits) -> Self {
        Self {
            membership: Membership::default(),
            stored_type: None,
            is_uncertain: false,
            in_transaction: BTreeMap::new(),
            offsets: BTreeMap::new(),
            queued_writes: 0,
            timer: None,
            member_bytes: limits.charge_bytes(0),
            bytes: limits.charge_bytes(3072 + 2 * id.len()),
            _count: limits.charge_group(),
        }
    }

    /// Applies a committed record.
    pub(in crate::groups) fn apply(&mut self, change: &Change) {
        match change {
            Change::Group(value) => self.stored_type = value.as_ref().map(|_| GroupType::Classic),
            Change::Offset(key, new) => {
                // The later record wins, even if the transaction commits.
                self.in_transaction.remove(key);
                let old = if let Some(new) = new {
                    self.offsets.insert(key.clone(), new.clone())
                } else {
                    self.offsets.remove(key)
                };
                let size = |commit: Option<&Commit>| commit.map_or(0, |it| it.size(key));
                self.bytes.set(self.bytes.get() + size(new.as_ref()) - size(old.as_ref()));
            }
        }
    }

    /// Returns whether Kafka stored the group with a protocol other than the classic one.
    pub(super) fn is_foreign(&self) -> bool {
        self.stored_type.is_some_and(|it| it != GroupType::Classic)
    }

    pub(super) fn is_unused(&self) -> bool {
        self.membership.is_vacant()
            && self.offsets.is_empty()
            && self.in_transaction.is_empty()
            && self.stored_type.is_none()
            && self.queued_writes == 0
    }

    /// Returns tombstones for the expired offsets, and for the group if nothing of it remains.
    pub(super) fn expired(&self, retention_ms: i64, now_ms: i64) -> Vec<Change> {
        let is_unresolved = self.is_uncertain || !self.in_transaction.is_empty();
        // A tombstone would follow a queued commit in the log, and delete it.
        if self.is_foreign() || is_unresolved || self.queued_writes > 0 {
            return Vec::new();
        }
        let members = &self.membership;
        let (subscribed, empty_since) = match (members.subscribed_topics(), members.state) {
            (Some(topics), State::Empty) if members.is_vacant() => (topics, members.changed_ms),
            (Some(topics), State::Stable) => (topics, i64::MIN),
            _ => return Vec::new(),
        };
        let expired = self.offsets.iter().filter(|((topic, _), commit)| {
            let by_retention = commit.committed_ms.max(empty_since).saturating_add(retention_ms);
            !subscribed.contains(topic) && commit.expires_ms.unwrap_or(by_retention) <= now_ms
        });
        let mut changes: Vec<_> = expired.map(|it| Change::Offset(it.0.clone(), None)).collect();
        if members.is_vacant() && changes.len() == self.offsets.len() {
            changes.push(Change::Group(None));
        }
        changes
    }
}
