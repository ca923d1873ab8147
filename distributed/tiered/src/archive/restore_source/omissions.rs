//! Reports what the backups lack of their cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;

use alluvium_log_manager::metadata::InternalLog;
use alluvium_segment::files;

use super::RestoreSource;
use crate::PartitionId;
use crate::archive::FindingKind::{
    DeletedTopic, MovedPartition, NotBackedUp, NotCarriedOver, OnOtherBrokers,
};
use crate::archive::generation::NO_TOPIC_ID;
use crate::archive::{BackupRun, Findings, some_of};

impl RestoreSource {
    /// Reports what the runs failed to copy, and the partitions that no backup has.
    pub(super) fn report_omissions(&self, findings: &mut Findings) {
        let (options, named) = (&self.options, &self.options.view.selection.topics);
        for location in self.locations.iter().filter(|_| named.is_empty()) {
            let Some(run) = location.chosen().or(location.view.newest.as_ref()) else { continue };
            let is_blank = |dir: &PathBuf| !dir.join(files::META_PROPERTIES).exists();
            if run.metadata_dir().is_some()
                && self.locations.len() == 1
                && !options.whole_node
                && options.dirs.iter().any(is_blank)
            {
                let text = "only partitions are restored; --node adds the metadata log and meta.properties";
                findings.add(NotCarriedOver, "node files", text);
            }
            for failed in &run.failed {
                let text = format!("run {} could not copy {failed}", run.id);
                findings.add(NotBackedUp, location.bucket(), text);
            }
        }
        for topic in self.deleted_topics() {
            let text = "it was deleted before the last run, so a broker that lacks it gets it only \
                        with --topic; --run latest also keeps it out of other directories";
            findings.add(DeletedTopic, topic, text);
        }
        let Some(image) = self.image().filter(|_| !options.whole_node) else { return };
        let (found, mut absent): (BTreeSet<_>, _) =
            (self.ids.iter().map(PartitionId::name).collect(), Vec::new());
        for topic in image.topics().filter(|it| InternalLog::of_topic(it.name()).is_none()) {
            if named.is_empty() || named.iter().any(|it| it == topic.name()) {
                let names = topic.partitions().map(|it| format!("{}-{}", topic.name(), it.0));
                absent.extend(names.filter(|it| !found.contains(it)));
            }
        }
        if !absent.is_empty() {
            let text = format!("the cluster also had {}", some_of(absent));
            self.report_absent("partitions that the backups lack", &text, findings);
        }
    }

    /// Returns the selected topics that a broker had deleted before its last run, unless the
    /// options name them. A [plan](crate::archive::RestorePlan) adds none of them to a broker.
    #[must_use]
    pub fn deleted_topics(&self) -> BTreeSet<String> {
        self.ids.iter().filter(|it| self.is_deleted(it)).map(|it| it.topic.clone()).collect()
    }

    /// Returns whether the partition is of one of the [`deleted_topics`](Self::deleted_topics).
    pub(crate) fn is_deleted(&self, id: &PartitionId) -> bool {
        // The last run of another broker can be older than the deletion.
        let end = self.metadata.as_ref().map(|it| it.log.end_offset().get());
        let is_current = |run: &BackupRun| run.metadata_end.is_none_or(|it| Some(it) >= end);
        let is_listed =
            |own: &PartitionId| own.topic == id.topic && self.run_of(own).is_some_and(is_current);
        // Without a metadata log, a partition that has left a cluster's broker may have moved.
        let is_gone = match self.image() {
            Some(image) if id.topic_id == NO_TOPIC_ID => image.topic(&id.topic).is_none(),
            Some(image) => image.topic_by_id(id.topic_id).is_none(),
            None => self.origin(id).runs.first().is_some_and(BackupRun::is_standalone),
        };
        is_gone
            && !(self.options.names_topics() || self.names_topic_id)
            && !is_listed(id)
            && self.origin(id).node_id().is_some()
            && !self.ids.iter().any(is_listed)
    }

    /// Reports what the backups lack. That is expected of one broker's, and a loss for several.
    pub(super) fn report_absent(&self, subject: &str, text: &str, findings: &mut Findings) {
        let kind = if self.is_cluster { NotBackedUp } else { OnOtherBrokers };
        findings.add(kind, subject, format!("{text}; pass the backups of all brokers"));
    }

    /// Reports a partition that has moved to other nodes since its copy was made. Returns whether
    /// to leave it to their backups.
    pub(crate) fn has_moved(&self, id: &PartitionId, findings: &mut Findings) -> bool {
        let assigned =
            self.image().and_then(|it| it.topic_by_id(id.topic_id)?.partition(id.partition));
        let Some(replicas) = assigned.map(|it| &it.replicas) else { return false };
        let owners =
            self.locations.iter().filter(|it| it.node_id().is_none_or(|it| replicas.contains(&it)));
        let options = &self.options;
        if options.whole_node
            || options.view.generation.is_some()
            || owners.clone().any(|it| it.has(id))
        {
            return false;
        }
        let is_skipped = owners.count() == 0 && !options.names_topics();
        let outcome = if is_skipped {
            "skipped; add their backups, or pass --topic for this old copy"
        } else {
            "this copy lacks any later records"
        };
        findings.add(
            MovedPartition,
            id.name(),
            format!("it has moved to nodes {replicas:?}: {outcome}"),
        );
        is_skipped
    }
}
