//! Keeps the restore of a node from replacing better replicas on other brokers.
//!
//! A backup cannot show whether those have survived. The operator names the partitions that are
//! lost, or supplies the live cluster's metadata.

use std::collections::BTreeSet;

use alluvium_log_manager::metadata::PartitionImage;
use alluvium_log_manager::node::Node;
use alluvium_log_manager::repair::install::Installer;
use alluvium_segment::PartitionDirName;

use super::risks::Risks;
use super::step::{Action, Step};
use crate::PartitionId;
use crate::archive::FindingKind::{
    LeftToReplication, NotBackedUp, OnlyCopy, Replicated, Skipped, StaleLeader,
};
use crate::archive::facts::usable_metadata;
use crate::archive::{Findings, Result, some_of};

impl Risks<'_> {
    /// Returns the action for a partition that the node lacks, and that the operator has not named.
    pub(super) fn leave_out(&self, step: &mut Step, node: &Node) -> Action {
        if self.source.replica_count(&step.log, node).is_ok_and(|it| it > 1) {
            return Action::Skip(LeftToReplication, "left to replication".into());
        }
        let text =
            "no other replica is known, so the broker would start it empty; add it to --only";
        step.findings.add(OnlyCopy, step.log.name(), text);
        Action::Fail
    }

    /// Reports the replicated partitions for which the live cluster would elect this node. That
    /// includes those that the backup lacks, because an empty replica is elected too.
    pub(super) fn check_leaders(&self, steps: &[Step], installer: &Installer) -> Result<Findings> {
        let (mut findings, own) =
            (Findings::default(), self.source.run().and_then(|it| it.node_id));
        let live = usable_metadata(installer.node()).filter(|_| self.has_live_metadata);
        let Some((live, own)) = live.zip(own) else { return Ok(findings) };
        let installs = steps.iter().filter(|it| it.action == Action::Install);
        let installs: BTreeSet<_> = installs.map(|it| it.log.name()).collect();
        for topic in live.image().topics() {
            for (index, _) in topic.partitions().filter(|it| would_lead(it.1, own)) {
                let name = PartitionDirName::new(topic.name(), index);
                if installs.contains(&name.to_string()) || installer.find(&name)?.is_none() {
                    let text = "Kafka would elect this node, and the other replicas would truncate \
                                to it; elect a surviving replica, and copy the live metadata log \
                                again";
                    findings.add(StaleLeader, name, text);
                } else {
                    let text = "Kafka will elect this node's copy; if an earlier restore has \
                                installed it, elect a surviving replica first";
                    findings.add(Replicated, name, text);
                }
            }
        }
        Ok(findings)
    }

    /// Reports the named partitions that the run lacks, and warns once of the replicated ones.
    pub(super) fn check_selection(&self, steps: &[Step], findings: &mut Findings) {
        let source = self.source;
        let Some(run) = source.run().filter(|_| source.options.whole_node) else { return };
        let saved: BTreeSet<_> = source.ids.iter().map(PartitionId::name).collect();
        for name in source.options.only.iter().flat_map(|it| it.difference(&saved)) {
            let assigned = PartitionDirName::parse(name)
                .and_then(|it| source.image()?.topic(&it.topic)?.partition(it.partition));
            if assigned.zip(run.node_id).is_some_and(|(it, own)| !it.replicas.contains(&own)) {
                findings.add(Skipped, name, "skipped: it was assigned to other nodes");
            } else {
                let text = format!("run {} has no such partition; check --only", run.id);
                findings.add(NotBackedUp, name, text);
            }
        }
        let replicated = steps.iter().filter(|it| it.action == Action::Install && it.has_leader);
        let names = some_of(replicated.map(|it| it.log.name()));
        if !names.is_empty() {
            let text = "other brokers have replicas, which truncate if Kafka elects this copy; \
                        before you start this broker, elect a surviving replica wherever there \
                        is no leader";
            findings.add(Replicated, names, text);
        }
    }
}

/// Returns whether the controller would make node `own` the leader of a replicated partition, even
/// after an unclean shutdown.
///
/// Source: `PartitionChangeBuilder.electAnyLeader` in Kafka.
fn would_lead(partition: &PartitionImage, own: i32) -> bool {
    let PartitionImage { replicas, isr, elr, last_known_elr, leader, .. } = partition;
    let is_awaited = isr.contains(&own) || *elr == [own] || last_known_elr.contains(&own);
    replicas.len() > 1 && if leader.is_some() { *isr == [own] } else { is_awaited }
}
