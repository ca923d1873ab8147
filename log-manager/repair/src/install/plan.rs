//! Compares a new partition with what the node knows.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use alluvium_metadata::{InternalLog, MetadataImage, PartitionImage, TopicImage};
use alluvium_node::{LogConfig, LogDir, MetadataLog, NodeKind, PartitionPath};
use alluvium_record_format::{LeaderEpoch, Offset, Uuid};
use alluvium_recovery::{CheckpointKind, EpochEntry, TopicPartition, read_epochs};
use alluvium_segment::{Io, PartitionDirName, files};

use super::{InstallError, Installer, parent};
use crate::Partition;

/// What the source of a new partition says about it.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Incoming {
    /// The topic and partition.
    pub name: PartitionDirName,
    /// The log directory. By default, the one that the node has or expects the partition in.
    pub log_dir: Option<PathBuf>,
    /// The topic ID in the source.
    pub topic_id: Option<Uuid>,
    /// The topic ID that the operator requires.
    pub new_topic_id: Option<Uuid>,
    /// The ID of the source's Kafka cluster.
    pub cluster_id: Option<String>,
    /// The first offset to serve from the new segments.
    pub start: Offset,
    /// The source's checkpointed log start offset, which is lower if it is tiered.
    pub checkpoint: Option<Offset>,
    /// The source's leader epochs, including those of remote segments.
    pub epochs: Option<Vec<EpochEntry>>,
    /// Whether the source has earlier records in remote storage.
    pub is_tiered: bool,
    /// Whether the new partition brings any catalog of remote segments that its source has.
    pub keeps_catalog: bool,
    /// Whether the source may have continued, so that its open transactions have ended since.
    pub is_outdated: bool,
    /// Whether the partition is a spare copy, which the cluster need not know.
    pub is_spare: bool,
    /// Whether to set aside an existing partition that has records.
    pub replace: bool,
    /// The config to store with the partition, unless Kafka supplies it.
    pub config: Option<LogConfig>,
}

impl Incoming {
    /// Describes a partition about which nothing else is known.
    #[must_use]
    pub fn new(topic: &str, partition: i32) -> Self {
        Self {
            name: PartitionDirName::new(topic, partition),
            log_dir: None,
            topic_id: None,
            new_topic_id: None,
            cluster_id: None,
            start: Offset::default(),
            checkpoint: None,
            epochs: None,
            is_tiered: false,
            keeps_catalog: false,
            is_outdated: false,
            is_spare: false,
            replace: false,
            config: None,
        }
    }
}

/// Where a partition goes, and how it is adapted.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::partial_pub_fields, reason = "the other fields only guide the installer")]
pub struct Plan {
    /// The partition directory.
    pub path: PathBuf,
    /// The topic ID that it gets.
    pub topic_id: Option<Uuid>,
    /// Whether that differs from the source's, which makes it another topic for Kafka.
    pub has_new_id: bool,
    /// Whether no other replica can have other records at the same offsets.
    pub is_only_copy: bool,
    /// The value to which higher leader epochs are lowered.
    pub max_epoch: Option<LeaderEpoch>,
    /// The log start offset, if the first records stay in remote storage.
    pub remote_start: Option<Offset>,
    /// The new path of the partition that was replaced.
    pub set_aside: Option<PathBuf>,
    /// The adaptations, and what the operator must still check.
    pub notes: Vec<String>,
    pub(super) name: PartitionDirName,
    pub(super) key: TopicPartition,
    pub(super) source_id: Option<Uuid>,
    pub(super) existing: Option<PathBuf>,
    pub(super) has_records: bool,
    /// The epochs of the offsets below [`Incoming::start`].
    pub(super) earlier_epochs: Vec<EpochEntry>,
}

impl Plan {
    pub(super) fn conflict(&self, reason: impl Into<String>) -> InstallError {
        InstallError::Conflict { partition: self.name.to_string(), reason: reason.into() }
    }
}

impl Installer {
    /// Returns what [`install`](Self::install) would do, or the reason that it would refuse.
    pub fn plan(&self, incoming: &Incoming) -> Result<Plan, InstallError> {
        self.plan_with(incoming, incoming.epochs.iter().flatten().last().map(|it| it.epoch))
    }

    /// Returns the path of the node's replica of a partition in any log directory.
    ///
    /// Fails if the node has two, or is moving it between log directories.
    pub fn find(&self, name: &PartitionDirName) -> Result<Option<PathBuf>, InstallError> {
        let paths = self.node.log_dirs().iter().map(|dir| dir.path().join(name.to_string()));
        let found: Vec<_> = paths.filter(|path| path.symlink_metadata().is_ok()).collect();
        let is_future = |it: &&PartitionPath| it.name().is_some_and(|it| it.to_current() == *name);
        let future = self.futures.iter().find(is_future).map(|it| it.path().to_path_buf());
        match found.get(1).cloned().or(future) {
            Some(other) => Err(InstallError::Conflict {
                partition: name.to_string(),
                reason: format!(
                    "{} is a second replica on this node; move it away",
                    other.display()
                ),
            }),
            None => Ok(found.into_iter().next()),
        }
    }

    pub(super) fn plan_with(
        &self,
        incoming: &Incoming,
        last_epoch: Option<LeaderEpoch>,
    ) -> Result<Plan, InstallError> {
        let (name, existing) = (incoming.name.clone(), self.find(&incoming.name)?);
        let has_records = existing.as_deref().is_some_and(|it| !is_unused(it));
        if let Some(path) = existing.clone().filter(|_| has_records && !incoming.replace) {
            return Err(InstallError::Exists(path));
        }
        let dir = incoming.log_dir.clone().or_else(|| Some(parent(existing.as_ref()?).into()));
        let dir = dir.or_else(|| self.assigned_dir(&name)).unwrap_or_else(|| self.dir.clone());
        let mut plan = Plan {
            path: dir.join(name.to_string()),
            topic_id: incoming.new_topic_id.or(incoming.topic_id),
            has_new_id: false,
            max_epoch: None,
            remote_start: None,
            set_aside: None,
            notes: Vec::new(),
            key: TopicPartition::new(&*name.topic, name.partition),
            name,
            source_id: incoming.topic_id,
            existing,
            has_records,
            is_only_copy: false,
            earlier_epochs: Vec::new(),
        };
        if InternalLog::of_topic(&plan.name.topic) != Some(InternalLog::ClusterMetadata) {
            self.choose_topic_id(incoming, &mut plan)?;
            if !self.is_kafka() {
                super::remote::check_catalog(incoming, &mut plan)?;
            }
            self.keep_remote_tier(incoming, &mut plan)?;
            self.check_assignment(incoming, &mut plan, last_epoch)?;
        }
        Ok(plan)
    }

    /// Returns the cluster's metadata, unless part of it is unreadable and so it may be outdated.
    pub(super) fn image(&self) -> Option<&MetadataImage> {
        self.node.metadata_log().filter(|log| log.problems().is_empty()).map(MetadataLog::image)
    }

    /// Returns the assignment of a partition in the metadata log.
    pub(super) fn assignment(&self, name: &PartitionDirName) -> Option<&PartitionImage> {
        self.image()?.topic(&name.topic)?.partition(name.partition)
    }

    fn assigned_dir(&self, name: &PartitionDirName) -> Option<PathBuf> {
        let (assigned, node) = (self.assignment(name)?, self.node.node_id()?);
        let id = assigned.directories.get(assigned.replicas.iter().position(|it| *it == node)?)?;
        let mut dirs = self.node.log_dirs().iter();
        dirs.find(|dir| dir.directory_id() == Some(*id)).map(|dir| dir.path().into())
    }

    fn choose_topic_id(&self, incoming: &Incoming, plan: &mut Plan) -> Result<(), InstallError> {
        let (log, name) = (self.image(), plan.name.to_string());
        let known = log.and_then(|it| it.topic(&plan.name.topic)).map(TopicImage::id);
        let is_internal = InternalLog::of_topic(&plan.name.topic).is_some();
        // The standalone broker also serves topics that the metadata log lacks.
        let is_optional = incoming.is_spare || self.dir.join(files::BROKER_TOPICS).exists();
        let cluster = LogDir::new(&self.dir)
            .identity()
            .and_then(|it| it.cluster_id)
            .filter(|_| self.is_kafka());
        let is_foreign = cluster.zip(incoming.cluster_id.as_ref()).is_some_and(|it| it.0 != *it.1);
        match (known, incoming.new_topic_id) {
            (Some(known), Some(given)) if known != given => {
                let reason = format!("the topic ID in the metadata log is {known}, not {given}");
                return Err(plan.conflict(reason));
            }
            (_, None)
                if is_internal
                    && incoming.topic_id.is_some()
                    && !is_optional
                    && (is_foreign || (log.is_some() && known != incoming.topic_id)) =>
            {
                return Err(InstallError::Internal(name));
            }
            (Some(_), _) => plan.topic_id = known,
            (None, None) if log.is_some() && !is_optional => {
                return Err(InstallError::NotCreated(name));
            }
            (None, None) if is_foreign && !is_optional => {
                return Err(plan.conflict(
                    "this disk belongs to another cluster, and no intact metadata log was found; \
                     pass --config or --metadata-log-dir, or the topic ID",
                ));
            }
            (None, _) if log.is_some() => {
                plan.notes.push("not in the metadata log, so Kafka will set it aside".into());
            }
            (None, _) if self.node.kind() == NodeKind::Kraft => plan.notes.push(
                "the topic ID and leader epoch were not checked, because no intact metadata log \
                 was found; see --config"
                    .into(),
            ),
            (None, _) => {}
        }
        plan.has_new_id = plan.topic_id != incoming.topic_id;
        if let Some((old, new)) = incoming.topic_id.zip(plan.topic_id).filter(|_| plan.has_new_id) {
            plan.notes.push(format!("topic ID {old} becomes {new}"));
        }
        Ok(())
    }

    /// Keeps the log start offset and the leader epochs of remote segments. Kafka deletes every
    /// remote segment below either.
    fn keep_remote_tier(&self, incoming: &Incoming, plan: &mut Plan) -> Result<(), InstallError> {
        let start = incoming.start;
        let below = |epochs: &[EpochEntry]| {
            epochs.iter().filter(|it| it.start_offset < start).copied().collect()
        };
        if plan.has_new_id && incoming.topic_id.is_some() {
            if incoming.is_tiered {
                let text = format!(
                    "records below offset {start} are left out: \
                     they are in the old topic's remote storage, which `restore --tiered` reads"
                );
                plan.notes.push(text);
            }
            return Ok(());
        }
        plan.earlier_epochs = incoming
            .epochs
            .as_deref()
            .filter(|_| incoming.is_tiered)
            .map(below)
            .unwrap_or_default();
        let old = plan.existing.as_ref().unwrap_or(&plan.path);
        let is_tiered_here =
            self.is_kafka() && self.node.config(&PartitionPath::resolve(old)?).is_tiered();
        // A store that is restored without its remote segments becomes a local log.
        let is_kafkas =
            self.is_kafka() || incoming.cluster_id.is_some() || incoming.config.is_none();
        if start.get() == 0 || !(is_tiered_here || (incoming.is_tiered && is_kafkas)) {
            return Ok(());
        }
        let starts = LogDir::new(parent(old)).checkpoint(&Io::new(), CheckpointKind::LogStart)?;
        let remote_start =
            incoming.checkpoint.or_else(|| starts.offset(&plan.key)).unwrap_or_default();
        if remote_start >= start {
            return Ok(());
        }
        plan.remote_start = Some(remote_start);
        plan.earlier_epochs = match (&incoming.epochs, read_epochs(&Io::new(), old)) {
            (Some(epochs), _) => below(epochs),
            (None, Ok(epochs)) if plan.has_records => below(&epochs),
            (None, _) => {
                return Err(plan.conflict(format!(
                    "the topic is tiered, but the source lacks the leader epochs below offset \
                     {start}, so Kafka would delete the remote segments; keep the old partition \
                     in place, and pass --replace"
                )));
            }
        };
        Ok(())
    }

    fn check_assignment(
        &self,
        incoming: &Incoming,
        plan: &mut Plan,
        last_epoch: Option<LeaderEpoch>,
    ) -> Result<(), InstallError> {
        plan.is_only_copy = plan.has_new_id;
        let lower_to = |plan: &mut Plan, epoch| {
            if let Some(last) = last_epoch.filter(|last| *last > epoch) {
                plan.max_epoch = Some(epoch);
                plan.notes.push(format!("leader epochs up to {last} are lowered to {epoch}"));
            }
        };
        // Epoch 0 is valid in any cluster, and does not depend on when each replica was stopped.
        if plan.has_new_id && self.assignment(&plan.name).is_none_or(|it| it.replicas.len() > 1) {
            lower_to(plan, LeaderEpoch::new(0));
        }
        let topic = self.image().and_then(|it| it.topic(&plan.name.topic));
        let Some(assigned) = self.assignment(&plan.name) else {
            let has_others = topic.is_some_and(|it| it.partitions().next().is_some());
            let missing = InstallError::NotCreated(plan.name.to_string());
            return if has_others && !incoming.is_spare { Err(missing) } else { Ok(()) };
        };
        let (replicas, epoch) = (&assigned.replicas, assigned.leader_epoch);
        if self.node.node_id().is_some_and(|id| !replicas.contains(&id)) && !incoming.is_spare {
            return Err(InstallError::NotAssigned(plan.name.to_string(), replicas.clone()));
        }
        plan.is_only_copy |= replicas.len() == 1;
        if plan.has_new_id && replicas.len() > 1 {
            plan.notes.push(format!(
                "install the same records on all of nodes {replicas:?} before you start any of \
                 them; a follower truncates its log to match an empty leader"
            ));
        }
        let Some(last) = last_epoch.filter(|last| *last > epoch && plan.max_epoch.is_none()) else {
            return Ok(());
        };
        let is_tiered = self.node.topic_config(&plan.name.topic).is_tiered();
        if !plan.has_new_id && (!plan.is_only_copy || is_tiered) {
            return Err(plan.conflict(format!(
                "it has leader epoch {last}, but the metadata log has only reached {epoch}; \
                 point --metadata-log-dir at a controller's copy, or restore without --tiered"
            )));
        }
        lower_to(plan, epoch);
        Ok(())
    }
}

/// Returns whether a partition is as a broker creates it: it has never held a record.
fn is_unused(path: &Path) -> bool {
    let is_state = |name: &std::ffi::OsStr| {
        let own = [files::STORED_CONFIG, files::GAP_LEDGER, files::FIRST_SEGMENT, files::ONLY_COPY];
        name.to_str().is_some_and(|it| crate::is_state_file(it) || own.contains(&it))
    };
    // A new catalog of remote segments has only its header line.
    let is_new_catalog = |path: &Path| {
        path.ends_with(files::REMOTE_CATALOG)
            && File::open(path).is_ok_and(|it| BufReader::new(it).split(b'\n').nth(1).is_none())
    };
    !path.is_symlink()
        && Partition::read(path).is_ok_and(|it| {
            it.suffixed.is_empty()
                && it.others.iter().all(|file| is_state(&file.name) || is_new_catalog(&file.path))
                && it.logs().all(|(files, log)| files.base.get() == 0 && log.bytes == 0)
        })
}
