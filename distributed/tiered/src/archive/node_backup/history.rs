//! Compares a node with its last run, to find losses that no single partition shows.

use std::collections::BTreeSet;

use alluvium_segment::files;

use super::{BackupPlan, name_of};
use crate::archive::facts::{knows_any, stored_topic_id};
use crate::archive::generation::NO_TOPIC_ID;
use crate::archive::{ArchiveError, BackupRun, FindingKind, Findings, Result, some_of};
use crate::{Bucket, PartitionId};

/// The names of the metadata log, as a topic and as a partition.
pub(super) const METADATA: [&str; 2] = ["__cluster_metadata", files::METADATA_LOG];

impl BackupPlan<'_> {
    /// Refuses a node that has begun again, and records what the node has lost.
    pub(super) fn check_history(
        &self,
        run: &mut BackupRun,
        bucket: &Bucket,
        findings: &mut Findings,
    ) -> Result<()> {
        let mut last = findings.tolerate(run.predecessor(bucket))?.flatten();
        // The lease has checked that the operator allows another cluster, whose runs stay.
        if let Some(other) =
            last.take_if(|it| it.cluster_id.iter().zip(&run.cluster_id).any(|it| it.0 != it.1))
        {
            let text =
                format!("it now backs up another cluster; --run {} has the old one", other.id);
            findings.add(FindingKind::AcceptedLoss, bucket, text);
        }
        last.iter().try_for_each(|last| self.compare_disks(run, last, bucket, findings))?;
        if self.is_partial && self.options.topics.is_empty() {
            return Ok(());
        }
        self.compare_partitions(run, last.as_ref(), bucket, findings)
    }

    fn compare_disks(
        &self,
        run: &mut BackupRun,
        last: &BackupRun,
        bucket: &Bucket,
        findings: &mut Findings,
    ) -> Result<()> {
        let metadata = self.options.acceptance(&METADATA);
        // A broker's copy can end earlier while it catches up.
        let is_shorter = run.is_controller
            && run.metadata_end.zip(last.metadata_end).is_some_and(|(new, old)| new < old);
        let has_begun_again = is_shorter
            || (self.lacks_all_topics_of(last)
                && (run.is_controller
                    || findings.tolerate(last.was_reformatted(bucket, self.node))? != Some(false)));
        if has_begun_again && !metadata.covers(true) {
            let reason = format!(
                "run {} is of another cluster, or has a longer metadata log; restore it, back up to \
                 a new URL, or pass --accept-loss={}",
                last.id, METADATA[0]
            );
            return Err(ArchiveError::refused(bucket, reason));
        }
        if self.is_partial {
            return Ok(());
        }
        let dirs = last.log_dirs.iter().filter(|dir| !run.log_dirs.contains(dir));
        let dirs = dirs.map(|dir| dir.display().to_string());
        let mut lost: Vec<_> = dirs.map(|dir| (self.options.acceptance(&[&dir]), dir)).collect();
        if has_begun_again {
            lost.push((metadata, "the end of the metadata log".to_owned()));
        } else if last.metadata_end.is_some() && run.metadata_end.is_none() {
            lost.push((metadata, "the metadata log".to_owned()));
        }
        for (accept, item) in &lost {
            let report =
                BackupRun::newest(bucket, |it| it.id <= last.id || it.lacks.contains(item));
            if accept.covers(findings.tolerate(report)?.flatten().is_some_and(|it| it.id > last.id))
            {
                findings.add(
                    FindingKind::AcceptedLoss,
                    bucket,
                    format!("accepted the loss of {item}"),
                );
                continue;
            }
            let text = format!(
                "this run lacks {item}, which run {} has, so `restore --node` will not use it; \
                 check --config, the permissions and the broker's log, or \
                 pass --accept-loss to a later run",
                last.id
            );
            findings.add(FindingKind::VanishedDirectory, bucket, text);
            run.is_partial = true;
        }
        run.lacks = lost.into_iter().map(|it| it.1).collect();
        Ok(())
    }

    /// Returns whether the node knows none of a run's topics. On a controller or a newly
    /// formatted disk, that does not prove their deletion.
    fn lacks_all_topics_of(&self, last: &BackupRun) -> bool {
        let saved: BTreeSet<_> = last.partitions.iter().map(|it| it.id.topic_id).collect();
        let mut present = self.partitions.iter().filter_map(|it| stored_topic_id(&it.path));
        !(saved.iter().all(|it| *it == NO_TOPIC_ID)
            || present.any(|it| saved.contains(&it))
            || self.node.metadata_log().is_some_and(|it| knows_any(it, &saved)))
    }

    fn compare_partitions(
        &self,
        run: &mut BackupRun,
        last: Option<&BackupRun>,
        bucket: &Bucket,
        findings: &mut Findings,
    ) -> Result<()> {
        let topics = &self.options.topics;
        let present: BTreeSet<_> = self.partitions.iter().map(name_of).collect();
        let is_absent = |id: &PartitionId| {
            (topics.is_empty() || topics.contains(&id.topic)) && !present.contains(&id.name())
        };
        let Some((log, node_id)) = self.node.metadata_log().zip(self.node.node_id()) else {
            for gone in last.iter().flat_map(|it| &it.partitions).filter(|it| is_absent(&it.id)) {
                let text = "it is no longer on this node; its generations stay in the bucket";
                findings.add(FindingKind::NotCopied, gone.id.name(), text);
            }
            return Ok(());
        };
        let mut absent = Vec::new();
        for topic in log.image().topics() {
            let own = topic.partitions().filter(|it| {
                it.1.replicas.contains(&node_id) && !it.1.adding_replicas.contains(&node_id)
            });
            absent.extend(
                own.map(|it| PartitionId::new(topic.name(), topic.id(), it.0)).filter(is_absent),
            );
        }
        if absent.is_empty() {
            return Ok(());
        }
        let newest = findings.tolerate(BackupRun::newest(bucket, |_| true))?.flatten();
        let (mut saved, mut reported) = (BTreeSet::new(), BTreeSet::new());
        for earlier in last.into_iter().chain(&newest) {
            let is_read: Vec<_> =
                earlier.log_dirs.iter().map(|it| run.log_dirs.contains(it)).collect();
            saved.extend(
                earlier.partitions.iter().filter(|it| is_read[it.log_dir]).map(|it| &it.id),
            );
            reported.extend(earlier.failed.iter().filter(|_| is_read.contains(&true)));
        }
        for id in absent.extract_if(.., |id| saved.contains(id) || reported.contains(&id.name())) {
            let name = id.name();
            if self.options.acceptance(&[&id.topic, &name]).covers(reported.contains(&name)) {
                findings.add(FindingKind::AcceptedLoss, name, "accepted the loss of its directory");
                continue;
            }
            let text = "the metadata log assigns it to this node, but its directory is gone or \
                        unreadable; its last run stays until you pass --accept-loss to a later run";
            findings.add(FindingKind::VanishedDirectory, &name, text);
            run.failed.push(name);
        }
        if !absent.is_empty() {
            // They can be new, or on a disk that has its own backup.
            let names = some_of(absent.iter().map(PartitionId::name));
            let text = format!("not found, although assigned to this node: {names}");
            findings.add(FindingKind::NotCopied, log.path().display(), text);
        }
        Ok(())
    }
}
