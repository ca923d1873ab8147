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
use crate::archive::{Findings, some_of};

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
        let is_gone = |id: &&PartitionId| {
            image.topic_by_id(id.topic_id).is_none() && self.run_of(id).is_none()
        };
        let gone: BTreeSet<_> = self.ids.iter().filter(is_gone).map(|it| &it.topic).collect();
        for topic in gone.into_iter().filter(|_| named.is_empty()) {
            findings.add(
                DeletedTopic,
                topic,
                "deleted topics are included, unless you pass --run latest",
            );
        }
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
