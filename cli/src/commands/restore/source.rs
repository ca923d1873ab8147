//! Picks the current copy of each partition from the backups of a cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use alluvium_log_manager::MetadataLog;
use alluvium_metadata::MetadataImage;
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::{ArchivedLog, BackupRun};

use super::RestoreArgs;
use super::location::{Location, expand};
use crate::bucket::{as_bucket, report_damage};
use crate::console::Console;
use crate::error::CliError;

pub(super) struct Source<'a> {
    pub(super) args: &'a RestoreArgs,
    /// The arguments that follow the backups.
    pub(super) dirs: &'a [PathBuf],
    pub(super) locations: Vec<Location>,
    pub(super) ids: Vec<PartitionId>,
    /// The index of the location with each partition's current copy.
    origins: BTreeMap<PartitionId, usize>,
    /// The newest metadata log in the backups.
    metadata: Option<MetadataLog>,
    /// Whether the arguments stand for all backups of a cluster.
    is_cluster: bool,
}

/// Orders the restorable copies of a partition as a leader election would: by epoch, then by
/// length.
fn rank(log: &ArchivedLog, run: Option<&BackupRun>) -> impl Ord + use<> {
    // A replica that has left its node may end in records that were never committed.
    let end = log.high_watermark().filter(|_| run.is_none()).unwrap_or(log.offsets().end);
    let epoch = log.epochs().last().filter(|_| !log.offsets().is_empty()).map(|it| it.epoch);
    (!log.has_problems(), epoch, end, log.losses().next().is_none(), run.map(|it| it.started))
}

/// Returns the index of the current one among copies of a partition, each with its run.
pub(super) fn current(copies: &[(ArchivedLog, Option<&BackupRun>)]) -> Option<usize> {
    // Retention can leave a log without records or epochs. It still supersedes all before its
    // start.
    let start = copies.iter().map(|it| it.0.offsets().start).max()?;
    let ranks = copies.iter().map(|(log, run)| {
        (log.offsets().end > start, log.offsets() == (start..start), rank(log, *run))
    });
    ranks.zip(0..).max().map(|it| it.1)
}

impl<'a> Source<'a> {
    pub(super) fn open(args: &'a RestoreArgs, console: &mut Console) -> Result<Self, CliError> {
        let (urls, dirs) = split_arguments(args)?;
        if urls.len() > 1 && args.bucket.has_number() {
            let requirement = "and `--generation` count separately in each backup; pass a time";
            return Err(CliError::Misplaced { option: "--run", requirement });
        }
        let locations = urls.iter().map(|it| Location::open(it, args, console));
        let locations = locations.collect::<Result<_, _>>()?;
        let (ids, origins, metadata) = Default::default();
        let is_cluster = urls != [&*args.url];
        let mut source = Self { args, dirs, locations, ids, origins, metadata, is_cluster };
        source.check_locations()?;
        if !args.node {
            source.read_metadata(console)?;
        }
        source.choose_copies(console)?;
        let first = &source.locations[0];
        // A backup of some logs must not replace the consumer positions of the others.
        if args.topic.is_empty()
            && source.ids.len() > 1
            && !first.runs.is_empty()
            && first.runs.iter().all(|it| it.is_partial)
        {
            source.ids.retain(|it| it.topic != alluvium_segment::files::STORE_STATE_TOPIC);
        }
        // A controller has no partitions.
        if !args.node {
            args.bucket.check_found(&first.bucket, &source.ids, &args.topic)?;
        }
        if args.bucket.has_generation() && source.ids.len() > 1 {
            let text = "each partition counts its own generations, so --generation can mix the \
                        states of several runs; see --run";
            console.note(&first.shown(), None, text)?;
        }
        Ok(source)
    }

    /// Refuses backups that do not belong together. For `--node`, keeps that of `--config`.
    fn check_locations(&mut self) -> Result<(), CliError> {
        let (args, path) = (self.args, self.locations[0].shown());
        let own = args.destination.server()?.and_then(|it| it.get("node.id")?.parse::<i32>().ok());
        if args.node && own.is_some() {
            self.locations.retain(|it| it.node_id() == own);
        }
        let runs = self.locations.iter().filter_map(|it| it.runs.first());
        let clusters: BTreeSet<_> = runs.map(|it| &it.cluster_id).collect();
        let reason = match self.locations.len() {
            0 => "no backup is of the node.id in --config",
            1 => return Ok(()),
            _ if args.node => "--node restores one backup; pass its URL alone, or --config",
            _ if clusters.len() > 1 || clusters.contains(&None) => {
                "these backups are not of one Kafka cluster; restore them one at a time"
            }
            _ => return Ok(()),
        };
        Err(CliError::Unsupported { path, reason: reason.into() })
    }

    fn read_metadata(&mut self, console: &mut Console) -> Result<(), CliError> {
        let runs = self.locations.iter().flat_map(|it| it.runs.iter().map(move |run| (it, run)));
        let mut runs: Vec<_> = runs.collect();
        runs.sort_by_key(|it| Reverse((it.1.metadata_end, it.1.started)));
        for (location, run) in runs {
            let log = report_damage(run.read_metadata(&location.bucket), console)?.flatten();
            self.metadata = log.filter(|it| it.problems().is_empty());
            if self.metadata.is_some() {
                break;
            }
        }
        Ok(())
    }

    fn choose_copies(&mut self, console: &mut Console) -> Result<(), CliError> {
        let mut holders = BTreeMap::<_, Vec<_>>::new();
        for (index, location) in self.locations.iter().enumerate() {
            location.ids.iter().for_each(|id| holders.entry(id.clone()).or_default().push(index));
        }
        for (id, indexes) in holders {
            let chosen =
                if let [only] = indexes[..] { only } else { self.choose(&id, &indexes, console)? };
            self.origins.insert(id, chosen);
        }
        let ids: Vec<_> = self.origins.keys().cloned().collect();
        for topic in ids.chunk_by(|a, b| a.topic == b.topic) {
            let mut newest = &topic[0];
            if !self.args.node && topic.iter().any(|it| it.topic_id != newest.topic_id) {
                let age = |id: &&PartitionId| {
                    let log = self.log(id, &mut console.capture()).ok()?;
                    let is_listed =
                        self.image().is_some_and(|it| it.topic_by_id(id.topic_id).is_some());
                    Some((log.offsets().end.get() > 0, is_listed, log.generation().map(|it| it.1)))
                };
                newest = topic.iter().max_by_key(age).unwrap_or(newest);
                let text = format_args!(
                    "the backups have several topics of this name; using {}; see --topic-id",
                    newest.topic_id
                );
                console.note(newest.topic.as_ref(), None, text)?;
            }
            self.ids.extend(
                topic.iter().filter(|it| self.args.node || it.topic_id == newest.topic_id).cloned(),
            );
        }
        Ok(())
    }

    fn choose(
        &self,
        id: &PartitionId,
        holders: &[usize],
        console: &mut Console,
    ) -> Result<usize, CliError> {
        let (mut indexes, mut copies) = (Vec::new(), Vec::new());
        for (index, location) in holders.iter().map(|it| (*it, &self.locations[*it])) {
            let (log, run) =
                (location.log(id, &mut console.capture()), location.run_of(id).map(|it| it.0));
            // A killed run can leave parts without a generation.
            if run.is_none() && matches!(&log, Err(CliError::Archive(it)) if it.damaged().is_some())
            {
                continue;
            }
            if let Some(log) = report_damage(log, console)? {
                indexes.push(index);
                copies.push((log, run));
            }
        }
        let Some(best) = current(&copies) else { return Ok(holders[0]) };
        let (chosen, _) = copies.swap_remove(best);
        copies
            .iter()
            .try_for_each(|it| super::omissions::compare_copies(&chosen, &it.0, console))?;
        Ok(indexes[best])
    }

    /// Returns the old cluster's metadata.
    pub(super) fn image(&self) -> Option<&MetadataImage> {
        self.metadata.as_ref().map(MetadataLog::image)
    }

    /// Returns the backup with the current copy of one of [`ids`](Self::ids).
    pub(super) fn origin(&self, id: &PartitionId) -> &Location {
        &self.locations[self.origins[id]]
    }

    pub(super) fn log(
        &self,
        id: &PartitionId,
        console: &mut Console,
    ) -> Result<ArchivedLog, CliError> {
        self.origin(id).log(id, console)
    }

    /// Returns the run of `--run` or `--node`, if there is one backup.
    pub(super) fn run(&self) -> Option<&BackupRun> {
        self.locations[0].chosen().filter(|_| self.locations.len() == 1)
    }

    /// Reports what the backups lack. That is expected of one broker's, and a failure for several.
    pub(super) fn report_absent(
        &self,
        text: std::fmt::Arguments<'_>,
        console: &mut Console,
    ) -> Result<(), CliError> {
        if self.is_cluster {
            console.mark_corrupt();
        }
        console.report(format_args!("alluvium: {text}; pass the backups of all brokers"))
    }
}

/// Returns the URLs of the backups, and the directories after them.
fn split_arguments(args: &RestoreArgs) -> Result<(Vec<String>, &[PathBuf]), CliError> {
    let more: Vec<_> = args.dirs.iter().map_while(|it| as_bucket(it)).collect();
    let dirs = &args.dirs[more.len()..];
    let misplaced = |requirement| Err(CliError::Misplaced { option: "DIR", requirement });
    if (dirs.is_empty() && !args.node && args.print.is_none())
        || dirs.iter().any(|it| as_bucket(it).is_some())
    {
        return misplaced("must be a local directory; the bucket comes first");
    }
    // A mistyped or unmounted backup must not become a log directory.
    let is_used = |it: &PathBuf| alluvium_segment::files::is_managed(it);
    let is_ambiguous = !args.node
        && dirs.len() > usize::from(args.print.is_none())
        && (!more.is_empty() || dirs.iter().any(is_used));
    if let Some(path) = dirs.first().filter(|it| is_ambiguous && !is_used(it)) {
        let reason = "neither a backup nor a log directory".into();
        return Err(CliError::Unsupported { path: path.clone(), reason });
    }
    let urls = [&*args.url].into_iter().chain(more).map(expand);
    Ok((urls.collect::<Result<Vec<_>, _>>()?.concat(), dirs))
}
