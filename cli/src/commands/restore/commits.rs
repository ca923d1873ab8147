//! Gathers the committed offsets from all backups.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_metadata::{Group, InternalLog};
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::{ArchivedLog, BackupRun, Selection};

use super::location::Location;
use super::source::{Source, current};
use crate::console::Console;
use crate::error::CliError;
use crate::readable::some_of;
use crate::spool::RemoteCommits;

const OFFSETS: &str = InternalLog::ConsumerOffsets.topic();

/// A backup's partitions of `__consumer_offsets`, and the run that they are from.
type Saved = (Vec<(PartitionId, Option<u32>)>, Option<BackupRun>);

/// Finds the last commits of the `selected` topics. Kafka deletes a topic's commits with the topic.
fn saved_in(
    location: &Location,
    selected: &BTreeSet<&PartitionId>,
    is_deleted: bool,
) -> Result<Saved, CliError> {
    let has_offsets = |run: &BackupRun| run.partitions.iter().any(|it| it.id.topic == OFFSETS);
    let mut run = location.runs.iter().find(|it| !is_deleted && has_offsets(it)).cloned();
    if run.is_none() {
        run = location.last_run_with(OFFSETS, selected)?;
    }
    if run.is_none() {
        // This node was only the coordinator, so its metadata shows when the topics existed.
        run = BackupRun::newest(&location.bucket, |run| {
            let has_topic = || {
                let log = run.read_metadata(&location.bucket).ok().flatten();
                log.is_some_and(|log| {
                    selected.iter().any(|it| log.image().topic_by_id(it.topic_id).is_some())
                })
            };
            has_offsets(run) && location.chosen().is_none_or(|it| run.id < it.id) && has_topic()
        })?;
    }
    if let Some(run) = run {
        let own = run.partitions.iter().filter(|it| it.id.topic == OFFSETS);
        return Ok((own.map(|it| (it.id.clone(), Some(it.generation))).collect(), Some(run)));
    }
    let mut selection = Selection::default();
    selection.topics = vec![OFFSETS.to_owned()];
    let found = selection.list(&location.bucket)?;
    let newest = Selection::newest_topic_id(&location.bucket, &found)?;
    Ok((
        found.into_iter().filter(|it| Some(it.topic_id) == newest).map(|it| (it, None)).collect(),
        None,
    ))
}

/// Returns the current copy of each partition of `__consumer_offsets`, and reports the absent ones.
pub(super) fn offset_logs(
    source: &Source<'_>,
    console: &mut Console,
) -> Result<BTreeMap<i32, ArchivedLog>, CliError> {
    let selected: BTreeSet<_> =
        source.ids.iter().filter(|it| InternalLog::of_topic(&it.topic).is_none()).collect();
    let exists =
        |id: &&PartitionId| source.image().is_some_and(|it| it.topic_by_id(id.topic_id).is_some());
    let is_deleted = !selected.iter().any(exists);
    let saved = source.locations.iter().map(|it| saved_in(it, &selected, is_deleted));
    let (saved, mut copies) = (saved.collect::<Result<Vec<_>, _>>()?, BTreeMap::<_, Vec<_>>::new());
    for (location, (ids, run)) in source.locations.iter().zip(&saved) {
        for (id, generation) in ids {
            let log = ArchivedLog::open(&location.bucket, id, *generation)?;
            copies.entry(id.partition).or_default().push((log, run.as_ref()));
        }
    }
    let has_runs = source.locations.iter().any(|it| !it.runs.is_empty());
    if copies.is_empty() || (has_runs && saved.iter().all(|it| it.1.is_none())) {
        let text = "no run has these topics together with their commits, so their groups may \
                    start where auto.offset.reset says";
        console.note(&source.locations[0].shown(), None, text)?;
    }
    let listed = source.image().and_then(|it| it.topic(OFFSETS)).map(|it| it.partitions().count());
    let count = listed.or_else(|| copies.values().next()?[0].0.topic().partitions).unwrap_or(0);
    let absent: Vec<_> =
        (0..).take(count).filter(|it| !copies.contains_key(it)).map(|it| it.to_string()).collect();
    if !absent.is_empty() {
        let text =
            format_args!("the commits in partitions {} of {OFFSETS} are left out", some_of(absent));
        source.report_absent(text, console)?;
    }
    let best = copies
        .into_iter()
        .filter_map(|(index, mut it)| Some((index, it.swap_remove(current(&it)?).0)));
    Ok(best.collect())
}

/// Returns the groups in the backups.
pub(super) fn groups(
    source: &Source<'_>,
    console: &mut Console,
) -> Result<BTreeMap<String, Group>, CliError> {
    let commits = RemoteCommits::new()?;
    for log in offset_logs(source, console)?.into_values() {
        log.losses().try_for_each(|it| console.damage(log.url().as_ref(), None, it))?;
        commits.add(log)?;
    }
    commits.groups(console)
}
