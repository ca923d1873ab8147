//! The list of file and checkpoint changes that a dry run prints.

use std::fmt;
use std::path::Path;

use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::repair::Partition;
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, LoadPlan, TopicPartition};
use alluvium_segment::{FileKind, SegmentFileName};

use crate::console::Console;
use crate::live;

/// A new value for one partition's entry in a checkpoint file.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointChange {
    pub(crate) kind: CheckpointKind,
    pub(crate) key: TopicPartition,
    pub(crate) from: Option<Offset>,
    pub(crate) to: Offset,
}

impl fmt::Display for CheckpointChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "set {} to {} in {}", self.key, self.to, self.kind.file_name())?;
        self.from.map_or(Ok(()), |from| write!(f, " (was {from})"))
    }
}

/// Planned changes to one partition, each a phrase that starts with a verb.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes(Vec<String>);

impl Changes {
    /// Lists the repairs that opening the log makes.
    pub(crate) fn of_load(partition: &Partition, plan: &LoadPlan) -> Self {
        let mut changes = Self::default();
        changes.extend(live::report(partition, plan).steps.iter().map(|step| &step.change));
        changes.epochs(plan.epochs().is_dirty());
        changes
    }

    pub(crate) fn add(&mut self, change: impl fmt::Display) {
        self.0.push(change.to_string());
    }

    pub(crate) fn extend(&mut self, changes: impl IntoIterator<Item = impl fmt::Display>) {
        self.0.extend(changes.into_iter().map(|change| change.to_string()));
    }

    /// Adds an action on a file of the partition.
    pub(crate) fn file(&mut self, verb: &str, path: &Path) {
        self.add(format_args!("{verb} {}", path.file_name().unwrap_or_default().display()));
    }

    /// Adds the creation of an empty active segment.
    pub(crate) fn new_segment(&mut self, base: Offset) {
        for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex] {
            self.add(format_args!("create {}", SegmentFileName::new(base, kind)));
        }
    }

    /// Adds the rewrite of the leader epochs, at most once.
    pub(crate) fn epochs(&mut self, are_changed: bool) {
        const REWRITE: &str = "rewrite leader-epoch-checkpoint";
        if are_changed && self.0.iter().all(|line| line != REWRITE) {
            self.add(REWRITE);
        }
    }

    /// Adds the update of a standalone log's state file, which follows any other change.
    pub(crate) fn state_file(&mut self, partition: &Partition) {
        if partition.has_state_file() && !self.0.is_empty() {
            self.add(format_args!("update {}", LogState::FILE_NAME));
        }
    }

    pub(crate) fn lines(&self) -> &[String] {
        &self.0
    }

    pub(crate) fn print(&self, is_dry_run: bool, console: &mut Console) {
        let would = if is_dry_run { "would " } else { "" };
        for line in &self.0 {
            console.print(format_args!("  {would}{line}\n"));
        }
    }
}
