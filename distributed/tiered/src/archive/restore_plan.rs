//! Plans a restore, checks it against the destination, and only then writes.

mod execute;
mod marker;
mod node;
mod own_files;
mod replicas;
mod report;
mod risks;
mod stale;
mod step;

use std::path::PathBuf;

use alluvium_log_manager::node::NodeOptions;
use alluvium_log_manager::repair::install::{Installer, Locking};

use self::own_files::OwnFiles;
pub use self::report::{NextStep, RestoreObserver, RestoreReport, RestoredPartition};
use self::risks::Risks;
use self::step::{Action, Step};
use super::{ArchiveError, ArchivedLog, Findings, Restore, RestoreSource, Result};
use crate::PartitionId;

/// What a restore will do with each partition, and the evidence against it.
///
/// # Examples
///
/// ```no_run
/// use alluvium_tiered::archive::{Findings, RestoreOptions, RestorePlan, RestoreSource};
///
/// let (mut options, mut findings) = (RestoreOptions::default(), Findings::default());
/// options.dirs.push("/var/lib/kafka/data".into());
/// let source = RestoreSource::open(&["file:///mnt/backups"], options, &mut findings)?;
/// let report = RestorePlan::new(&source)?.execute(&mut (), &mut findings)?;
///
/// findings.all().iter().for_each(|it| eprintln!("{it}"));
/// println!("{} partitions, exit code {}", report.restored.len(), findings.severity().exit_code());
/// # Ok::<(), alluvium_tiered::archive::ArchiveError>(())
/// ```
#[derive(Debug)]
pub struct RestorePlan<'a> {
    source: &'a RestoreSource,
    dirs: Vec<PathBuf>,
    files: OwnFiles,
    steps: Vec<Step>,
    /// The partitions that cannot be opened.
    unreadable: Vec<PartitionId>,
    /// The findings that belong to no step.
    findings: Findings,
    /// The findings about the live cluster's leaders.
    leaders: Findings,
    risks: Risks<'a>,
}

/// A partition that a [`RestorePlan`] will install.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct PlannedPartition<'a> {
    /// The partition in the backup.
    pub id: &'a PartitionId,
    /// Its records within the limits.
    pub log: &'a ArchivedLog,
    /// Whether a limit ends it before its backup does.
    pub is_rewound: bool,
}

impl<'a> RestorePlan<'a> {
    /// Compares the source with its destination. Writes nothing there, and takes no lock.
    pub fn new(source: &'a RestoreSource) -> Result<Self> {
        let (mut findings, mut steps, mut unreadable) =
            (Findings::default(), Vec::new(), Vec::new());
        let dirs = node::log_dirs(source, &mut findings)?;
        if dirs.is_empty() {
            return Err(ArchiveError::refused("DIR", "a restore needs a log directory"));
        }
        let files = OwnFiles::plan(source, &dirs, &mut findings)?;
        let risks = Risks::new(source, &files);
        risks.check_controller(&mut findings);
        for id in &source.ids {
            match Step::open(source, id) {
                Ok(step) => steps.push(step),
                Err(error) => {
                    findings.add_error(&error);
                    unreadable.push(id.clone());
                }
            }
        }
        let leaders = Findings::default();
        let mut plan = Self { source, dirs, files, steps, unreadable, findings, leaders, risks };
        let restore = plan.open(Locking::Never)?;
        plan.decide(&restore)?;
        Ok(plan)
    }

    /// Returns the plan's findings. A [refusal](super::Severity::Refusal) prevents all writes.
    #[must_use]
    pub fn findings(&self) -> Findings {
        let mut all = self.findings.clone();
        self.steps.iter().for_each(|it| all.append(it.findings.clone()));
        all.append(self.leaders.clone());
        self.risks.check_selection(&self.steps, &mut all);
        self.risks.check_cuts(&self.steps, &mut all);
        all.accept(&self.source.options.accepted);
        all
    }

    /// Adds the findings of the caller's own checks.
    pub fn add_findings(&mut self, findings: Findings) {
        self.findings.append(findings);
    }

    /// Returns the destination's log directories.
    #[must_use]
    pub fn log_dirs(&self) -> &[PathBuf] {
        &self.dirs
    }

    /// Returns the partitions to install.
    pub fn installs(&self) -> impl Iterator<Item = PlannedPartition<'_>> {
        let steps = self.steps.iter().filter(|it| it.action == Action::Install);
        steps.map(|it| PlannedPartition { id: &it.log.id, log: &it.log, is_rewound: it.is_rewound })
    }

    fn open(&self, locking: Locking) -> Result<Restore> {
        let preview = self.files.preview.iter().filter(|_| locking == Locking::Never);
        let options = self.source.options.node_options(&self.dirs);
        let options = preview.fold(options, NodeOptions::metadata_log_dir);
        let installer = Installer::open(&self.dirs[0], options, locking)?;
        Ok(Restore::with(installer, locking == Locking::Never))
    }

    fn decide(&mut self, restore: &Restore) -> Result<()> {
        self.risks.continuity = self.source.continuity(restore.installer().node());
        for step in &mut self.steps {
            step.decide(&self.dirs, restore, &mut self.risks);
        }
        self.leaders = self.risks.check_leaders(&self.steps, restore.installer())?;
        Ok(())
    }
}
