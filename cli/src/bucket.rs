//! Opens bucket URLs and selects their partitions.

mod run_choice;

use std::cell::OnceCell;
use std::fs;
use std::path::{Path, PathBuf};

use alluvium_log_manager::DirKind;
use alluvium_record_format::Uuid;
use alluvium_tiered::archive::{ArchiveError, ArchivedLog, BackupRun, Selection};
use alluvium_tiered::{Bucket, BucketOptions, PartitionId, SegmentKey};
use clap::Args;

use self::run_choice::RunChoice;
use crate::console::Console;
use crate::error::CliError;
use crate::values;

/// Flags shared by the commands that read a bucket.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Options for a bucket URL")]
pub(crate) struct BucketArgs {
    /// Read only this partition number (repeatable)
    #[arg(long, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,

    /// Read this incarnation of a re-created topic
    #[arg(long, value_name = "ID", value_parser = values::topic_id, allow_hyphen_values = true)]
    topic_id: Option<Uuid>,

    /// Read this backup run: its ID, `latest`, or the last one that began by a time
    #[arg(long, value_name = "RUN", value_parser = RunChoice::parse, conflicts_with = "generation")]
    run: Option<RunChoice>,

    /// Read this generation of each partition [default: the newest]
    #[arg(long, value_name = "N")]
    generation: Option<u32>,

    /// Add the segments in this tiered storage bucket to those of the backup
    #[arg(long, value_name = "URL")]
    tiered: Option<String>,

    /// The storage plugin's key.prefix, if it does not end with a slash
    #[arg(long, value_name = "TEXT")]
    key_prefix: Option<String>,

    /// The run that `select` has found.
    #[arg(skip)]
    chosen: OnceCell<BackupRun>,

    /// Without `--run`, the run with which `select` has compared the bucket.
    #[arg(skip)]
    newest: OnceCell<BackupRun>,

    /// The bucket of `--tiered`, once `select` has opened it.
    #[arg(skip)]
    tier: OnceCell<Bucket>,
}

/// Which incarnations of a re-created topic to read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Incarnations {
    All,
    Newest,
}

impl BucketArgs {
    /// Returns the bucket if `paths` is one. Otherwise rejects these flags and `topics`.
    pub(crate) fn url<'a>(
        &self,
        paths: &'a [PathBuf],
        topics: &[String],
    ) -> Result<Option<&'a str>, CliError> {
        if let Some(url) = paths.iter().find_map(|path| as_bucket(path)) {
            let alone = CliError::Misplaced { option: "URL", requirement: "must be the only path" };
            return if paths.len() == 1 { Ok(Some(url)) } else { Err(alone) };
        }
        let flags = [
            topics.first().map(|_| "--topic"),
            self.partition.first().map(|_| "--partition"),
            self.topic_id.map(|_| "--topic-id"),
            self.generation.map(|_| "--generation"),
            self.run.map(|_| "--run"),
            self.tiered.as_ref().map(|_| "--tiered"),
            self.key_prefix.as_ref().map(|_| "--key-prefix"),
        ];
        flags.into_iter().flatten().next().map_or(Ok(None), |option| {
            Err(CliError::Misplaced {
                option,
                requirement: "requires a bucket URL such as file:///DIR",
            })
        })
    }

    /// Opens the bucket, and returns all partitions in it or in the run of `--run`.
    pub(crate) fn open_run(
        &self,
        url: &str,
        console: &mut Console,
    ) -> Result<(Bucket, Vec<PartitionId>), CliError> {
        let (bucket, mut found) = self.open(url, console)?;
        if let Some(run) = self.run {
            let run = run.find(&bucket)?;
            found = run.partitions.iter().map(|it| it.id.clone()).collect();
            found.sort();
            self.chosen.get_or_init(|| sorted(run));
        }
        Ok((bucket, found))
    }

    /// Opens the bucket and that of `--tiered`, and returns the partitions in the first.
    fn open(
        &self,
        url: &str,
        console: &mut Console,
    ) -> Result<(Bucket, Vec<PartitionId>), CliError> {
        let Some(tiered) = &self.tiered else {
            return open_listed(url, self.key_prefix.as_deref(), console);
        };
        let (tier, found) = open_listed(tiered, self.key_prefix.as_deref(), console)?;
        if found.is_empty() {
            let reason = "no tiered segments; check the URL's prefix".to_owned();
            return Err(CliError::Unsupported { path: tier.to_string().into(), reason });
        }
        self.tier.get_or_init(|| tier);
        open_listed(url, None, console)
    }

    /// Returns the run of `--run`, after [`select`](Self::select).
    pub(crate) fn run(&self) -> Option<&BackupRun> {
        self.chosen.get()
    }

    /// Returns whether `--run` or `--generation` gives a number, which each bucket counts
    /// separately.
    pub(crate) const fn has_number(&self) -> bool {
        matches!(self.run, Some(RunChoice::Id(_))) || self.generation.is_some()
    }

    /// Returns whether `--partition` was given.
    pub(crate) const fn has_partition(&self) -> bool {
        !self.partition.is_empty()
    }

    /// Returns whether `--generation` was given.
    pub(crate) const fn has_generation(&self) -> bool {
        self.generation.is_some()
    }

    /// Returns whether any of these flags selects partitions or generations.
    pub(crate) const fn is_narrowed(&self) -> bool {
        !self.partition.is_empty() || self.topic_id.is_some() || self.generation.is_some()
    }

    /// Opens the bucket and returns the selected partitions, at least one.
    pub(crate) fn select(
        &self,
        url: &str,
        topics: &[String],
        incarnations: Incarnations,
        console: &mut Console,
    ) -> Result<(Bucket, Vec<PartitionId>), CliError> {
        let (bucket, found) = self.open_run(url, console)?;
        if found.is_empty() {
            let reason = "no tiered segments or backups; check the URL's prefix".into();
            return Err(CliError::Unsupported { path: bucket.to_string().into(), reason });
        }
        let chosen = self.narrow((url, &bucket), found, topics, incarnations, console)?;
        self.check_found(&bucket, &chosen, topics).map(|()| (bucket, chosen))
    }

    /// Returns the selected partitions among those that [`open_run`](Self::open_run) has found.
    pub(crate) fn narrow(
        &self,
        (url, bucket): (&str, &Bucket),
        mut found: Vec<PartitionId>,
        topics: &[String],
        incarnations: Incarnations,
        console: &mut Console,
    ) -> Result<Vec<PartitionId>, CliError> {
        let (shown, mut selection) = (PathBuf::from(bucket.to_string()), Selection::default());
        let refuse = |reason| CliError::Unsupported { path: shown.clone(), reason };
        (selection.topics, selection.topic_id) = (topics.to_vec(), self.topic_id);
        if self.run.is_none() && self.generation.is_none() && Selection::split_url(url).is_none() {
            self.compare_with_newest_run(bucket, &found, &selection, console)?;
        }
        found.retain(|id| selection.contains(id));
        let mut chosen = Vec::new();
        for topic in found.chunk_by(|a, b| a.topic == b.topic) {
            let mut ids: Vec<_> = topic.iter().map(|it| it.topic_id.to_string()).collect();
            ids.dedup();
            (selection.partitions, selection.topic_id) = (self.partition.clone(), None);
            if ids.len() > 1 && incarnations == Incarnations::Newest {
                let text = format!(
                    "topic {} has the IDs {}; choose one with --topic-id",
                    topic[0].topic,
                    ids.join(", ")
                );
                let newest = Selection::newest_topic_id(bucket, topic)?
                    .ok_or_else(|| refuse(text.clone()))?;
                console.note(&shown, None, format_args!("{text}; using the newest, {newest}"))?;
                selection.topic_id = Some(newest);
            }
            chosen.extend(topic.iter().filter(|id| selection.contains(id)).cloned());
        }
        Ok(chosen)
    }

    /// Fails if a topic or partition that the flags name is not among `chosen`.
    pub(crate) fn check_found(
        &self,
        bucket: &Bucket,
        chosen: &[PartitionId],
        topics: &[String],
    ) -> Result<(), CliError> {
        let refuse = |reason| CliError::Unsupported { path: bucket.to_string().into(), reason };
        if let Some(topic) = topics.iter().find(|it| chosen.iter().all(|id| id.topic != **it))
            && (self.partition.is_empty() || !chosen.is_empty())
        {
            return Err(refuse(format!("no partition of topic {topic} matches")));
        }
        if let Some(number) =
            self.partition.iter().find(|it| chosen.iter().all(|id| id.partition != **it))
        {
            return Err(refuse(format!("partition {number} was not found")));
        }
        if chosen.is_empty() {
            let reason = if self.topic_id.is_some() {
                "no topic has this ID"
            } else {
                "it has no partitions"
            };
            return Err(refuse(reason.into()));
        }
        Ok(())
    }

    /// Reports the selected partitions that the newest run lists, but the bucket lacks.
    fn compare_with_newest_run(
        &self,
        bucket: &Bucket,
        found: &[PartitionId],
        selection: &Selection,
        console: &mut Console,
    ) -> Result<(), CliError> {
        let newest = BackupRun::newest(bucket, |it| !it.is_partial).and_then(|run| {
            run.map_or_else(|| BackupRun::newest(bucket, |_| true), |it| Ok(Some(it)))
        });
        let Some(run) = report_damage(newest, console)?.flatten() else { return Ok(()) };
        let is_wanted = |id: &&PartitionId| {
            selection.contains(id)
                && (self.partition.is_empty() || self.partition.contains(&id.partition))
        };
        for id in run.partitions.iter().map(|it| &it.id).filter(is_wanted) {
            if found.binary_search(id).is_err() {
                let text = format_args!("{} of run {} is not in the bucket", id.dir(), run.id);
                console.damage(bucket.to_string().as_ref(), None, text)?;
            }
        }
        self.newest.get_or_init(|| sorted(run));
        Ok(())
    }

    /// Returns the newest run, if [`select`](Self::select) has compared the bucket with it.
    pub(crate) fn newest(&self) -> Option<&BackupRun> {
        self.newest.get()
    }

    /// Opens a partition and prints its warnings.
    pub(crate) fn log(
        &self,
        bucket: &Bucket,
        id: &PartitionId,
        console: &mut Console,
    ) -> Result<ArchivedLog, CliError> {
        self.log_at(bucket, id, self.generation.or_else(|| generation_in(self.run()?, id)), console)
    }

    /// Like [`log`](Self::log), at another generation.
    pub(crate) fn log_at(
        &self,
        bucket: &Bucket,
        id: &PartitionId,
        generation: Option<u32>,
        console: &mut Console,
    ) -> Result<ArchivedLog, CliError> {
        let log = ArchivedLog::open_tiers(bucket, self.tier.get(), id, generation)?;
        let listed =
            self.newest().filter(|_| generation.is_none()).and_then(|run| generation_in(run, id));
        if let Some((listed, (found, _))) = listed.zip(log.generation()).filter(|it| it.0 > it.1.0)
        {
            let text =
                format_args!("generation {listed} is missing, so this is generation {found}");
            console.damage(log.url().as_ref(), None, text)?;
        }
        for warning in log.warnings() {
            console.note(log.name().as_ref(), None, warning)?;
        }
        Ok(log)
    }
}

/// Opens a bucket and lists its partitions. Finds a key prefix that all of them share.
pub(crate) fn open_listed(
    url: &str,
    prefix: Option<&str>,
    console: &mut Console,
) -> Result<(Bucket, Vec<PartitionId>), CliError> {
    let options = Bucket::options().key_prefix(prefix.unwrap_or_default());
    let mut bucket = open(url, &options)?;
    let mut found = Selection::default().list(&bucket)?;
    if let Some((root, directory)) = Selection::split_url(url).filter(|_| found.is_empty()) {
        bucket = open(root, &options)?;
        found = directory.list(&bucket)?;
    }
    if found.is_empty() {
        refuse_prefix(&bucket)?;
    }
    let ends = found.first().into_iter().chain(found.last()).filter(|_| prefix.is_none());
    let mut guesses = ends.filter_map(|id| Selection::key_prefix(&bucket, id).transpose());
    let Some(guess) = guesses.next().transpose()? else { return Ok((bucket, found)) };
    let shown = PathBuf::from(bucket.to_string());
    if found.iter().all(|id| id.topic.starts_with(&guess)) && Selection::split_url(url).is_none() {
        console.note(
            &shown,
            None,
            format_args!("using --key-prefix {guess}, which all keys have"),
        )?;
        return open_listed(url, Some(&guess), console);
    }
    console.note(&shown, None, format_args!("some objects need --key-prefix {guess}"))?;
    Ok((bucket, found))
}

/// Fails if the bucket is the common prefix of backups, and names them.
pub(crate) fn refuse_prefix(bucket: &Bucket) -> Result<(), CliError> {
    let below = BackupRun::locations(bucket)?;
    if below.is_empty() || !BackupRun::ids(bucket)?.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "it has the backups {}; add one of these to the URL",
        crate::readable::some_of(below)
    );
    Err(CliError::Unsupported { path: bucket.to_string().into(), reason })
}

/// Returns `path` if it starts with a URL scheme.
pub(crate) fn as_url(path: &Path) -> Option<&str> {
    let text = path.to_str()?.trim();
    text.split_once("://")?.0.bytes().all(|it| it.is_ascii_alphanumeric()).then_some(text)
}

/// Returns `path` if it is a URL, or a bucket's root, topic or partition directory.
pub(crate) fn as_bucket(path: &Path) -> Option<&str> {
    as_url(path).or_else(|| {
        let dir = path.canonicalize().ok()?;
        let depth = if DirKind::of(&dir).ok()? == DirKind::Other { 2 } else { 0 };
        path.to_str()
            .filter(|_| (depth > 0 && BackupRun::is_location(&dir)) || has_objects(&dir, depth))
    })
}

/// Fails if a command that needs local files is given a bucket.
pub(crate) fn refuse_bucket(path: &Path) -> Result<(), CliError> {
    let requirement =
        "is a bucket, but this command needs local files; `alluvium restore` it first";
    as_bucket(path).map_or(Ok(()), |_| Err(CliError::Misplaced { option: "DIR", requirement }))
}

/// Sorts a run's partitions for [`generation_in`].
fn sorted(mut run: BackupRun) -> BackupRun {
    run.partitions.sort_by(|a, b| a.id.cmp(&b.id));
    run
}

fn generation_in(run: &BackupRun, id: &PartitionId) -> Option<u32> {
    Some(run.partitions[run.partitions.binary_search_by(|it| it.id.cmp(id)).ok()?].generation)
}

/// Samples `dir` and `depth` levels of subdirectories for the objects of a remote segment.
fn has_objects(dir: &Path, depth: u8) -> bool {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.take(32).map(|entry| entry.path()).any(|path| {
        let key = path.ancestors().nth(3).and_then(|root| path.strip_prefix(root).ok()?.to_str());
        key.and_then(SegmentKey::parse).is_some() || (depth > 0 && has_objects(&path, depth - 1))
    })
}

/// Opens a bucket. Errors omit `url`, which may hold credentials.
pub(crate) fn open(url: &str, options: &BucketOptions) -> Result<Bucket, CliError> {
    let clouds = [
        ("s3://", "s3", cfg!(feature = "s3")),
        ("gs://", "gcs", cfg!(feature = "gcs")),
        ("az://", "azure", cfg!(feature = "azure")),
    ];
    let lowercase = url.trim().to_ascii_lowercase();
    match clouds.into_iter().find(|it| lowercase.starts_with(it.0)) {
        Some((scheme, feature, false)) => Err(CliError::MissingFeature { scheme, feature }),
        _ => Ok(options.open(url).map_err(ArchiveError::from)?),
    }
}

/// Reports missing or corrupt data with exit code 1 and returns `None`. Passes other errors on.
pub(crate) fn report_damage<T>(
    result: Result<T, impl Into<CliError>>,
    console: &mut Console,
) -> Result<Option<T>, CliError> {
    match result.map_err(Into::into) {
        Err(CliError::Archive(error)) if error.damaged().is_some() => {
            console.mark_corrupt();
            console.report(format_args!("alluvium: {error}")).map(|()| None)
        }
        result => result.map(Some),
    }
}

/// Reports the gaps and missing objects of a log, and returns their number.
pub(crate) fn report_problems(
    log: &mut ArchivedLog,
    console: &mut Console,
) -> Result<u64, CliError> {
    let mut problems = log.take_problems().into_iter();
    problems.try_fold(0, |count, it| report_damage::<()>(Err(it), console).map(|_| count + 1))
}
