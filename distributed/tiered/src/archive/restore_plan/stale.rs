//! Decides whether a compacted replica is too old to restore.
//!
//! A follower fetches only from its log end on, so it keeps every key whose tombstone the leader
//! has removed by then.

use alluvium_log_manager::metadata::PartitionImage;
use alluvium_log_manager::node::{MetadataLog, Node, NodeKind, TopicDefaults};
use alluvium_log_manager::repair::install::Plan;
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{LogConfig, Timestamp};

use super::risks::Risks;
use super::step::{Action, Step};
use crate::archive::FindingKind::{self, LeftToReplication, StaleReplica, Unchecked};
use crate::archive::Findings;

pub(super) const STALE: &str = "the leader may have removed tombstones that this copy lacks \
    (delete.retention.ms), so deleted keys would return";

impl Risks<'_> {
    /// Returns the action for a replica that must start empty.
    pub(super) fn check_age(
        &self,
        step: &mut Step,
        plan: &Plan,
        node: &Node,
        is_resumed: bool,
    ) -> Option<Action> {
        let (source, name) = (self.source, step.log.name());
        let rejoins = (source.options.whole_node || node.kind() != NodeKind::Standalone)
            && !(plan.has_new_id && step.log.topic_id().is_some());
        let replicas = if rejoins { source.replica_count(&step.log, node) } else { Ok(1) };
        step.has_leader = replicas.is_ok_and(|it| it > 1);
        if replicas == Ok(1) || step.log.offsets().is_empty() {
            return None;
        }
        let (compacts, lifetime) = source.compaction(&step.log, node);
        if compacts == Ok(false) {
            return None;
        }
        let (lifetime, time) = (step.findings.require(&name, lifetime)?, self.last_in_sync(step));
        if let Some(time) = time.filter(|it| is_recent(*it, SystemClock.now(), lifetime)) {
            step.deadline = Some(Timestamp::new(time.get().saturating_add_unsigned(lifetime)));
            return None;
        }
        if !source.options.accepted.contains(&StaleReplica) {
            step.findings.require(&name, replicas.and(compacts))?;
        }
        let (id, metadata) = (&step.log.id, source.newest_metadata(&step.log, node));
        let assigned = metadata.and_then(|it| it.image().topic(&id.topic)?.partition(id.partition));
        let later = source.later_metadata.as_ref().and_then(|it| it.last_write);
        let own_end = source.metadata.as_ref().map(|it| it.log.end_offset());
        let is_last = metadata.map(MetadataLog::end_offset) == own_end
            || time.zip(later).is_some_and(|it| is_recent(it.0, it.1, lifetime));
        let own = source.origin(id).node_id();
        let (kind, outcome) = self.remedy(assigned, own, is_resumed, is_last);
        let text = format!("{STALE}; {outcome}");
        if kind == LeftToReplication {
            return Some(Action::Skip(kind, text));
        }
        step.findings.add(kind, name, text);
        None
    }

    /// Chooses what to do with an old copy. It `is_last` if no backup shows a much later cluster.
    fn remedy(
        &self,
        assigned: Option<&PartitionImage>,
        own: Option<i32>,
        is_resumed: bool,
        is_last: bool,
    ) -> (FindingKind, &'static str) {
        let (options, lost) = (&self.source.options, &self.lost_voters);
        let has_survivors = lost.is_empty() || options.accepted.contains(&LeftToReplication);
        let are_all_lost =
            assigned.is_some_and(|it| it.replicas.iter().all(|it| lost.contains(it)));
        if options.accepted.contains(&StaleReplica) {
            (StaleReplica, "give all replicas this copy")
        } else if are_all_lost && is_last {
            (Unchecked, "all replicas were on the lost voters, so use backups of the same age")
        } else if are_all_lost {
            (StaleReplica, "all replicas were on the lost voters, but the cluster ran on later")
        } else if is_resumed {
            (StaleReplica, "delete the directory that the interrupted restore has left")
        } else if !options.whole_node || options.only.is_some() {
            (StaleReplica, "leave it to replication, unless all replicas are lost")
        } else if assigned.is_none_or(|it| it.isr.iter().all(|it| Some(*it) == own)) {
            (StaleReplica, "no other replica is known to be in sync; see --metadata-log-dir")
        } else if has_survivors {
            (
                LeftToReplication,
                "left to replication; if all replicas are lost, pass --accept stale-replica",
            )
        } else {
            (
                StaleReplica,
                "if a replica has outlived the quorum, pass --accept left-to-replication",
            )
        }
    }

    /// Requires a choice from a controller without partitions. Only its restore shows that the
    /// brokers may all be lost, each of which would leave its old compacted replicas to the others.
    pub(super) fn check_controller(&self, findings: &mut Findings) {
        let source = self.source;
        let is_due = !self.lost_voters.is_empty()
            && source.ids.is_empty()
            && !source.options.accepted.contains(&LeftToReplication);
        let Some((image, run)) = source.image().zip(source.run()).filter(|_| is_due) else {
            return;
        };
        let defaults = TopicDefaults::new(&LogConfig::default()).dynamic(image, None);
        for topic in image.topics().filter(|it| it.partitions().any(|it| it.1.replicas.len() > 1)) {
            let found = defaults.topic_config(image, topic.name());
            let (config, now) = (found.config(), SystemClock.now());
            if config.cleanup_policy().compacts()
                && !is_recent(run.started, now, config.delete_retention_ms())
            {
                let text = "a broker's restore leaves it to the other replicas, so if all are lost, \
                            each needs --accept stale-replica; if one has survived, pass --accept \
                            left-to-replication here";
                findings.add(StaleReplica, topic.name(), text);
            }
        }
    }

    /// Returns the last time at which the copy is known to have had all records of its leader.
    fn last_in_sync(&self, step: &Step) -> Option<Timestamp> {
        let (id, time) = (&step.log.id, step.time?);
        let (node, metadata) = (self.source.origin(id).node_id(), self.source.metadata.as_ref());
        let assigned =
            self.source.image().and_then(|it| it.topic(&id.topic)?.partition(id.partition));
        let bound = if step.is_rewound {
            self.source.options.to_time?
        } else if assigned.zip(node).is_some_and(|(it, node)| !it.isr.contains(&node)) {
            step.log.extents().last()?.segment.max_timestamp
        } else {
            metadata.filter(|it| it.node_id == node).and_then(|it| it.last_write).unwrap_or(time)
        };
        Some(time.min(bound))
    }
}

/// Returns whether less than half of the tombstones' lifetime separates two times. The other half
/// is for the download, the startup and the catch-up.
const fn is_recent(time: Timestamp, now: Timestamp, lifetime_ms: u64) -> bool {
    time.get().abs_diff(now.get()) < lifetime_ms / 2
}
