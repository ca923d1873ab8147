//! Opens bucket URLs and selects their partitions.

use std::fs;
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::DirKind;
use alluvium_record_format::{Timestamp, Uuid};
use alluvium_tiered::archive::{
    ArchiveError, ArchivedLog, BackupRun, BucketView, RunChoice, ViewOptions,
};
use alluvium_tiered::{Bucket, BucketOptions, PartitionId, SegmentKey};
use clap::Args;

use crate::console::Console;
use crate::error::CliError;
use crate::findings::printing;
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
    #[arg(long, value_name = "RUN", value_parser = parse_run, conflicts_with = "generation")]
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

    /// Returns the library's form of these flags.
    pub(crate) fn options(&self, topics: &[String]) -> Result<ViewOptions, CliError> {
        self.tiered.as_deref().map_or(Ok(()), check_scheme)?;
        let (Self { partition, topic_id, run, generation, tiered, key_prefix }, mut it) =
            (self.clone(), ViewOptions::default());
        (it.selection.partitions, it.selection.topic_id) = (partition, topic_id);
        (it.selection.topics, it.run, it.generation) = (topics.to_vec(), run, generation);
        (it.tiered, it.key_prefix) = (tiered, key_prefix);
        Ok(it)
    }

    /// Returns whether `--partition` was given.
    pub(crate) const fn has_partition(&self) -> bool {
        !self.partition.is_empty()
    }

    /// Opens the bucket and returns the selected partitions, at least one.
    pub(crate) fn select(
        &self,
        url: &str,
        topics: &[String],
        incarnations: Incarnations,
        console: &mut Console,
    ) -> Result<(BucketView, Vec<PartitionId>), CliError> {
        let options = check_scheme(url).and_then(|()| self.options(topics))?;
        let view = printing(console, |findings| BucketView::open(url, &options, findings))?;
        let ids = match incarnations {
            Incarnations::All => view.all_partitions()?,
            Incarnations::Newest => printing(console, |findings| view.newest_partitions(findings))?,
        };
        Ok((view, ids))
    }
}

fn parse_run(text: &str) -> Result<RunChoice, String> {
    // Eight digits are a date.
    let time = match text.trim().parse().ok().filter(|id| *id < 10_000_000) {
        Some(id) => return Ok(RunChoice::Id(id)),
        None if text.trim().eq_ignore_ascii_case("latest") => i64::MAX,
        None => values::time(text)?,
    };
    Ok(RunChoice::Time(Timestamp::new(time)))
}

/// Opens a partition and prints its warnings.
pub(crate) fn open_log(
    view: &BucketView,
    id: &PartitionId,
    console: &mut Console,
) -> Result<ArchivedLog, CliError> {
    printing(console, |findings| view.log(id, findings))
}

/// Opens a bucket and lists its partitions.
pub(crate) fn open_listed(
    url: &str,
    console: &mut Console,
) -> Result<(Bucket, Vec<PartitionId>), CliError> {
    check_scheme(url)?;
    printing(console, |findings| ViewOptions::default().list(url, findings))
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
    check_scheme(url)?;
    Ok(options.open(url).map_err(ArchiveError::from)?)
}

/// Fails if this build lacks the cloud back end of `url`.
pub(crate) fn check_scheme(url: &str) -> Result<(), CliError> {
    let clouds = [
        ("s3://", "s3", cfg!(feature = "s3")),
        ("gs://", "gcs", cfg!(feature = "gcs")),
        ("az://", "azure", cfg!(feature = "azure")),
    ];
    let lowercase = url.trim().to_ascii_lowercase();
    match clouds.into_iter().find(|it| lowercase.starts_with(it.0)) {
        Some((scheme, feature, false)) => Err(CliError::MissingFeature { scheme, feature }),
        _ => Ok(()),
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
