//! Chooses among the incarnations of a topic that was deleted and created again.

use alluvium_log_manager::{Offset, Timestamp};

use super::RestoreSource;
use crate::archive::generation::NO_TOPIC_ID;
use crate::archive::identity::cluster_id;
use crate::archive::listing::Listing;
use crate::archive::view::list_topic_ids;
use crate::archive::{ArchiveError, ArchivedLog, FindingKind, Findings, Result};
use crate::{ObjectKind, PartitionId};

/// The evidence that a topic ID is the current one, the strongest first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Recency {
    /// The end of a metadata log that is longer than the saved one, in a run that has the topic.
    later_metadata: Option<i64>,
    is_in_metadata: bool,
    run: Option<Timestamp>,
    upload: Option<Timestamp>,
}

impl RestoreSource {
    /// Returns those of the sorted `ids` whose topics had no successor at the last backup.
    pub(super) fn current_incarnations(
        &self,
        ids: &[PartitionId],
        findings: &mut Findings,
    ) -> Result<Vec<PartitionId>> {
        let topics = ids.chunk_by(|a, b| a.topic == b.topic);
        Ok(topics.map(|it| self.incarnation(it, findings)).collect::<Result<Vec<_>>>()?.concat())
    }

    fn incarnation<'a>(
        &self,
        topic: &'a [PartitionId],
        findings: &mut Findings,
    ) -> Result<&'a [PartitionId]> {
        let (first, name) = (&topic[0], &topic[0].topic);
        let is_exempt = self.names_topic_id || first.topic_id == NO_TOPIC_ID;
        let live = self.image().and_then(|it| Some(it.topic(name)?.id())).filter(|_| !is_exempt);
        if topic.iter().all(|it| it.topic_id == live.unwrap_or(first.topic_id)) {
            return Ok(topic);
        }
        let each = topic.chunk_by(|a, b| a.topic_id == b.topic_id);
        let mut ranked =
            each.map(|ids| Ok((self.survey(ids)?, ids))).collect::<Result<Vec<_>>>()?;
        ranked.sort();
        let ((recency, bytes), newest) = ranked[ranked.len() - 1];
        let (earlier, id) = (&ranked[..ranked.len() - 1], newest[0].topic_id);
        let refuse = |reason| Err(ArchiveError::refused(self.locations[0].bucket(), reason));
        let is_superseded = live.is_some_and(|it| it != id) && recency.later_metadata.is_none();
        if !is_superseded && earlier.iter().any(|it| it.0.0 == recency) {
            return refuse(list_topic_ids(topic));
        }
        let sizes =
            ranked.iter().map(|((_, bytes), ids)| format!("{} ({bytes} bytes)", ids[0].topic_id));
        let choices = format!(
            "the backups have, oldest first, {}; see --topic-id and --run",
            sizes.collect::<Vec<_>>().join(", ")
        );
        let mut chosen = if is_superseded { &[] } else { newest };
        // An operator who names the topic may have re-created it only to restore its predecessor.
        if self.options.names_topics()
            && (is_superseded || bytes == 0)
            && let Some((_, old)) = ranked.iter().rfind(|it| it.0.1 > 0)
        {
            if !self.undoes_deletion(if is_superseded { old } else { newest })? {
                return refuse(format!(
                    "topic {name} was deleted and created again, and the backups have no records \
                     of the new one; pass --run, or restore the deleted one alone with \
                     --topic-id {}",
                    old[0].topic_id
                ));
            }
            chosen = old;
        }
        let used = chosen.first().map_or("no ID".into(), |it| it.topic_id.to_string());
        let text = format!("it was deleted and created again; using {used}; {choices}");
        findings.add(FindingKind::RecreatedTopic, name, text);
        Ok(chosen)
    }

    /// Returns whether the destination is the old cluster, and has lost none of `partitions`.
    /// Restoring the empty successor would then change nothing. A script has no destination.
    fn undoes_deletion(&self, partitions: &[PartitionId]) -> Result<bool> {
        let dirs = &self.options.dirs;
        if dirs.is_empty() {
            return Ok(true);
        }
        let node = self.options.read_node(dirs)?;
        let cluster = cluster_id(&node);
        let is_lost = |id: &PartitionId| {
            let topic = node.metadata_log().and_then(|it| it.image().topic(&id.topic));
            // A newly formatted disk has no evidence that the replica belongs elsewhere.
            let may_be_assigned = topic.zip(node.node_id()).is_none_or(|(it, own)| {
                it.id() == id.topic_id
                    && it.partition(id.partition).is_some_and(|it| it.replicas.contains(&own))
            });
            may_be_assigned && node.log_dirs().iter().all(|it| !it.path().join(id.name()).exists())
        };
        let is_same =
            cluster.is_some() && self.locations[0].runs.iter().any(|it| it.cluster_id == cluster);
        Ok(is_same && !partitions.iter().any(is_lost))
    }

    /// Returns the recency of one incarnation, and the size of its batches in all backups.
    fn survey(&self, ids: &[PartitionId]) -> Result<(Recency, u64)> {
        let saved_end = self.metadata.as_ref().map(|it| it.log.end_offset().get());
        let is_in_metadata =
            self.image().is_some_and(|it| it.topic_by_id(ids[0].topic_id).is_some());
        let (mut recency, mut bytes) = (Recency::default(), 0);
        for location in &self.locations {
            for id in ids.iter().filter(|id| location.has(id)) {
                let (bucket, run) = (location.bucket(), location.run_of(id).map(|it| it.0));
                let listing = Listing::read(bucket, id)?;
                bytes += listing
                    .segments
                    .values()
                    .flatten()
                    .filter(|it| it.0 == ObjectKind::Log)
                    .map(|it| it.1)
                    .sum::<u64>();
                recency = recency.max(Recency {
                    later_metadata: run
                        .and_then(|it| it.metadata_end)
                        .filter(|it| Some(*it) > saved_end),
                    is_in_metadata,
                    run: run.map(|it| it.started),
                    upload: listing.last_upload(bucket, id)?,
                });
            }
        }
        Ok((recency, bytes))
    }

    /// Returns the partitions of deleted topics from which `log` was restored.
    pub(super) fn originals_of(&self, log: &ArchivedLog) -> Result<Vec<PartitionId>> {
        let (own, mut found) = (&log.id, Vec::new());
        for location in &self.locations {
            let namesakes = location.view.ids.iter().filter(|it| {
                it.partition == own.partition
                    && it.topic_id != own.topic_id
                    && it.topic == own.topic
            });
            for id in namesakes {
                let other = location.log(id, &mut Findings::default())?;
                // A restore changes producer IDs and leader epochs, but no offset or timestamp.
                let Some(batch) = first_batch(log, other.offsets().start)? else { continue };
                if first_batch(&other, batch.0)? == Some(batch) {
                    found.push(id.clone());
                }
            }
        }
        Ok(found)
    }
}

/// Returns the last offset and the timestamp of the first batch that reaches `from`.
fn first_batch(log: &ArchivedLog, from: Offset) -> Result<Option<(Offset, Option<Timestamp>)>> {
    let Some(extent) = log.extents().iter().find(|it| it.offsets.end > from) else {
        return Ok(None);
    };
    let found = log.find_batch(extent, |it| it.last_offset >= from)?;
    Ok(found.map(|it| (it.last_offset, it.max_timestamp)))
}
