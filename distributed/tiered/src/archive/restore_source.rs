//! Finds the current partitions, configs and commits in the backups of a cluster.

mod commits;
mod copies;
mod incarnation;
mod location;
mod metadata;
mod omissions;
mod options;
mod topics;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use alluvium_log_manager::metadata::{InternalLog, MetadataImage};
use alluvium_segment::files::STORE_STATE_TOPIC;

pub use self::commits::GroupOffsets;
use self::location::Location;
pub(super) use self::metadata::{SavedMetadata, deleted_topics};
pub use self::options::{ExistingPartition, RestoreOptions};
pub use self::topics::SavedTopic;
use super::{ArchiveError, ArchivedLog, BackupRun, FindingKind, Findings, Result, Selection};
use crate::PartitionId;

/// The partitions that a restore takes from the backups of a node or a cluster.
///
/// [`RestorePlan`](super::RestorePlan) has an example.
#[derive(Debug)]
pub struct RestoreSource {
    pub(super) options: RestoreOptions,
    pub(super) locations: Vec<Location>,
    pub(super) ids: Vec<PartitionId>,
    /// The newest metadata log in the backups.
    pub(super) metadata: Option<SavedMetadata>,
    /// For a whole node, a newer metadata log in the backups of the other nodes.
    pub(super) later_metadata: Option<SavedMetadata>,
    /// The index of the location with each partition's current copy.
    origins: BTreeMap<PartitionId, usize>,
    /// Whether the URLs stand for all backups of a cluster.
    is_cluster: bool,
    /// Whether the options or the URL name one incarnation of a topic.
    names_topic_id: bool,
}

impl RestoreSource {
    /// Opens the backups at or below `urls`, and reports what they lack of their cluster.
    pub fn open(urls: &[&str], options: RestoreOptions, findings: &mut Findings) -> Result<Self> {
        let expanded = urls.iter().map(|it| location::expand(it, &options.view));
        let expanded = expanded.collect::<Result<Vec<_>>>()?.concat();
        options.check(expanded.len())?;
        let locations = expanded.iter().map(|it| Location::open(it, &options, findings));
        let locations = locations.collect::<Result<_>>()?;
        let ((ids, origins, metadata), is_cluster) = (Default::default(), expanded != urls[..1]);
        let names_topic_id =
            options.view.selection.topic_id.is_some() || Selection::split_url(urls[0]).is_some();
        let mut source = Self {
            options,
            locations,
            ids,
            metadata,
            later_metadata: None,
            origins,
            is_cluster,
            names_topic_id,
        };
        let others = source.check_locations()?;
        source.metadata = newest_metadata(&source.locations, findings)?;
        source.later_metadata = newest_metadata(&others, &mut Findings::default())?;
        source.choose_partitions(findings)?;
        source.options.check_partitions(&source.ids)?;
        if !source.options.view.is_narrowed() && !names_topic_id {
            source.report_omissions(findings);
        }
        Ok(source)
    }

    /// Refuses backups that do not belong together. For a whole node, keeps that of its ID, and
    /// returns those of its cluster that have newer metadata.
    fn check_locations(&mut self) -> Result<Vec<Location>> {
        let (options, url) = (&self.options, self.locations[0].bucket().to_string());
        let own = options.server.as_ref().and_then(|it| it.get("node.id")?.parse::<i32>().ok());
        let is_other =
            |it: &mut Location| options.whole_node && own.is_some() && it.node_id() != own;
        let mut others: Vec<_> = self.locations.extract_if(.., is_other).collect();
        let runs = self.locations.iter().filter_map(|it| it.runs.first());
        others.retain(|other| {
            runs.clone().zip(&other.runs).any(|(own, it)| {
                it.cluster_id == own.cluster_id && it.metadata_end > own.metadata_end
            })
        });
        let clusters: BTreeSet<_> = runs.map(|it| &it.cluster_id).collect();
        let reason = match self.locations.len() {
            0 => "no backup is of the node.id in --config",
            1 => return Ok(others),
            _ if options.whole_node => {
                "--node restores one backup; pass its URL alone, or --config"
            }
            _ if clusters.len() > 1 || clusters.contains(&None) => {
                "these backups are not of one Kafka cluster; restore them one at a time"
            }
            _ => return Ok(others),
        };
        Err(ArchiveError::refused(url, reason))
    }

    fn choose_partitions(&mut self, findings: &mut Findings) -> Result<()> {
        let (first, found) = (&self.locations[0], self.saved_ids());
        // A controller has no partitions.
        let mut ids = if self.options.whole_node {
            found
        } else {
            first.view.select(self.current_incarnations(&found, findings)?)?
        };
        // A backup of some logs must not replace the consumer positions of the others.
        let is_partial = !first.runs.is_empty() && first.runs.iter().all(|it| it.is_partial);
        if is_partial && !self.options.names_topics() && ids.len() > 1 {
            ids.retain(|it| it.topic != STORE_STATE_TOPIC);
        }
        if self.options.view.generation.is_some() && ids.len() > 1 {
            let text = "each partition counts its own generations, so --generation can mix the \
                        states of several runs; see --run";
            findings.add(FindingKind::SeveralCuts, first.bucket(), text);
        }
        for id in &ids {
            self.origins.insert(id.clone(), self.choose_copy(id, findings)?);
        }
        self.ids = ids;
        Ok(())
    }

    /// Returns the selected partitions in order.
    #[must_use]
    pub fn partitions(&self) -> &[PartitionId] {
        &self.ids
    }

    /// Removes a topic from the selection.
    pub fn exclude(&mut self, topic: &str) {
        self.ids.retain(|it| it.topic != topic);
    }

    /// Returns the options.
    #[must_use]
    pub const fn options(&self) -> &RestoreOptions {
        &self.options
    }

    /// Returns the run that the options name or imply, if there is one backup.
    #[must_use]
    pub fn run(&self) -> Option<&BackupRun> {
        self.locations[0].chosen().filter(|_| self.locations.len() == 1)
    }

    /// Returns the run with the current copy of a selected partition, unless it has left its node.
    #[must_use]
    pub fn run_of(&self, id: &PartitionId) -> Option<&BackupRun> {
        Some(self.locations[*self.origins.get(id)?].run_of(id)?.0)
    }

    /// Returns the saved state logs of an embedded store, each with those of `logs` whose consumer
    /// positions and limits it holds.
    pub fn store_states(
        &self,
        logs: &[PartitionId],
    ) -> Result<Vec<(ArchivedLog, Vec<PartitionId>)>> {
        self.locations[0].store_states(logs)
    }

    /// Returns the partitions of all incarnations of the selected topics, in order.
    fn saved_ids(&self) -> Vec<PartitionId> {
        let ids: BTreeSet<_> = self.locations.iter().flat_map(|it| &it.view.ids).collect();
        ids.into_iter().cloned().collect()
    }

    /// Returns the selected partitions, except those of Kafka's internal topics.
    pub(super) fn user_ids(&self) -> Vec<&PartitionId> {
        self.ids.iter().filter(|it| InternalLog::of_topic(&it.topic).is_none()).collect()
    }

    /// Returns the old cluster's metadata.
    pub(super) fn image(&self) -> Option<&MetadataImage> {
        self.metadata.as_ref().map(|it| it.log.image())
    }

    /// Returns the backup with the current copy of a selected partition.
    pub(super) fn origin(&self, id: &PartitionId) -> &Location {
        &self.locations[self.origins[id]]
    }
}

fn newest_metadata(
    locations: &[Location],
    findings: &mut Findings,
) -> Result<Option<SavedMetadata>> {
    let runs = locations.iter().flat_map(|it| it.runs.iter().map(move |run| (it, run)));
    let mut runs: Vec<_> = runs.collect();
    runs.sort_by_key(|it| Reverse((it.1.metadata_end, it.1.started)));
    for (location, run) in runs {
        if let Some(Some(saved)) = findings.tolerate(SavedMetadata::read(run, location.bucket()))? {
            return Ok(Some(saved));
        }
    }
    Ok(None)
}
