//! The manifest that names one backup of a node: `docs/format/backup.md`.

use std::collections::BTreeSet;
use std::iter;
use std::path::{Path, PathBuf};
use std::str::Lines;

use alluvium_log_manager::Timestamp;
use alluvium_log_manager::node::{LogDir, Node};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::identity::{cluster_of, known_voters, real_path};
use super::lines::{VERSION, read_lines, write_lines};
use super::node_files::{self, NodeFile};
use super::{BackupSummary, Result};
use crate::error::Fault;
use crate::json::{self, invalid};
use crate::{Bucket, PartitionId};

const RUNS: &str = "alluvium-runs";

/// One backup of a node, or of some of its topics.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::partial_pub_fields, reason = "only a restore needs the layout of the files")]
pub struct BackupRun {
    /// The number of the run, from 1.
    pub id: u32,
    /// When it began. It has every record that was written before.
    pub started: Timestamp,
    /// When it ended.
    pub finished: Timestamp,
    /// The ID of the Kafka cluster.
    pub cluster_id: Option<String>,
    /// The ID of the node.
    pub node_id: Option<i32>,
    /// The end offset of the metadata log when the run began.
    pub metadata_end: Option<i64>,
    /// Whether the node was a voter of the metadata quorum, as far as its disk shows.
    pub is_controller: bool,
    /// The absolute paths of the log directories, and of a separate metadata log directory.
    pub log_dirs: Vec<PathBuf>,
    /// Whether the run was limited to some topics or partitions.
    pub is_partial: bool,
    /// The partitions, in the order in which they were copied.
    pub partitions: Vec<RunPartition>,
    /// The partitions and directories that could not be copied.
    pub failed: Vec<String>,
    /// The partitions in which a transaction may have another outcome than in the rest of the run.
    pub split: Vec<String>,
    /// The log directories and metadata that the run found to be lost since its predecessor.
    pub(super) lacks: Vec<String>,
    pub(super) files: Vec<NodeFile>,
}

/// A partition in a [`BackupRun`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RunPartition {
    /// The partition.
    pub id: PartitionId,
    /// The generation that holds its state.
    pub generation: u32,
    /// Its index in [`BackupRun::log_dirs`].
    pub log_dir: usize,
    /// The size of its batches.
    pub bytes: u64,
    /// Whether the generation records a [`Loss`](super::Loss).
    pub has_loss: bool,
}

impl BackupRun {
    /// Begins a run. Nothing is written before [`commit`](Self::commit).
    #[must_use]
    pub(super) fn begin(node: &Node, is_partial: bool) -> Self {
        let metadata_dir = node.metadata_log().and_then(|it| it.path().parent());
        let mut log_dirs = Vec::new();
        for dir in node.log_dirs().iter().map(LogDir::path).chain(metadata_dir).map(real_path) {
            if !log_dirs.contains(&dir) {
                log_dirs.push(dir);
            }
        }
        let now = SystemClock.now();
        Self {
            id: 0,
            started: now,
            finished: now,
            cluster_id: cluster_of(node),
            node_id: node.node_id(),
            metadata_end: node.metadata_log().map(|it| it.end_offset().get()),
            is_controller: is_controller(node).unwrap_or(false),
            log_dirs,
            is_partial,
            partitions: Vec::new(),
            failed: Vec::new(),
            split: Vec::new(),
            lacks: Vec::new(),
            files: Vec::new(),
        }
    }

    /// Returns the last run over whole log directories that had one of this run's.
    pub(super) fn predecessor(&self, bucket: &Bucket) -> Result<Option<Self>> {
        let is_shared = |run: &Self| run.log_dirs.iter().any(|dir| self.log_dirs.contains(dir));
        Self::newest(bucket, |run| !run.is_partial && is_shared(run))
    }

    /// Returns a topic's place in a run. Lower values are copied first.
    ///
    /// Commits precede the records, so that none lies past a restored log end. Producer epochs and
    /// remote segments follow them, so that the coordinators know all that the logs refer to.
    #[must_use]
    pub(super) fn order(topic: &str) -> u8 {
        match topic {
            "__consumer_offsets" | "__share_group_state" => 0,
            "__transaction_state" | "__remote_log_metadata" => 2,
            _ => 1,
        }
    }

    /// Adds a partition that was copied from `log_dir`.
    pub(super) fn add(&mut self, log_dir: &Path, summary: &BackupSummary) {
        let log_dir = self.log_dirs.iter().position(|it| *it == real_path(log_dir)).unwrap_or(0);
        self.partitions.extend(summary.partition.clone().map(|id| RunPartition {
            id,
            generation: summary.generation,
            log_dir,
            bytes: summary.bytes,
            has_loss: !summary.losses.is_empty(),
        }));
    }

    /// Copies the identity files and the metadata log, and returns the uploaded bytes. Call it
    /// after the partitions, so that the metadata has all of their leader epochs and producer IDs.
    pub(super) fn add_node_files(
        &mut self,
        bucket: &Bucket,
        node: &Node,
        dry_run: bool,
    ) -> Result<u64> {
        let log = node.metadata_log().and_then(|it| it.path().parent()).map(real_path);
        let (files, uploaded) = node_files::copy(bucket, &self.log_dirs, log.as_deref(), dry_run)?;
        self.files = files;
        Ok(uploaded)
    }

    /// Returns whether the run has the node's `meta.properties`.
    #[must_use]
    pub fn has_identity(&self) -> bool {
        !self.files.is_empty()
    }

    /// Returns the index in [`log_dirs`](Self::log_dirs) of the metadata log, if the run has it.
    #[must_use]
    pub fn metadata_dir(&self) -> Option<usize> {
        self.files.iter().find(|it| it.is_metadata()).map(|it| it.dir)
    }

    /// Returns the size of the partitions and files.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        let partitions = self.partitions.iter().map(|it| it.bytes);
        partitions.chain(self.files.iter().map(NodeFile::size_bytes)).sum()
    }

    /// Returns the generation of a partition in this run.
    #[must_use]
    pub fn generation(&self, id: &PartitionId) -> Option<u32> {
        self.partitions.iter().find(|it| it.id == *id).map(|it| it.generation)
    }

    /// Gives the run the next ID, and writes its manifest.
    pub(super) fn commit(&mut self, bucket: &Bucket, dry_run: bool) -> Result<()> {
        self.id = Self::ids(bucket)?.last().map_or(1, |last| last.saturating_add(1));
        self.finished = SystemClock.now();
        let header = json::encode(&HeaderJson {
            cluster_id: self.cluster_id.clone(),
            controller: self.is_controller,
            failed: self.failed.clone(),
            finished: self.finished.get(),
            lacks: self.lacks.clone(),
            log_dirs: self.log_dirs.iter().map(|it| it.to_string_lossy().into()).collect(),
            metadata_end: self.metadata_end,
            node_id: self.node_id,
            partial: self.is_partial,
            split: self.split.clone(),
            started: self.started.get(),
            version: VERSION,
        });
        let partitions = self.partitions.iter().map(RunPartition::encode);
        let lines = iter::once(header).chain(partitions).chain(self.files.iter().map(json::encode));
        if dry_run { Ok(()) } else { write_lines(bucket, &key(self.id), lines) }
    }

    /// Returns the IDs of the runs in a bucket, oldest first.
    pub fn ids(bucket: &Bucket) -> Result<Vec<u32>> {
        Ok(super::listing::numbered(bucket, RUNS, key)?)
    }

    /// Returns the prefixes below the bucket's URL that have runs, such as one for each broker.
    pub(super) fn locations(bucket: &Bucket) -> Result<Vec<String>> {
        let (mut found, dir) = (BTreeSet::new(), format!("/{RUNS}/"));
        bucket.list("", |key, _| {
            found.extend(key.rsplit_once(&dir).map(|it| it.0.to_owned()));
            Ok(())
        })?;
        Ok(found.into_iter().collect())
    }

    /// Returns whether a local directory is a bucket with runs.
    #[must_use]
    pub fn is_location(dir: &Path) -> bool {
        dir.join(RUNS).is_dir()
    }

    /// Reads the manifest of a run.
    pub fn read(bucket: &Bucket, id: u32) -> Result<Self> {
        read_lines(bucket, &key(id), |header, lines| Self::parse(id, header, lines))
    }

    /// Returns the newest run that `is_match` accepts. Fails at a corrupt one, which could be it.
    pub fn newest(bucket: &Bucket, is_match: impl Fn(&Self) -> bool) -> Result<Option<Self>> {
        let mut runs = Self::ids(bucket)?.into_iter().rev().map(|id| Self::read(bucket, id));
        runs.find(|run| run.as_ref().map_or(true, &is_match)).transpose()
    }

    /// Returns the generations that the runs in a bucket need.
    pub(super) fn pinned(bucket: &Bucket) -> Result<BTreeSet<(PartitionId, u32)>> {
        let runs = Self::ids(bucket)?.into_iter().map(|id| Self::read(bucket, id));
        Ok(generations(&runs.collect::<Result<Vec<_>>>()?))
    }

    /// Returns whether this run had the scope of `older`, or a wider one.
    pub(super) fn repeats(&self, older: &Self) -> bool {
        let ids: BTreeSet<_> = self.partitions.iter().map(|it| &it.id).collect();
        let has_dirs = older.log_dirs.iter().all(|dir| self.log_dirs.contains(dir));
        let has_files = (self.has_identity() || !older.has_identity())
            && (self.metadata_dir().is_some() || older.metadata_dir().is_none());
        (&self.cluster_id, self.node_id) == (&older.cluster_id, older.node_id)
            && has_files
            && ((has_dirs && !self.is_partial)
                || older.partitions.iter().all(|it| ids.contains(&it.id)))
    }

    fn parse(id: u32, header: HeaderJson, lines: Lines<'_>) -> Result<Self, Fault> {
        let mut partitions = Vec::new();
        let mut files = Vec::new();
        for line in lines {
            let common: LineJson = json::parse(line)?;
            if common.dir >= header.log_dirs.len() {
                return Err(invalid("dir"));
            }
            match common.partition {
                Some(_) => partitions.push(RunPartition::parse(line)?),
                None => files.push(NodeFile::parse(line)?),
            }
        }
        Ok(Self {
            id,
            started: Timestamp::new(header.started),
            finished: Timestamp::new(header.finished),
            cluster_id: header.cluster_id,
            node_id: header.node_id,
            metadata_end: header.metadata_end,
            is_controller: header.controller,
            is_partial: header.partial,
            split: header.split,
            lacks: header.lacks,
            failed: header.failed,
            log_dirs: header.log_dirs.into_iter().map(PathBuf::from).collect(),
            partitions,
            files,
        })
    }
}

impl RunPartition {
    fn encode(&self) -> String {
        json::encode(&PartitionJson {
            bytes: self.bytes,
            dir: self.log_dir,
            generation: self.generation,
            loss: self.has_loss,
            partition: self.id.dir(),
        })
    }

    fn parse(line: &str) -> Result<Self, Fault> {
        let json: PartitionJson = json::parse(line)?;
        Ok(Self {
            id: PartitionId::parse(&json.partition).ok_or_else(|| invalid("partition"))?,
            generation: json.generation,
            log_dir: json.dir,
            bytes: json.bytes,
            has_loss: json.loss,
        })
    }
}

#[derive(Serialize, Deserialize)]
struct HeaderJson {
    cluster_id: Option<String>,
    #[serde(default)]
    controller: bool,
    failed: Vec<String>,
    finished: i64,
    #[serde(default)]
    lacks: Vec<String>,
    log_dirs: Vec<String>,
    metadata_end: Option<i64>,
    node_id: Option<i32>,
    #[serde(default)]
    partial: bool,
    #[serde(default)]
    split: Vec<String>,
    started: i64,
    version: u32,
}

/// Tells the line of a partition from that of a file.
#[derive(Deserialize)]
struct LineJson {
    dir: usize,
    partition: Option<IgnoredAny>,
}

#[derive(Serialize, Deserialize)]
struct PartitionJson {
    bytes: u64,
    dir: usize,
    generation: u32,
    #[serde(default)]
    loss: bool,
    partition: String,
}

fn is_controller(node: &Node) -> Option<bool> {
    let id = node.node_id()?;
    Some(known_voters(node.metadata_log()?.path(), Some(id)).contains(&id))
}

pub(super) fn key(id: u32) -> String {
    format!("{RUNS}/{id:010}.run")
}

pub(super) fn generations(runs: &[BackupRun]) -> BTreeSet<(PartitionId, u32)> {
    runs.iter().flat_map(|it| &it.partitions).map(|it| (it.id.clone(), it.generation)).collect()
}
