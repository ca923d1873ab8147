//! One of the buckets that a restore reads, and the runs in it.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_segment::files::STORE_STATE_TOPIC;

use super::RestoreOptions;
use crate::archive::{
    ArchiveError, ArchivedLog, BackupRun, BucketView, FindingKind, Findings, Result, RunPartition,
    Selection, ViewOptions,
};
use crate::{Bucket, PartitionId};

#[derive(Debug)]
pub(crate) struct Location {
    pub(super) view: BucketView,
    /// The chosen run. Otherwise the runs back to the last complete one.
    pub(crate) runs: Vec<BackupRun>,
    is_chosen: bool,
    /// The entry of each partition in the newest of `runs` that has it, and that run's index.
    listed: BTreeMap<PartitionId, (usize, RunPartition)>,
}

/// Returns the backups below `url` if it is their common prefix, and otherwise `url`.
pub(super) fn expand(url: &str, options: &ViewOptions) -> Result<Vec<String>> {
    let bucket = options.client.open(url)?;
    let has_own =
        !BackupRun::ids(&bucket)?.is_empty() || !Selection::default().list(&bucket)?.is_empty();
    let below = if has_own { Vec::new() } else { BackupRun::locations(&bucket)? };
    let urls = below.iter().map(|it| format!("{}/{it}", url.trim_end_matches('/')));
    Ok(if below.is_empty() { vec![url.into()] } else { urls.collect() })
}

impl Location {
    pub(super) fn open(
        url: &str,
        options: &RestoreOptions,
        findings: &mut Findings,
    ) -> Result<Self> {
        let mut view = BucketView::open(url, &options.view, findings)?;
        let mut run = view.run().cloned();
        if options.whole_node {
            if run.is_none() {
                run = BackupRun::newest(&view.bucket, BackupRun::has_identity)?;
            }
            let reason =
                "--node needs a run that copied whole log directories; see `alluvium runs`";
            let whole = run.as_ref().filter(|it| it.has_identity());
            let whole = whole.ok_or_else(|| ArchiveError::refused(&view.bucket, reason))?;
            view.ids = whole.partitions.iter().map(|it| it.id.clone()).collect();
            view.ids.sort();
        }
        let is_chosen = run.is_some();
        let runs = run.map_or_else(|| recent_runs(&view.bucket), |it| Ok(vec![it]))?;
        let mut listed = BTreeMap::new();
        for (index, run) in runs.iter().enumerate().rev() {
            listed.extend(run.partitions.iter().map(|it| (it.id.clone(), (index, it.clone()))));
        }
        Ok(Self { view, runs, is_chosen, listed })
    }

    pub(crate) const fn bucket(&self) -> &Bucket {
        &self.view.bucket
    }

    pub(super) fn has(&self, id: &PartitionId) -> bool {
        self.view.ids.binary_search(id).is_ok()
    }

    pub(crate) fn node_id(&self) -> Option<i32> {
        self.runs.first()?.node_id
    }

    /// Returns the run that the options name, or that restores the whole node.
    pub(super) fn chosen(&self) -> Option<&BackupRun> {
        self.runs.first().filter(|_| self.is_chosen)
    }

    /// Returns the run that has a partition, unless the partition has left the node since.
    pub(crate) fn run_of(&self, id: &PartitionId) -> Option<(&BackupRun, &RunPartition)> {
        self.listed.get(id).map(|(index, entry)| (&self.runs[*index], entry))
    }

    /// Opens a partition. Unless the options name a run, later remote segments extend it.
    pub(crate) fn log(&self, id: &PartitionId, findings: &mut Findings) -> Result<ArchivedLog> {
        let view = &self.view;
        let is_newest = view.run().is_none() && view.options.generation.is_none();
        let Some(number) = self.run_of(id).filter(|_| is_newest).map(|it| it.1.generation) else {
            return view.log(id, findings);
        };
        let mut attempt = Findings::default();
        let newest = view.log(id, &mut attempt);
        let found =
            newest.as_ref().ok().and_then(|it| Some((it.generation()?.0, it.has_transactions())));
        match found {
            _ if self.is_chosen && found.is_none_or(|it| it.0 != number) => {}
            Some((later, true)) if later > number => {
                let text = format!(
                    "generation {later} of {} is left out, because its unfinished run would split \
                     transactions; see --generation",
                    id.name()
                );
                findings.add(FindingKind::UnusedObjects, self.bucket(), text);
            }
            _ => {
                findings.append(attempt);
                return newest;
            }
        }
        view.log_at(id, Some(number), findings)
    }

    pub(super) fn store_states(
        &self,
        logs: &[PartitionId],
    ) -> Result<Vec<(ArchivedLog, Vec<PartitionId>)>> {
        let is_state = |it: &&RunPartition| it.id.topic == STORE_STATE_TOPIC;
        let mut left: BTreeSet<_> =
            logs.iter().filter(|it| it.topic != STORE_STATE_TOPIC).collect();
        let (mut ids, mut states) = (BackupRun::ids(self.bucket())?, Vec::new());
        ids.retain(|id| self.node_id().is_none() && self.chosen().is_none_or(|it| *id <= it.id));
        while let Some(id) = ids.pop().filter(|_| !left.is_empty()) {
            let run = BackupRun::read(self.bucket(), id)?;
            let Some(state) = run.partitions.iter().find(is_state) else { continue };
            let own: Vec<_> =
                run.partitions.iter().filter_map(|it| left.take(&it.id)).cloned().collect();
            if !own.is_empty() {
                states.push((
                    ArchivedLog::open(self.bucket(), &state.id, Some(state.generation))?,
                    own,
                ));
            }
        }
        Ok(states)
    }
}

fn recent_runs(bucket: &Bucket) -> Result<Vec<BackupRun>> {
    let (mut runs, mut seen) = (Vec::new(), BTreeSet::new());
    for id in BackupRun::ids(bucket)?.into_iter().rev() {
        let run = match BackupRun::read(bucket, id) {
            // Selecting the partitions has reported it.
            Err(error) if error.damaged().is_some() => break,
            read => read?,
        };
        let is_complete = !run.is_partial && run.failed.is_empty();
        let new = run.partitions.iter().filter(|it| seen.insert(it.id.clone())).count();
        if new > 0 || is_complete || runs.is_empty() {
            runs.push(run);
        }
        if is_complete {
            break;
        }
    }
    Ok(runs)
}
