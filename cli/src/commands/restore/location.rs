//! One of the buckets that a restore reads, and the runs in it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use alluvium_tiered::archive::{ArchivedLog, BackupRun, RunPartition, Selection};
use alluvium_tiered::{Bucket, PartitionId};

use super::RestoreArgs;
use crate::bucket::{self, BucketArgs, Incarnations};
use crate::console::Console;
use crate::error::CliError;

pub(super) struct Location {
    pub(super) bucket: Bucket,
    /// The selected partitions.
    pub(super) ids: Vec<PartitionId>,
    /// The run of `--run` or `--node`. Otherwise the runs back to the last complete one.
    pub(super) runs: Vec<BackupRun>,
    is_chosen: bool,
    /// The entry of each partition in the newest of `runs` that has it, and that run's index.
    listed: BTreeMap<PartitionId, (usize, RunPartition)>,
    flags: BucketArgs,
}

/// Returns the backups below `url` if it is their common prefix, and otherwise `url`.
pub(super) fn expand(url: &str) -> Result<Vec<String>, CliError> {
    let bucket = bucket::open(url, &Bucket::options())?;
    let has_own =
        !BackupRun::ids(&bucket)?.is_empty() || !Selection::default().list(&bucket)?.is_empty();
    let below = if has_own { Vec::new() } else { BackupRun::locations(&bucket)? };
    let urls = below.iter().map(|it| format!("{}/{it}", url.trim_end_matches('/')));
    Ok(if below.is_empty() { vec![url.into()] } else { urls.collect() })
}

impl Location {
    pub(super) fn open(
        url: &str,
        args: &RestoreArgs,
        console: &mut Console,
    ) -> Result<Self, CliError> {
        let flags = args.bucket.clone();
        let (bucket, found) = flags.open_run(url, console)?;
        let refuse = |reason: &str| CliError::Unsupported {
            path: bucket.to_string().into(),
            reason: reason.into(),
        };
        let mut run = flags.run().cloned();
        let ids = if args.node {
            if run.is_none() {
                run = BackupRun::newest(&bucket, BackupRun::has_identity)?;
            }
            let reason =
                "--node needs a run that copied whole log directories; see `alluvium runs`";
            let whole =
                run.as_ref().filter(|it| it.has_identity()).ok_or_else(|| refuse(reason))?;
            whole.partitions.iter().map(|it| it.id.clone()).collect()
        } else if found.is_empty() && BackupRun::ids(&bucket)?.is_empty() {
            return Err(refuse("no tiered segments or backups; check the URL's prefix"));
        } else {
            flags.narrow((url, &bucket), found, &args.topic, Incarnations::Newest, console)?
        };
        let is_chosen = run.is_some();
        let runs = run.map_or_else(|| recent_runs(&bucket), |it| Ok(vec![it]))?;
        let mut listed = BTreeMap::new();
        for (index, run) in runs.iter().enumerate().rev() {
            listed.extend(run.partitions.iter().map(|it| (it.id.clone(), (index, it.clone()))));
        }
        Ok(Self { bucket, ids, runs, is_chosen, listed, flags })
    }

    pub(super) fn shown(&self) -> PathBuf {
        self.bucket.to_string().into()
    }

    pub(super) fn node_id(&self) -> Option<i32> {
        self.runs.first()?.node_id
    }

    /// Returns the run of `--run` or `--node`.
    pub(super) fn chosen(&self) -> Option<&BackupRun> {
        self.runs.first().filter(|_| self.is_chosen)
    }

    /// Returns the run that stands for the whole node.
    pub(super) fn main_run(&self) -> Option<&BackupRun> {
        self.chosen().or(self.flags.newest())
    }

    /// Returns the run that has a partition, unless the partition has left the node since.
    pub(super) fn run_of(&self, id: &PartitionId) -> Option<(&BackupRun, &RunPartition)> {
        self.listed.get(id).map(|(index, entry)| (&self.runs[*index], entry))
    }

    /// Opens a partition. With `--node` and `--tiered`, later remote segments extend it.
    pub(super) fn log(
        &self,
        id: &PartitionId,
        console: &mut Console,
    ) -> Result<ArchivedLog, CliError> {
        let (flags, bucket) = (&self.flags, &self.bucket);
        let listed = self.run_of(id).filter(|_| flags.run().is_none() && !flags.has_generation());
        let Some(number) = listed.map(|it| it.1.generation) else {
            return flags.log(bucket, id, console);
        };
        let mut attempt = console.capture();
        let newest = flags.log(bucket, id, &mut attempt);
        let found =
            newest.as_ref().ok().and_then(|it| Some((it.generation()?.0, it.has_transactions())));
        match found {
            _ if self.is_chosen && found.is_none_or(|it| it.0 != number) => {}
            Some((later, true)) if later > number => {
                let text = format_args!(
                    "generation {later} of {} is left out, because its unfinished run would split \
                     transactions; see --generation",
                    super::name(id)
                );
                console.note(&self.shown(), None, text)?;
            }
            _ => return console.replay(attempt).and(newest),
        }
        flags.log_at(bucket, id, Some(number), console)
    }

    /// Returns the last run that has both `topic` and one of `with`.
    pub(super) fn last_run_with(
        &self,
        topic: &str,
        with: &BTreeSet<&PartitionId>,
    ) -> Result<Option<BackupRun>, CliError> {
        let has_topic = |run: &BackupRun| run.partitions.iter().any(|it| it.id.topic == topic);
        if let Some(run) = self.chosen().filter(|it| has_topic(it)) {
            return Ok(Some(run.clone()));
        }
        Ok(BackupRun::newest(&self.bucket, |run| {
            has_topic(run)
                && self.chosen().is_none_or(|it| run.id < it.id)
                && run.partitions.iter().any(|it| with.contains(&it.id))
        })?)
    }
}

fn recent_runs(bucket: &Bucket) -> Result<Vec<BackupRun>, CliError> {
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
