//! Decides which of a node's own files to restore: its identity and its metadata log.

use std::collections::BTreeSet;
use std::path::PathBuf;

use alluvium_log_manager::node::{Node, NodeKind};
use alluvium_log_manager::repair::install::InstallError;
use alluvium_segment::files::METADATA_LOG;

use super::node::whole_run;
use crate::PartitionId;
use crate::archive::FindingKind::{Adapted, NodeMismatch, NotCarriedOver, Unchecked, Voter};
use crate::archive::facts::Unknown;
use crate::archive::identity::{real_path, stated_voters};
use crate::archive::node_files::has_empty_metadata;
use crate::archive::restore_source::SavedMetadata;
use crate::archive::{BackupRun, ExistingPartition, Findings, RestoreSource, Result};

#[derive(Debug, Default)]
pub(super) struct OwnFiles {
    /// The paths to restore.
    pub(super) paths: Vec<PathBuf>,
    /// Whether the destination's files are of another history, and are set aside first.
    pub(super) replaces: bool,
    /// The downloaded metadata log, which a plan reads until the destination has it.
    pub(super) preview: Option<PathBuf>,
    /// Whether the operator has given the metadata log of another node.
    pub(super) has_live_metadata: bool,
    /// The voters, if the node is one of them and so the whole quorum is lost.
    pub(super) lost_voters: BTreeSet<i32>,
}

impl OwnFiles {
    pub(super) fn plan(
        source: &RestoreSource,
        dirs: &[PathBuf],
        findings: &mut Findings,
    ) -> Result<Self> {
        let Some(run) = whole_run(source) else { return Ok(Self::default()) };
        run.check_identity(dirs)?;
        let replaces = replaces(source, run, dirs, findings)?;
        let paths = if replaces {
            run.node_paths(dirs).into_iter().collect()
        } else {
            run.restore_node_files(source.locations[0].bucket(), dirs, true)?
        };
        if run.metadata_dir().is_none() && run.cluster_id.is_some() {
            let text =
                format!("run {} has no metadata log, which only a broker can fetch again", run.id);
            findings.add(NotCarriedOver, METADATA_LOG, text);
        }
        let has_log = paths.iter().any(|it| it.ends_with(METADATA_LOG));
        let node = source.options.read_node(dirs)?;
        let given = node.metadata_log().map(|it| real_path(it.path()));
        let given = given.filter(|it| !dirs.iter().any(|dir| it.starts_with(real_path(dir))));
        let mut plan =
            Self { paths, replaces, has_live_metadata: given.is_some(), ..Self::default() };
        // An interrupted restore of a voter has the log already.
        if has_log || source.options.accepted.contains(&Voter) {
            let is_previewed = has_log && given.is_none() && !run.is_standalone();
            let saved = source.metadata.as_ref().filter(|_| is_previewed);
            plan.preview = saved.map(|it| it.log.path().into());
            let given = given.map(|it| SavedMetadata::of_dir(&it, None)).transpose()?.flatten();
            plan.lost_voters =
                own_quorum(source, run, given.as_ref(), findings).unwrap_or_default();
        }
        Ok(plan)
    }
}

/// Returns whether to replace the files of a node that has begun again on an empty disk.
fn replaces(
    source: &RestoreSource,
    run: &BackupRun,
    dirs: &[PathBuf],
    findings: &mut Findings,
) -> Result<bool> {
    let node = Node::options().open_dirs(dirs).map_err(InstallError::from)?;
    let is_allowed = source.options.existing == ExistingPartition::Replace;
    let has_begun_again = if node.kind() == NodeKind::Standalone {
        run.was_reformatted(source.locations[0].bucket(), &node)?
    } else {
        run.metadata_dir().is_some()
            && (source.continuity(&node) == Err(Unknown::CommonHistory)
                || (is_allowed && dirs.iter().any(|it| has_empty_metadata(it))))
    };
    if !(has_begun_again && is_allowed) {
        let history = if has_begun_again { Err(Unknown::CommonHistory) } else { Ok(()) };
        findings.require(dirs[0].display(), history);
        return Ok(false);
    }
    let text = "its metadata is of another history, and gets the suffix -stray";
    findings.add(Adapted, dirs[0].display(), text);
    let saved: BTreeSet<_> = source.ids.iter().map(PartitionId::name).collect();
    for dir in node.log_dirs().iter().filter(|it| it.path().is_dir()) {
        let found = dir.partitions().map_err(InstallError::from)?;
        let names = found.iter().filter_map(|it| Some(it.name()?.to_string()));
        for name in names.filter(|it| !saved.contains(it) && it != METADATA_LOG) {
            let text = "only the replaced metadata has its topic; move it away before the startup";
            findings.add(NodeMismatch, name, text);
        }
    }
    Ok(true)
}

/// Returns the voters if the node is one, and reports that it would forget its votes.
fn own_quorum(
    source: &RestoreSource,
    run: &BackupRun,
    given: Option<&SavedMetadata>,
    findings: &mut Findings,
) -> Option<BTreeSet<i32>> {
    let id = run.node_id?;
    let logs = given.into_iter().chain(&source.later_metadata).chain(&source.metadata);
    let stated = source.options.server.as_ref().map(stated_voters).unwrap_or_default();
    let quorums = logs.map(|it| (&it.voters | &stated, it)).filter(|it| it.0.contains(&id));
    let (voters, saved) = quorums.max_by_key(|it| it.0.len())?;
    if voters.len() > 1 {
        let text = format!(
            "it is one of the voters {voters:?}, and would forget its later votes and metadata; \
             unless the whole quorum is lost, replace it as a new voter, and restore without --node"
        );
        // A cluster with one broker is meant to be restored node by node.
        let kind = if saved.log.image().brokers().count() == 1 { Unchecked } else { Voter };
        findings.add(kind, format!("node {id}"), text);
    }
    Some(voters)
}
