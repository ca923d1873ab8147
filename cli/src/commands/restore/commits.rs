//! Gathers the committed offsets from all backups.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use alluvium_metadata::{Group, InternalLog};
use alluvium_record_format::Uuid;
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::{ArchivedLog, BackupRun, Selection};

use super::location::Location;
use super::source::{Source, current};
use crate::bucket::report_damage;
use crate::console::Console;
use crate::error::CliError;
use crate::readable::some_of;
use crate::spool::RemoteCommits;

const OFFSETS: &str = InternalLog::ConsumerOffsets.topic();

/// Topics whose last commits are in the same runs.
struct Scope<'a> {
    topics: BTreeSet<&'a str>,
    /// The run of each location.
    runs: Vec<Option<Rc<BackupRun>>>,
}

/// Finds the run with the last commits of each topic. Kafka deletes them with the topic.
fn last_runs(
    location: &Location,
    mut pending: BTreeSet<Uuid>,
    source: &Source<'_>,
    console: &mut Console,
) -> Result<BTreeMap<Uuid, Rc<BackupRun>>, CliError> {
    let has_offsets = |run: &BackupRun| run.partitions.iter().any(|it| it.id.topic == OFFSETS);
    let (bucket, chosen, mut found) = (&location.bucket, location.chosen(), BTreeMap::new());
    let mut assign = |run: &Rc<BackupRun>, has_topic: &dyn Fn(Uuid) -> bool| {
        found.extend(pending.iter().filter(|it| has_topic(**it)).map(|it| (*it, Rc::clone(run))));
        pending.retain(|it| !found.contains_key(it));
        pending.is_empty()
    };
    let is_live = |id| source.image().is_some_and(|it| it.topic_by_id(id).is_some());
    let recent = location.runs.iter().find(|it| has_offsets(it)).cloned();
    if recent.is_some_and(|run| assign(&Rc::new(run), &|id| chosen.is_some() || is_live(id))) {
        return Ok(found);
    }
    let is_earlier = |id: &_| chosen.is_none_or(|it| *id < it.id);
    for id in BackupRun::ids(bucket)?.into_iter().rev().filter(is_earlier) {
        let run = Rc::new(BackupRun::read(bucket, id)?);
        if !has_offsets(&run) {
            continue;
        }
        let listed: BTreeSet<_> = run.partitions.iter().map(|it| it.id.topic_id).collect();
        if assign(&run, &|id| listed.contains(&id)) {
            break;
        }
        // This node was only the coordinator, so its metadata shows whether the topic existed.
        let log = report_damage(run.read_metadata(bucket).map_err(CliError::from), console)?;
        if log.flatten().is_some_and(|it| assign(&run, &|id| it.image().topic_by_id(id).is_some()))
        {
            break;
        }
    }
    Ok(found)
}

/// Groups the selected topics, from the oldest runs to the newest.
fn scopes<'a>(source: &'a Source<'_>, console: &mut Console) -> Result<Vec<Scope<'a>>, CliError> {
    let own = source.ids.iter().filter(|it| InternalLog::of_topic(&it.topic).is_none());
    let topics: BTreeSet<_> = own.map(|it| (it.topic_id, &*it.topic)).collect();
    let ids = || topics.iter().map(|it| it.0).collect();
    let found = source.locations.iter().map(|it| last_runs(it, ids(), source, console));
    let (found, mut scopes) = (found.collect::<Result<Vec<_>, _>>()?, BTreeMap::new());
    for (id, name) in topics {
        let runs: Vec<_> = found.iter().map(|it| it.get(&id).cloned()).collect();
        let key: Vec<_> = runs.iter().map(|it| it.as_ref().map(|run| run.id)).collect();
        scopes.entry(key).or_insert(Scope { topics: BTreeSet::new(), runs }).topics.insert(name);
    }
    Ok(scopes.into_values().collect())
}

/// Opens the partitions of `__consumer_offsets` in `run`, or else their newest generations.
fn saved_in(
    location: &Location,
    run: Option<&BackupRun>,
) -> Result<Vec<(i32, ArchivedLog)>, CliError> {
    let bucket = &location.bucket;
    let open =
        |id: &PartitionId, number| Ok((id.partition, ArchivedLog::open(bucket, id, number)?));
    if let Some(run) = run {
        let own = run.partitions.iter().filter(|it| it.id.topic == OFFSETS);
        return own.map(|it| open(&it.id, Some(it.generation))).collect();
    }
    let mut selection = Selection::default();
    selection.topics = vec![OFFSETS.to_owned()];
    let found = selection.list(bucket)?;
    let newest = Selection::newest_topic_id(bucket, &found)?;
    let own = found.iter().filter(|it| Some(it.topic_id) == newest);
    own.map(|it| open(it, None)).collect()
}

/// Returns the current copy of each partition of `__consumer_offsets`, and reports the absent ones.
fn offset_logs(
    source: &Source<'_>,
    scope: &Scope<'_>,
    console: &mut Console,
) -> Result<BTreeMap<i32, ArchivedLog>, CliError> {
    let mut copies = BTreeMap::<_, Vec<_>>::new();
    for (location, run) in source.locations.iter().zip(&scope.runs) {
        for (index, log) in saved_in(location, run.as_deref())? {
            copies.entry(index).or_default().push((log, run.as_deref()));
        }
    }
    let has_runs = source.locations.iter().any(|it| !it.runs.is_empty());
    if copies.is_empty() || (has_runs && scope.runs.iter().all(Option::is_none)) {
        let text = format_args!(
            "no run has these topics together with their commits, so their groups may start where \
             auto.offset.reset says: {}",
            some_of(scope.topics.iter().map(ToString::to_string))
        );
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

/// Returns the highest partition of `__consumer_offsets` in the backups.
pub(super) fn last_offset_log(
    source: &Source<'_>,
    console: &mut Console,
) -> Result<Option<(i32, ArchivedLog)>, CliError> {
    let Some(scope) = scopes(source, console)?.pop() else { return Ok(None) };
    Ok(offset_logs(source, &scope, console)?.pop_last())
}

/// Returns the groups in the backups, with the last commits of each topic.
pub(super) fn groups(
    source: &Source<'_>,
    console: &mut Console,
) -> Result<BTreeMap<String, Group>, CliError> {
    let selected: BTreeSet<_> = source.ids.iter().map(|it| &*it.topic).collect();
    let mut all = BTreeMap::<String, Group>::new();
    for (age, scope) in scopes(source, console)?.iter().rev().enumerate() {
        let commits = RemoteCommits::new()?;
        for log in offset_logs(source, scope, console)?.into_values() {
            log.losses().try_for_each(|it| console.damage(log.url().as_ref(), None, it))?;
            commits.add(log)?;
        }
        let is_own = |it: &str| scope.topics.contains(it) || (age == 0 && !selected.contains(it));
        for (name, mut group) in commits.groups(console)? {
            let offsets = std::mem::take(&mut group.offsets).into_iter();
            all.entry(name).or_insert(group).offsets.extend(offsets.filter(|it| is_own(&it.0.0)));
        }
    }
    Ok(all)
}
