//! Offset commits, lookups, deletion and expiry.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_record_format::Uuid;
use kafka_protocol::ResponseError;

use super::Shard;
use crate::groups::membership::State;
use crate::groups::records::Change;
use crate::groups::{Caller, Commit, Deferred, Now, Outcome, PartitionKey};

impl Shard {
    /// Commits offsets atomically. They become visible when the write is committed.
    pub(crate) fn commit(
        &mut self,
        id: &str,
        caller: Caller<'_>,
        commits: Vec<(PartitionKey, Commit)>,
        now: Now,
    ) -> Outcome<Deferred> {
        self.check_backlog()?;
        let growth = commits.iter().map(|(key, new)| {
            let old = self.offsets(id).and_then(|offsets| offsets.get(key));
            new.size(key).saturating_sub(old.map_or(0, |old| old.size(key)))
        });
        self.limits.check_bytes(growth.sum())?;
        if caller.generation < 0 {
            self.create(id)?;
        }
        let group = self.groups.get_mut(id).ok_or(ResponseError::IllegalGeneration)?;
        group.membership.check_commit(caller, now)?;
        let changes = commits.into_iter().map(|(key, commit)| Change::Offset(key, Some(commit)));
        Ok(self.write(id, changes.collect()))
    }

    pub(crate) fn offsets(&self, id: &str) -> Option<&BTreeMap<PartitionKey, Commit>> {
        self.groups.get(id).map(|group| &group.offsets)
    }

    /// Iterates over the partitions for which an open transaction has a later offset.
    pub(crate) fn unstable(&self, id: &str) -> impl Iterator<Item = &PartitionKey> {
        self.groups.get(id).into_iter().flat_map(|group| group.in_transaction.keys())
    }

    /// Deletes an empty group and its offsets.
    pub(crate) fn delete(&mut self, id: &str) -> Outcome<Deferred> {
        self.check_backlog()?;
        let group = self.group(id)?;
        if group.membership.state != State::Empty {
            return Err(ResponseError::NonEmptyGroup);
        }
        if group.is_foreign() {
            tracing::warn!(group = id, "only Kafka can delete a KIP-848 or streams group");
            return Err(ResponseError::PolicyViolation);
        }
        let mut changes = self.tombstones(id, |_, _| true);
        changes.push(Change::Group(None));
        Ok(self.write(id, changes))
    }

    /// Deletes offsets. Leaves in `keys` those that are kept because a member consumes the topic.
    pub(crate) fn delete_offsets(
        &mut self,
        id: &str,
        keys: &mut BTreeSet<PartitionKey>,
    ) -> Outcome<Deferred> {
        self.check_backlog()?;
        let members = &self.group(id)?.membership;
        if members.state != State::Empty && !members.is_consumer() {
            return Err(ResponseError::NonEmptyGroup);
        }
        let subscribed = members.subscribed_topics();
        let in_use = |key: &PartitionKey| subscribed.as_ref().is_none_or(|it| it.contains(&key.0));
        let changes = self.tombstones(id, |key, _| keys.contains(key) && !in_use(key));
        keys.retain(in_use);
        Ok(self.write(id, changes))
    }

    /// Deletes every group's offsets for a deleted topic, but not for a new one of the same name.
    pub(in crate::groups) fn delete_topic(&mut self, name: &str, topic_id: Uuid) {
        self.sweep(|shard, id| {
            shard.tombstones(id, |key, stored| {
                key.0 == name && stored.is_none_or(|it| it == topic_id)
            })
        });
    }

    pub(super) fn expire(&mut self, now: Now) {
        if let Some(retention_ms) = self.limits.settings.retention_ms {
            self.sweep(|shard, id| shard.groups[id].expired(retention_ms, now.unix_ms));
        }
    }

    fn sweep(&mut self, tombstones: impl Fn(&Self, &str) -> Vec<Change>) {
        let all = self.groups.keys().map(|id| (id.clone(), tombstones(self, id)));
        for (id, changes) in all.filter(|it| !it.1.is_empty()).collect::<Vec<_>>() {
            tracing::info!(group = id, records = changes.len(), "deleting obsolete group state");
            drop(self.write(&id, changes));
        }
    }

    /// Returns tombstones for the offsets selected by key and latest topic ID, including those
    /// that are still being written or in an open transaction.
    fn tombstones(
        &self,
        id: &str,
        select: impl Fn(&PartitionKey, Option<Uuid>) -> bool,
    ) -> Vec<Change> {
        let Some(group) = self.groups.get(id) else { return Vec::new() };
        let writes = self.queue.iter().filter(|it| it.write.group == id).take(group.queued_writes);
        let queued = writes.flat_map(|it| &it.write.changes).filter_map(|change| match change {
            Change::Offset(key, Some(commit)) => Some((key, commit)),
            _ => None,
        });
        let mut latest: BTreeMap<_, _> =
            group.in_transaction.iter().map(|(key, id)| (key, *id)).collect();
        latest.extend(group.offsets.iter().chain(queued).map(|(key, it)| (key, it.topic_id)));
        let selected = latest.into_iter().filter(|(key, topic_id)| select(key, *topic_id));
        selected.map(|(key, _)| Change::Offset(key.clone(), None)).collect()
    }
}
