//! The operator's choices for a restore, and the limits that they put on a log.

use std::collections::BTreeSet;
use std::path::PathBuf;

use alluvium_log_manager::node::{DirKind, Node, NodeOptions, ServerProperties};
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::InstallError;
use alluvium_log_manager::{Offset, Timestamp};
use alluvium_record_format::Uuid;

use crate::PartitionId;
use crate::archive::FindingKind::{self, Limit};
use crate::archive::identity::unlisted;
use crate::archive::{ArchiveError, ArchivedLog, Findings, Result, RunChoice, ViewOptions};

/// What a restore does with a partition that already has records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExistingPartition {
    /// Fails for that partition. The restore of a whole node skips it.
    #[default]
    Refuse,
    /// Leaves it alone.
    Skip,
    /// Keeps it as a stray directory.
    Replace,
}

/// What to restore, and where.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// The run and the partitions.
    pub view: ViewOptions,
    /// The destination's log directories. For a whole node, the backed-up paths by default.
    pub dirs: Vec<PathBuf>,
    /// The destination's `server.properties`.
    pub server: Option<ServerProperties>,
    /// Further options for reading the destination, such as the location of its metadata log.
    pub destination: NodeOptions,
    /// Whether to restore all that a node lacks, with its identity and metadata log.
    pub whole_node: bool,
    /// For a whole node, the only partitions to install, such as `orders-0`. Replication refills
    /// the others.
    pub only: Option<BTreeSet<String>>,
    /// The treatment of partitions that have records.
    pub existing: ExistingPartition,
    /// The first offset.
    pub from_offset: Option<Offset>,
    /// The last offset, inclusive. A batch that extends past it is left out.
    pub to_offset: Option<Offset>,
    /// Each log ends before its first batch with a later timestamp.
    pub to_time: Option<Timestamp>,
    /// The topic ID to write, if the destination has no metadata log.
    pub new_topic_id: Option<Uuid>,
    /// Topic configs that replace the saved ones.
    pub settings: Vec<(String, String)>,
    /// The [choices](FindingKind::CHOICES) that the operator has made.
    pub accepted: Vec<FindingKind>,
}

impl RestoreOptions {
    pub(crate) const fn names_topics(&self) -> bool {
        !self.view.selection.topics.is_empty()
    }

    /// Returns the options for reading `dirs`. The config adds its other directories only if it
    /// lists these, so that a restore into any other place leaves the broker's disks alone.
    pub(crate) fn node_options(&self, dirs: &[PathBuf]) -> NodeOptions {
        const OF_HOST: [&str; 5] =
            ["log.dirs", "log.dir", "metadata.log.dir", "process.roles", "zookeeper.connect"];
        let options = self.destination.clone().log_dirs(dirs.iter().cloned());
        match &self.server {
            Some(server) if unlisted(server, dirs).is_some() => options
                .server_properties(server.iter().filter(|it| !OF_HOST.contains(&it.0)).collect()),
            Some(server) => options.server_properties(server.clone()),
            None => options,
        }
    }

    pub(crate) fn read_node(&self, dirs: &[PathBuf]) -> Result<Node> {
        Ok(self.node_options(dirs).open_dirs(dirs).map_err(InstallError::from)?)
    }

    pub(super) fn check(&self, backups: usize) -> Result<()> {
        let view = &self.view;
        let has_number = matches!(view.run, Some(RunChoice::Id(_))) || view.generation.is_some();
        let (option, reason) = if backups == 0 {
            ("URL", "a restore needs at least one backup")
        } else if backups > 1 && has_number {
            ("--run", "runs and generations count separately in each backup; pass a time")
        } else if self.whole_node && (view.is_narrowed() || self.names_topics()) {
            ("--node", "it restores a whole run; choose it with `--run`")
        } else if self.only.is_some() && !self.whole_node {
            ("--only", "it requires `--node`; otherwise use `--topic` and `--partition`")
        } else {
            return Ok(());
        };
        Err(ArchiveError::refused(option, reason))
    }

    pub(super) fn check_partitions(&self, ids: &[PartitionId]) -> Result<()> {
        for dir in &self.dirs {
            let has_segments = matches!(DirKind::of(dir), Ok(DirKind::Partition))
                && Partition::read(dir)?.logs().next().is_some();
            if has_segments || ids.iter().any(|id| dir.ends_with(id.name())) {
                let reason = "it is a partition directory; pass its parent";
                return Err(ArchiveError::refused(dir.display(), reason));
            }
        }
        if self.new_topic_id.is_some() && ids.iter().any(|id| id.topic != ids[0].topic) {
            let reason = "it requires a single topic; pass `--topic`";
            return Err(ArchiveError::refused("--set-topic-id", reason));
        }
        if self.from_offset.or(self.to_offset).is_some() && ids.len() > 1 {
            let option = if self.to_offset.is_some() { "--to-offset" } else { "--from-offset" };
            let reason = "it requires a single partition; pass `--topic` and `--partition`";
            return Err(ArchiveError::refused(option, reason));
        }
        Ok(())
    }

    /// Applies the offset and time limits.
    pub(crate) fn limit(&self, log: &mut ArchivedLog, findings: &mut Findings) -> Result<()> {
        let (name, whole) = (log.name(), log.offsets());
        if let Some(from) = self.from_offset {
            log.narrow(from..Offset::MAX);
        }
        let end = match self.to_time {
            Some(time) => log.first_after(time)?,
            None => self.to_offset.map(|last| Offset::new(last.get().saturating_add(1))),
        };
        if let Some((end, time)) = end.zip(self.to_time)
            && let Some(early) = log.first_not_after(end, time)?
        {
            let text = format!(
                "--to-time stops at offset {end}, but timestamps are out of order: offset {early} \
                 is early enough again; see --to-offset"
            );
            findings.add(Limit, &name, text);
        }
        if let Some(end) = end {
            log.end_before(end)?;
        }
        let held = format!("the bucket holds offsets {} to {}", whole.start, whole.end);
        if log.offsets().is_empty() && !whole.is_empty() {
            // A partition that was still empty at the requested time is a valid result.
            if self.to_time.is_none() || log.offsets().end > Offset::new(0) {
                let reason = format!("no whole batch is within the limits: {held}; see --run");
                return Err(ArchiveError::refused(log.url(), reason));
            }
            findings.add(Limit, &name, "the result is empty: every record is later than --to-time");
        }
        if end > Some(whole.end) {
            findings.add(Limit, name, format!("--to-offset is past the end: {held}"));
        }
        Ok(())
    }
}
