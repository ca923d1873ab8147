//! Opens bucket URLs and selects their partitions.

use std::fs;
use std::path::{Path, PathBuf};

use alluvium_log_manager::DirKind;
use alluvium_record_format::Uuid;
use alluvium_recovery::PartitionMetadata;
use alluvium_tiered::archive::{ArchiveError, ArchivedLog, Extent, Selection};
use alluvium_tiered::{Bucket, BucketOptions, ObjectKind, PartitionId, SegmentKey};
use clap::Args;
use tempfile::TempDir;

use crate::console::Console;
use crate::error::CliError;
use crate::values;

/// Flags shared by the commands that read a bucket.
#[derive(Args, Debug)]
#[command(next_help_heading = "Options for a bucket URL")]
pub(crate) struct BucketArgs {
    /// Read only this partition number (repeatable)
    #[arg(long, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,

    /// Read this incarnation of a re-created topic
    #[arg(long, value_name = "ID", value_parser = values::topic_id, allow_hyphen_values = true)]
    topic_id: Option<Uuid>,

    /// Read this generation of a backup [default: the newest]
    #[arg(long, value_name = "N")]
    generation: Option<u32>,

    /// The storage plugin's key.prefix, if it does not end with a slash
    #[arg(long, value_name = "TEXT")]
    key_prefix: Option<String>,
}

/// Which incarnations of a re-created topic to read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Incarnations {
    All,
    Newest,
}

impl BucketArgs {
    /// Returns the URL if `paths` is one. Otherwise rejects these flags, `topics`, and a bucket
    /// directory as the only path.
    pub(crate) fn url<'a>(
        &self,
        paths: &'a [PathBuf],
        topics: &[String],
    ) -> Result<Option<&'a str>, CliError> {
        if let Some(url) = paths.iter().find_map(|path| as_url(path)) {
            let alone = CliError::Misplaced { option: "URL", requirement: "must be the only path" };
            return if paths.len() == 1 { Ok(Some(url)) } else { Err(alone) };
        }
        if let [path] = paths
            && let Some(url) = directory_url(path)
        {
            let reason = format!("this directory is a bucket; pass it as {url}");
            return Err(CliError::Unsupported { path: path.clone(), reason });
        }
        let flags = [
            topics.first().map(|_| "--topic"),
            self.partition.first().map(|_| "--partition"),
            self.topic_id.map(|_| "--topic-id"),
            self.generation.map(|_| "--generation"),
            self.key_prefix.as_ref().map(|_| "--key-prefix"),
        ];
        flags.into_iter().flatten().next().map_or(Ok(None), |option| {
            Err(CliError::Misplaced {
                option,
                requirement: "requires a bucket URL such as file:///DIR",
            })
        })
    }

    /// Opens the bucket and returns the selected partitions, at least one.
    pub(crate) fn select(
        &self,
        url: &str,
        topics: &[String],
        incarnations: Incarnations,
        console: &mut Console,
    ) -> Result<(Bucket, Vec<PartitionId>), CliError> {
        let options = Bucket::options().key_prefix(self.key_prefix.clone().unwrap_or_default());
        let (mut bucket, mut selection) = (open(url, &options)?, Selection::default());
        let (shown, mut found) = (PathBuf::from(bucket.to_string()), selection.list(&bucket)?);
        if let Some((root, directory)) = Selection::split_url(url).filter(|_| found.is_empty()) {
            bucket = open(root, &options)?;
            found = directory.list(&bucket)?;
        }
        let refuse = |reason| CliError::Unsupported { path: shown.clone(), reason };
        if found.is_empty() {
            return Err(refuse("no tiered segments or backups; check the URL's prefix".into()));
        }
        (selection.topics, selection.topic_id) = (topics.to_vec(), self.topic_id);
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
                let newest = Selection::newest_topic_id(&bucket, topic)?
                    .ok_or_else(|| refuse(text.clone()))?;
                console.note(&shown, None, format_args!("{text}; using the newest, {newest}"))?;
                selection.topic_id = Some(newest);
            }
            chosen.extend(topic.iter().filter(|id| selection.contains(id)).cloned());
        }
        if let Some(topic) = topics.iter().find(|it| found.iter().all(|id| id.topic != **it)) {
            return Err(refuse(format!("no partition of topic {topic} matches")));
        }
        if let Some(number) =
            self.partition.iter().find(|it| chosen.iter().all(|id| id.partition != **it))
        {
            return Err(refuse(format!("partition {number} was not found")));
        }
        if chosen.is_empty() {
            return Err(refuse("no topic has this ID".into()));
        }
        Ok((bucket, chosen))
    }

    /// Opens a partition and prints its warnings.
    pub(crate) fn log(
        &self,
        bucket: &Bucket,
        id: &PartitionId,
        console: &mut Console,
    ) -> Result<ArchivedLog, CliError> {
        let log = ArchivedLog::open(bucket, id, self.generation)?;
        for warning in log.warnings() {
            console.note(log.name().as_ref(), None, warning)?;
        }
        Ok(log)
    }
}

/// Returns `path` if it starts with a URL scheme.
pub(crate) fn as_url(path: &Path) -> Option<&str> {
    let text = path.to_str()?.trim();
    text.split_once("://")?.0.bytes().all(|it| it.is_ascii_alphanumeric()).then_some(text)
}

/// Returns the URL of `path` if it is a bucket's root, topic or partition directory.
fn directory_url(path: &Path) -> Option<String> {
    let dir = path.canonicalize().ok()?;
    let depth = if DirKind::of(&dir).ok()? == DirKind::Other { 2 } else { 0 };
    let escaped = dir.to_str()?.replace('%', "%25").replace('?', "%3F").replace('#', "%23");
    has_objects(&dir, depth).then(|| format!("file://{escaped}"))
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

/// A temporary partition directory, through which the file readers see one remote segment.
pub(crate) struct Spool {
    pub(crate) dir: PathBuf,
    /// The path for the `.log` file.
    pub(crate) file: PathBuf,
    _root: TempDir,
}

impl Spool {
    /// Creates the directory, and makes `console` print URLs instead of its paths.
    pub(crate) fn new(
        log: &ArchivedLog,
        extent: Option<&Extent>,
        console: &mut Console,
    ) -> Result<Self, CliError> {
        let root = TempDir::with_prefix("alluvium.")
            .map_err(CliError::io("create a directory in", &std::env::temp_dir()))?;
        let dir = root.path().join(log.name());
        fs::create_dir(&dir).map_err(CliError::io("create", &dir))?;
        if let Some(id) = log.topic_id() {
            write(
                &dir.join(PartitionMetadata::FILE_NAME),
                PartitionMetadata::new(id).to_text().as_bytes(),
            )?;
        }
        let key = extent.map(|it| &it.segment.key);
        let file = dir.join(format!("{:020}.log", key.map_or(0, |it| it.start_offset.get())));
        let object = key.map(|key| (file.clone(), log.bucket().object_url(key, ObjectKind::Log)));
        console.set_aliases(object.into_iter().chain([(dir.clone(), log.url())]).collect());
        Ok(Self { dir, file, _root: root })
    }

    /// Downloads an extent's batches.
    pub(crate) fn download(
        log: &ArchivedLog,
        extent: &Extent,
        console: &mut Console,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Self, CliError> {
        let spool = Self::new(log, Some(extent), console)?;
        log.download(std::slice::from_ref(extent), &spool.file, progress)?;
        Ok(spool)
    }

    /// Downloads the indexes, which describe the extent's whole segment.
    pub(crate) fn add_indexes(&self, log: &ArchivedLog, extent: &Extent) -> Result<(), CliError> {
        let indexes = log.bucket().indexes(&extent.segment).map_err(ArchiveError::from)?;
        let files = [("index", indexes.offset), ("timeindex", indexes.time)];
        let mut files = files.into_iter().chain(indexes.transaction.map(|it| ("txnindex", it)));
        files.try_for_each(|(extension, bytes)| write(&self.file.with_extension(extension), &bytes))
    }
}

pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    fs::write(path, bytes).map_err(CliError::io("write", path))
}
