//! Keeps brokers from starting on the destination until every partition is restored.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use alluvium_log_manager::repair::install::UnfinishedRestore;
use alluvium_segment::files::UNFINISHED_RESTORE;

use crate::PartitionId;
use crate::archive::{FindingKind, Findings, Result, some_of};

/// The entry for the steps before and after the partitions.
pub(super) const OTHER_STEPS: &str = "(node files and commits)";

/// The marked log directories.
#[derive(Default)]
pub(super) struct Markers {
    dirs: BTreeSet<PathBuf>,
    /// The entries of this restore.
    own: BTreeSet<String>,
    /// What earlier restores have left unfinished.
    earlier: BTreeSet<String>,
    /// The entries that need not keep a broker away.
    pub(super) settled: BTreeSet<String>,
}

impl Markers {
    pub(super) fn new(ids: &[PartitionId], replaces: bool) -> Self {
        let own = ids.iter().map(|id| entry(id, replaces)).chain([OTHER_STEPS.into()]);
        Self { own: own.collect(), ..Self::default() }
    }

    /// Settles a partition. An unfinished replacement stays pending unless `is_replaced` is set.
    pub(super) fn settle(&mut self, id: &PartitionId, is_replaced: bool) {
        self.settled.extend([entry(id, false), entry(id, is_replaced)]);
    }

    /// Returns whether an earlier restore has left the replacement of this partition unfinished.
    pub(super) fn awaits_replacement(&self, id: &PartitionId) -> bool {
        self.earlier.contains(&entry(id, true))
    }

    /// Marks a locked log directory.
    pub(super) fn add(&mut self, dir: &Path) -> Result<()> {
        if !dir.is_dir() || !self.dirs.insert(dir.into()) {
            return Ok(());
        }
        let marker = UnfinishedRestore::new(dir);
        self.earlier.extend(marker.pending()?);
        Ok(marker.set_pending(&(&self.own | &self.earlier))?)
    }

    /// Removes the markers, unless an entry of this or an earlier restore is not settled.
    pub(super) fn finish(self, has_changed: bool, findings: &mut Findings) -> Result<()> {
        let entries = if has_changed { &self.own | &self.earlier } else { self.earlier };
        let pending = &entries - &self.settled;
        for dir in &self.dirs {
            UnfinishedRestore::new(dir).set_pending(&pending)?;
            if !pending.is_empty() {
                let text = format!(
                    "no broker starts here until you restore {}, or delete this directory",
                    some_of(&pending)
                );
                findings.add(FindingKind::Unfinished, dir.join(UNFINISHED_RESTORE).display(), text);
            }
        }
        Ok(())
    }
}

fn entry(id: &PartitionId, replaces: bool) -> String {
    id.name() + if replaces { " with --replace" } else { "" }
}
