//! Gathers the positions of consumer groups and share groups from all backups.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use alluvium_log_manager::inspect::{InspectError, Inventory};
use alluvium_log_manager::metadata::{Group, InternalLog};
use alluvium_log_manager::node::{LogDir, with_causes};
use alluvium_log_manager::{Offset, ReadError};
use alluvium_record_format::Uuid;

use super::RestoreSource;
use super::copies::current;
use super::location::Location;
use crate::PartitionId;
use crate::archive::FindingKind::{Corrupt, Failed, NotBackedUp, SourceLoss, UnknownCommits};
use crate::archive::generation::NO_TOPIC_ID;
use crate::archive::{ArchivedLog, BackupRun, Findings, Result, ScratchDir, Selection, some_of};

const OFFSETS: &str = InternalLog::ConsumerOffsets.topic();
const SHARES: &str = InternalLog::ShareGroupState.topic();

/// An offset for each topic name and partition.
type Offsets = BTreeMap<(String, i32), Offset>;

/// The offsets at which a group resumes in the restored partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupOffsets {
    /// The group ID.
    pub group: String,
    /// Whether it is a share group.
    pub is_share_group: bool,
    /// The offset for each topic name and partition.
    pub offsets: Offsets,
}

/// Topics whose last positions are in the same runs.
struct Scope<'a> {
    topics: BTreeSet<(Uuid, &'a str)>,
    /// The run of each location.
    runs: Vec<Option<Rc<BackupRun>>>,
}

impl RestoreSource {
    /// Returns the positions of all groups in the selected partitions, at most at the log ends.
    pub fn group_offsets(&self, findings: &mut Findings) -> Result<Vec<GroupOffsets>> {
        let (ids, mut ends, mut originals) = (self.user_ids(), Offsets::new(), Vec::new());
        for id in &ids {
            let mut log = self.origin(id).log(id, findings)?;
            log.ignore_indexes();
            // A scheduled backup can copy a restored topic before its groups have their offsets.
            if self.options.names_topics() {
                originals.extend(findings.tolerate(self.originals_of(&log))?.into_iter().flatten());
            }
            self.options.limit(&mut log, findings)?;
            ends.insert((id.topic.clone(), id.partition), log.offsets().end);
        }
        let (mut all, mut left_out) = (BTreeMap::<_, Offsets>::new(), BTreeSet::new());
        let ids: Vec<_> = originals.iter().chain(ids).collect();
        for (name, group) in self.groups_of(&ids, self.options.names_topics(), findings)? {
            let offsets = group.offsets.into_iter().map(|(key, it)| (key, it.offset));
            all.insert((false, name), offsets.collect());
        }
        all.extend(
            self.share_groups_of(&ids, findings)?.into_iter().map(|it| ((true, it.0), it.1)),
        );
        let mut groups = Vec::new();
        for ((is_share_group, group), saved) in all {
            let absent = saved.keys().filter(|it| !ends.contains_key(it));
            left_out.extend(absent.map(|it| format!("{}-{}", it.0, it.1)));
            let valid = saved.into_iter().filter(|it| it.1.get() >= 0);
            let offsets =
                valid.filter_map(|(key, at)| ends.get(&key).map(|end| (key, at.min(*end))));
            groups.push(GroupOffsets { group, is_share_group, offsets: offsets.collect() });
        }
        groups.retain(|it| !it.offsets.is_empty());
        if !left_out.is_empty() && !self.options.names_topics() && !self.options.view.is_narrowed()
        {
            let text = format!("the restore omits {}, and so their commits", some_of(left_out));
            findings.add(UnknownCommits, "", text);
        }
        Ok(groups)
    }

    /// Returns the consumer groups, with the last commits of each topic in `ids`. If they
    /// `are_required`, the pruned commits of a selected, deleted topic are a loss.
    pub(crate) fn groups_of(
        &self,
        ids: &[&PartitionId],
        are_required: bool,
        findings: &mut Findings,
    ) -> Result<BTreeMap<String, Group>> {
        let selected: BTreeSet<_> = ids.iter().map(|it| &*it.topic).collect();
        let (scopes, mut all) = (self.scopes(OFFSETS, ids, findings)?, BTreeMap::<_, Group>::new());
        for (index, scope) in scopes.iter().enumerate() {
            let (logs, mut errors) = (self.coordinator_logs(OFFSETS, scope, findings)?, Vec::new());
            let has_runs = self.locations.iter().any(|it| !it.runs.is_empty());
            if logs.is_empty() || (has_runs && scope.runs.iter().all(Option::is_none)) {
                self.report_no_commits(scope, are_required && !logs.is_empty(), findings);
            }
            let scratch = download(logs, findings)?;
            let inventory = Inventory::read(&[LogDir::new(scratch.path())], &mut errors);
            let by_name: BTreeMap<_, _> = scope.topics.iter().map(|it| (it.1, it.0)).collect();
            let is_own = |topic: &str, id: Option<Uuid>| match by_name.get(topic) {
                Some(own) => {
                    id.is_none_or(|it| scope.topics.contains(&(it, topic))) || *own == NO_TOPIC_ID
                }
                None => index + 1 == scopes.len() && !selected.contains(topic),
            };
            let read =
                inventory.replicas().iter().map(|it| it.groups().map_err(|it| errors.push(it)));
            for (name, mut group) in read.flatten().flatten() {
                let offsets = std::mem::take(&mut group.offsets).into_iter();
                let own = offsets.filter(|(key, commit)| is_own(&key.0, commit.topic_id));
                all.entry(name).or_insert(group).offsets.extend(own);
            }
            report(&errors, findings);
        }
        Ok(all)
    }

    fn report_no_commits(&self, scope: &Scope<'_>, are_required: bool, findings: &mut Findings) {
        let text = "no run has these topics together with their commits, so their groups may start \
                    where auto.offset.reset says";
        for (id, name) in &scope.topics {
            let is_deleted = |it: &PartitionId| it.topic_id == *id && self.run_of(it).is_none();
            let is_pruned = are_required && self.ids.iter().any(is_deleted);
            findings.add(if is_pruned { NotBackedUp } else { UnknownCommits }, name, text);
        }
    }

    /// Returns the start offsets of each share group in the topics of `ids`.
    pub(crate) fn share_groups_of(
        &self,
        ids: &[&PartitionId],
        findings: &mut Findings,
    ) -> Result<BTreeMap<String, Offsets>> {
        let mut all = BTreeMap::<_, Offsets>::new();
        if self.image().is_some_and(|it| it.topic(SHARES).is_none()) {
            return Ok(all);
        }
        for scope in self.scopes(SHARES, ids, findings)? {
            let scratch = download(self.coordinator_logs(SHARES, &scope, findings)?, findings)?;
            let (names, mut errors) = (BTreeMap::from_iter(scope.topics), Vec::new());
            let inventory = Inventory::read(&[LogDir::new(scratch.path())], &mut errors);
            for group in inventory.groups(&mut errors) {
                all.entry(group.id).or_default().extend(group.partitions.iter().filter_map(|it| {
                    Some((((*names.get(&it.topic_id?)?).to_owned(), it.partition), it.offset?))
                }));
            }
            report(&errors, findings);
        }
        all.retain(|_, it| !it.is_empty());
        Ok(all)
    }

    /// Returns the highest partition of `__consumer_offsets` in the backups.
    pub(super) fn last_offset_log(&self) -> Result<Option<ArchivedLog>> {
        // The step that needs the commits reports what they lack.
        let findings = &mut Findings::default();
        let Some(scope) = self.scopes(OFFSETS, &self.user_ids(), findings)?.pop() else {
            return Ok(None);
        };
        Ok(self.coordinator_logs(OFFSETS, &scope, findings)?.pop())
    }

    /// Groups the topics of `ids`, from the oldest runs to the newest.
    fn scopes<'a>(
        &self,
        coordinator: &str,
        ids: &[&'a PartitionId],
        findings: &mut Findings,
    ) -> Result<Vec<Scope<'a>>> {
        let topics: BTreeSet<_> = ids.iter().map(|it| (it.topic_id, &*it.topic)).collect();
        let ids = || topics.iter().map(|it| it.0).collect();
        let found =
            self.locations.iter().map(|it| self.last_runs(it, coordinator, ids(), findings));
        let (found, mut scopes) = (found.collect::<Result<Vec<_>>>()?, BTreeMap::new());
        for (id, name) in topics {
            let runs: Vec<_> = found.iter().map(|it| it.get(&id).cloned()).collect();
            let key: Vec<_> = runs.iter().map(|it| it.as_ref().map(|run| run.id)).collect();
            scopes
                .entry(key)
                .or_insert(Scope { topics: BTreeSet::new(), runs })
                .topics
                .insert((id, name));
        }
        Ok(scopes.into_values().collect())
    }

    /// Finds the run with the last positions in each topic. Kafka deletes them with the topic.
    fn last_runs(
        &self,
        location: &Location,
        coordinator: &str,
        mut pending: BTreeSet<Uuid>,
        findings: &mut Findings,
    ) -> Result<BTreeMap<Uuid, Rc<BackupRun>>> {
        let has_state =
            |run: &BackupRun| run.partitions.iter().any(|it| it.id.topic == coordinator);
        let (bucket, chosen, mut found) = (location.bucket(), location.chosen(), BTreeMap::new());
        let mut assign = |run: &Rc<BackupRun>, has_topic: &dyn Fn(Uuid) -> bool| {
            found.extend(
                pending.iter().filter(|it| has_topic(**it)).map(|it| (*it, Rc::clone(run))),
            );
            pending.retain(|it| !found.contains_key(it));
            pending.is_empty()
        };
        let is_live = |id| self.image().is_some_and(|it| it.topic_by_id(id).is_some());
        let recent = location.runs.iter().find(|it| has_state(it)).cloned();
        if recent.is_some_and(|run| assign(&Rc::new(run), &|id| chosen.is_some() || is_live(id))) {
            return Ok(found);
        }
        let is_earlier = |id: &_| chosen.is_none_or(|it| *id < it.id);
        for id in BackupRun::ids(bucket)?.into_iter().rev().filter(is_earlier) {
            let run = Rc::new(BackupRun::read(bucket, id)?);
            if !has_state(&run) {
                continue;
            }
            let listed: BTreeSet<_> = run.partitions.iter().map(|it| it.id.topic_id).collect();
            if assign(&run, &|id| listed.contains(&id)) {
                break;
            }
            // This node was only the coordinator, so its metadata shows whether the topic existed.
            let log = findings.tolerate(run.read_metadata(bucket))?.flatten();
            if log.is_some_and(|it| assign(&run, &|id| it.image().topic_by_id(id).is_some())) {
                break;
            }
        }
        Ok(found)
    }

    /// Returns the current copy of each partition of an internal topic, and reports absent ones.
    fn coordinator_logs(
        &self,
        topic: &str,
        scope: &Scope<'_>,
        findings: &mut Findings,
    ) -> Result<Vec<ArchivedLog>> {
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        for (location, run) in self.locations.iter().zip(&scope.runs) {
            for log in saved_in(location, topic, run.as_deref())? {
                copies.entry(log.id.partition).or_default().push((log, run.as_deref()));
            }
        }
        let listed = self.image().and_then(|it| it.topic(topic)).map(|it| it.partitions().count());
        let count = listed.or_else(|| copies.values().next()?[0].0.topic().partitions).unwrap_or(0);
        let absent = some_of(
            (0..).take(count).filter(|it| !copies.contains_key(it)).map(|it| it.to_string()),
        );
        if !absent.is_empty() {
            let text = format!("the commits in partitions {absent} of {topic} are left out");
            self.report_absent("other brokers' groups", &text, findings);
        }
        Ok(copies
            .into_values()
            .filter_map(|mut it| Some(it.swap_remove(current(&it)?).0))
            .collect())
    }
}

/// Opens the partitions of `topic` in `run`, or else their newest generations.
fn saved_in(location: &Location, topic: &str, run: Option<&BackupRun>) -> Result<Vec<ArchivedLog>> {
    let bucket = location.bucket();
    if let Some(run) = run {
        let own = run.partitions.iter().filter(|it| it.id.topic == topic);
        return own.map(|it| ArchivedLog::open(bucket, &it.id, Some(it.generation))).collect();
    }
    let found = Selection { topics: vec![topic.into()], ..Selection::default() }.list(bucket)?;
    let newest = Selection::newest_topic_id(bucket, &found)?;
    let own = found.iter().filter(|it| Some(it.topic_id) == newest);
    own.map(|it| ArchivedLog::open(bucket, it, None)).collect()
}

fn download(logs: Vec<ArchivedLog>, findings: &mut Findings) -> Result<ScratchDir> {
    let scratch = ScratchDir::new()?;
    for log in logs {
        log.losses().for_each(|it| findings.add(SourceLoss, log.url(), it));
        if !log.offsets().is_empty() {
            scratch.restore(log)?;
        }
    }
    Ok(scratch)
}

fn report(errors: &[InspectError], findings: &mut Findings) {
    for error in errors {
        let is_corrupt = matches!(error, InspectError::Read(ReadError::Corrupt { .. }));
        findings.add(if is_corrupt { Corrupt } else { Failed }, "", with_causes(error));
    }
}
