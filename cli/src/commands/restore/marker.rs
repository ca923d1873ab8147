//! Keeps brokers from starting on the destination until every partition is restored.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use alluvium_log_manager::repair::install::UnfinishedRestore;
use alluvium_segment::files::UNFINISHED_RESTORE;

use super::name;
use super::source::Source;
use crate::console::Console;
use crate::error::CliError;
use crate::readable::some_of;

/// The entry for the steps before and after the partitions.
const OTHER_STEPS: &str = "(node files and commits)";

/// The marked log directories.
#[derive(Default)]
pub(super) struct Markers {
    dirs: BTreeSet<PathBuf>,
    /// What earlier restores have left unfinished.
    earlier: BTreeSet<String>,
    /// Whether this restore has changed the node.
    pub(super) has_changed: bool,
}

impl Markers {
    /// Marks a locked log directory.
    pub(super) fn add(&mut self, dir: &Path, source: &Source<'_>) -> Result<(), CliError> {
        if source.args.dry_run || !dir.is_dir() || !self.dirs.insert(dir.into()) {
            return Ok(());
        }
        let marker = UnfinishedRestore::new(dir);
        self.earlier.extend(marker.pending()?);
        let own = source.ids.iter().map(name).chain([OTHER_STEPS.into()]);
        Ok(marker.set_pending(&own.chain(self.earlier.clone()).collect())?)
    }

    /// Removes the markers, unless a partition of this or an earlier restore is not `settled`.
    pub(super) fn finish(
        self,
        source: &Source<'_>,
        settled: &BTreeSet<String>,
        has_other_steps: bool,
        console: &mut Console,
    ) -> Result<(), CliError> {
        let mut pending = self.earlier;
        if self.has_changed {
            pending.extend(source.ids.iter().map(name).chain([OTHER_STEPS.into()]));
        }
        pending
            .retain(|it| if it == OTHER_STEPS { !has_other_steps } else { !settled.contains(it) });
        for dir in &self.dirs {
            UnfinishedRestore::new(dir).set_pending(&pending)?;
            if !pending.is_empty() {
                let text = format_args!(
                    "no broker starts here until you restore {}, or delete this directory",
                    some_of(&pending)
                );
                console.note(&dir.join(UNFINISHED_RESTORE), None, text)?;
            }
        }
        Ok(())
    }
}
