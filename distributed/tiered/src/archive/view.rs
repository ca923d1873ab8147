//! Opens a bucket at a run or generation, and selects its partitions.

use alluvium_record_format::Timestamp;

use super::FindingKind::{Corrupt, KeyPrefix, RecreatedTopic, UnusedObjects};
use super::{ArchiveError, ArchivedLog, BackupRun, Findings, Result, Selection, some_of};
use crate::{Bucket, BucketOptions, PartitionId};

/// Names a backup run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RunChoice {
    /// The run with this number.
    Id(u32),
    /// The last run that began by this time.
    Time(Timestamp),
}

impl RunChoice {
    fn find(self, bucket: &Bucket) -> Result<BackupRun> {
        let found = match self {
            Self::Id(id) if BackupRun::ids(bucket)?.contains(&id) => {
                Some(BackupRun::read(bucket, id)?)
            }
            Self::Id(_) => None,
            Self::Time(time) => BackupRun::newest(bucket, |it| it.started <= time)?,
        };
        let reason = "no run matches --run; `alluvium runs` lists them";
        found.ok_or_else(|| ArchiveError::refused(bucket, reason))
    }
}

/// The part of a bucket to read. The default is the newest state of all partitions.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ViewOptions {
    /// The partitions.
    pub selection: Selection,
    /// The run.
    pub run: Option<RunChoice>,
    /// The generation of each partition.
    pub generation: Option<u32>,
    /// The URL of a tiered storage bucket, whose segments are added to those of the backup.
    pub tiered: Option<String>,
    /// The storage plugin's `key.prefix`. By default, one that all objects share is detected.
    pub key_prefix: Option<String>,
    /// The client's settings.
    pub client: BucketOptions,
}

impl ViewOptions {
    /// Returns whether the options select partition numbers, a topic ID or a generation.
    #[must_use]
    pub const fn is_narrowed(&self) -> bool {
        let Selection { partitions, topic_id, .. } = &self.selection;
        !partitions.is_empty() || topic_id.is_some() || self.generation.is_some()
    }

    /// Opens a bucket, and lists all its partitions, or those of the directory that `url` names.
    pub fn list(&self, url: &str, findings: &mut Findings) -> Result<(Bucket, Vec<PartitionId>)> {
        self.list_with(url, self.key_prefix.as_deref(), findings)
    }

    fn list_with(
        &self,
        url: &str,
        prefix: Option<&str>,
        findings: &mut Findings,
    ) -> Result<(Bucket, Vec<PartitionId>)> {
        let options = self.client.clone().key_prefix(prefix.unwrap_or_default());
        let mut bucket = options.open(url)?;
        let mut found = Selection::default().list(&bucket)?;
        if let Some((root, directory)) = Selection::split_url(url).filter(|_| found.is_empty()) {
            bucket = options.open(root)?;
            found = directory.list(&bucket)?;
        }
        if found.is_empty() {
            BucketView::refuse_prefix(&bucket)?;
        }
        let ends = found.first().into_iter().chain(found.last()).filter(|_| prefix.is_none());
        let mut guesses = ends.filter_map(|id| Selection::key_prefix(&bucket, id).transpose());
        let Some(guess) = guesses.next().transpose()? else { return Ok((bucket, found)) };
        if found.iter().all(|id| id.topic.starts_with(&guess))
            && Selection::split_url(url).is_none()
        {
            findings.add(
                KeyPrefix,
                bucket,
                format!("using --key-prefix {guess}, which all keys have"),
            );
            return self.list_with(url, Some(&guess), findings);
        }
        findings.add(KeyPrefix, &bucket, format!("some objects need --key-prefix {guess}"));
        Ok((bucket, found))
    }

    fn open_tier(&self, url: &str, findings: &mut Findings) -> Result<Bucket> {
        let (tier, found) = self.list(url, findings)?;
        if found.is_empty() {
            return Err(ArchiveError::refused(tier, "no tiered segments; check the URL's prefix"));
        }
        Ok(tier)
    }
}

/// A bucket at the state that [`ViewOptions`] name.
#[derive(Debug)]
pub struct BucketView {
    pub(super) bucket: Bucket,
    /// The partitions of the selected topics, in order.
    pub(super) ids: Vec<PartitionId>,
    /// Without a chosen run, the one with which the bucket was compared.
    pub(super) newest: Option<BackupRun>,
    pub(super) options: ViewOptions,
    chosen: Option<BackupRun>,
    tier: Option<Bucket>,
}

impl BucketView {
    /// Opens a bucket, and reports the selected partitions of its newest run that it lacks.
    pub fn open(url: &str, options: &ViewOptions, findings: &mut Findings) -> Result<Self> {
        let tier = options.tiered.as_ref().map(|it| options.open_tier(it, findings)).transpose()?;
        let prefix = options.key_prefix.as_deref().filter(|_| tier.is_none());
        let (bucket, mut ids) = options.list_with(url, prefix, findings)?;
        let chosen = options.run.map(|it| it.find(&bucket)).transpose()?.map(sorted);
        if let Some(run) = &chosen {
            ids = run.partitions.iter().map(|it| it.id.clone()).collect();
        } else if ids.is_empty() && BackupRun::ids(&bucket)?.is_empty() {
            let reason = "no tiered segments or backups; check the URL's prefix";
            return Err(ArchiveError::refused(bucket, reason));
        }
        let topics = Selection { partitions: Vec::new(), ..options.selection.clone() };
        ids.retain(|id| topics.contains(id));
        let mut view = Self { bucket, ids, newest: None, options: options.clone(), chosen, tier };
        if options.run.is_none()
            && options.generation.is_none()
            && Selection::split_url(url).is_none()
        {
            view.compare_with_newest_run(findings)?;
        }
        Ok(view)
    }

    /// Fails if the bucket is the common prefix of backups, and names them.
    pub fn refuse_prefix(bucket: &Bucket) -> Result<()> {
        let below = BackupRun::locations(bucket)?;
        if below.is_empty() || !BackupRun::ids(bucket)?.is_empty() {
            return Ok(());
        }
        let reason = format!("it has the backups {}; add one of these to the URL", some_of(below));
        Err(ArchiveError::refused(bucket, reason))
    }

    fn compare_with_newest_run(&mut self, findings: &mut Findings) -> Result<()> {
        let bucket = &self.bucket;
        let newest = BackupRun::newest(bucket, |it| !it.is_partial).and_then(|run| {
            run.map_or_else(|| BackupRun::newest(bucket, |_| true), |it| Ok(Some(it)))
        });
        let Some(run) = findings.tolerate(newest)?.flatten() else { return Ok(()) };
        for id in run.partitions.iter().map(|it| &it.id) {
            if self.options.selection.contains(id) && self.ids.binary_search(id).is_err() {
                let text = format!("{} of run {} is not in the bucket", id.dir(), run.id);
                findings.add(Corrupt, bucket, text);
            }
        }
        self.newest = Some(sorted(run));
        Ok(())
    }

    /// Returns the bucket.
    #[must_use]
    pub const fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// Returns the run that the options name.
    #[must_use]
    pub const fn run(&self) -> Option<&BackupRun> {
        self.chosen.as_ref()
    }

    /// Returns the selected partitions, at least one, with every incarnation of a re-created topic.
    pub fn all_partitions(&self) -> Result<Vec<PartitionId>> {
        self.select(self.ids.clone())
    }

    /// Like [`all_partitions`](Self::all_partitions), with the last uploaded incarnations only.
    pub fn newest_partitions(&self, findings: &mut Findings) -> Result<Vec<PartitionId>> {
        let mut chosen = Vec::new();
        for topic in self.ids.chunk_by(|a, b| a.topic == b.topic) {
            let mut newest = topic[0].topic_id;
            if topic.iter().any(|it| it.topic_id != newest) {
                let text = list_topic_ids(topic);
                newest = Selection::newest_topic_id(&self.bucket, topic)?
                    .ok_or_else(|| ArchiveError::refused(&self.bucket, &text))?;
                findings.add(
                    RecreatedTopic,
                    &self.bucket,
                    format!("{text}; using the newest, {newest}"),
                );
            }
            chosen.extend(topic.iter().filter(|it| it.topic_id == newest).cloned());
        }
        self.select(chosen)
    }

    /// Applies the selection. Fails if a topic or partition that it names is not among `ids`.
    pub(super) fn select(&self, mut ids: Vec<PartitionId>) -> Result<Vec<PartitionId>> {
        let Selection { topics, partitions, topic_id } = &self.options.selection;
        ids.retain(|id| self.options.selection.contains(id));
        let topic = topics.iter().find(|it| ids.iter().all(|id| id.topic != **it));
        let number = partitions.iter().find(|it| ids.iter().all(|id| id.partition != **it));
        let reason = match (topic.filter(|_| partitions.is_empty() || !ids.is_empty()), number) {
            (Some(topic), _) => format!("no partition of topic {topic} matches"),
            (_, Some(number)) => format!("partition {number} was not found"),
            _ if !ids.is_empty() => return Ok(ids),
            _ if topic_id.is_some() => "no topic has this ID".into(),
            _ => "it has no partitions".into(),
        };
        Err(ArchiveError::refused(&self.bucket, reason))
    }

    /// Opens a partition.
    pub fn log(&self, id: &PartitionId, findings: &mut Findings) -> Result<ArchivedLog> {
        let generation = self.options.generation.or_else(|| generation_in(self.run()?, id));
        self.log_at(id, generation, findings)
    }

    pub(super) fn log_at(
        &self,
        id: &PartitionId,
        generation: Option<u32>,
        findings: &mut Findings,
    ) -> Result<ArchivedLog> {
        let log = ArchivedLog::open_tiers(&self.bucket, self.tier.as_ref(), id, generation)?;
        let run = self.newest.as_ref().filter(|_| generation.is_none());
        if let Some((listed, (found, _))) =
            run.and_then(|it| generation_in(it, id)).zip(log.generation())
            && listed > found
        {
            let text = format!("generation {listed} is missing, so this is generation {found}");
            findings.add(Corrupt, log.url(), text);
        }
        for warning in log.warnings() {
            findings.add(UnusedObjects, log.name(), warning);
        }
        Ok(log)
    }
}

/// Asks for a choice among the sorted partitions of a re-created topic.
pub(super) fn list_topic_ids(topic: &[PartitionId]) -> String {
    let mut ids: Vec<_> = topic.iter().map(|it| it.topic_id.to_string()).collect();
    ids.dedup();
    format!("topic {} has the IDs {}; choose one with --topic-id", topic[0].topic, ids.join(", "))
}

/// Sorts a run's partitions for [`generation_in`].
fn sorted(mut run: BackupRun) -> BackupRun {
    run.partitions.sort_by(|a, b| a.id.cmp(&b.id));
    run
}

fn generation_in(run: &BackupRun, id: &PartitionId) -> Option<u32> {
    Some(run.partitions[run.partitions.binary_search_by(|it| it.id.cmp(id)).ok()?].generation)
}
