//! Downloads a partition into a staging directory, recovers it there, and renames it into place.

use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::node::Node;
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::{Incoming, Installer, Locking, Plan};
use alluvium_log_manager::tasks::Inline;
use alluvium_log_manager::{Log, LogConfig, Offset};
use alluvium_platform::sync::sync_all;
use alluvium_record_format::Uuid;
use alluvium_recovery::Copies;
use alluvium_recovery::evidence::Ledger;
use alluvium_recovery::{LeaderEpochCache, encode_epochs, replace_file};
use alluvium_segment::ownership::FileAccess;
use alluvium_segment::{
    DirLock, FileKind, Io, PartitionDirName, SegmentFileName, files, ownership,
};

use super::{ArchiveError, ArchivedLog, Extent, Result};
use crate::TieredError;

/// Identifies a partition directory that an unfinished run has already moved into place.
const RECEIPT: &str = "receipt";

pub(super) const OTHER_RESTORE: &str = "an earlier run restored it with another generation, limit \
    or topic ID; repeat those options and the --run of that time, or pass --replace";

/// Restores partitions into a node's log directories, through an [`Installer`].
///
/// Until [`finish`](Self::finish), another `Restore` can resume from the downloaded segments.
#[derive(Debug)]
pub(super) struct Restore {
    installer: Installer,
    pub(super) is_dry_run: bool,
    restored: Vec<PathBuf>,
}

/// The result of restoring one partition.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct RestoreSummary {
    /// The bytes that this run downloaded.
    pub downloaded_bytes: u64,
    /// Whether an interrupted run had already restored the partition, as the bucket was then.
    pub was_complete: bool,
}

impl Restore {
    /// Creates the log directory if it is missing, and locks it.
    pub(super) fn open(dir: &Path) -> Result<Self> {
        Ok(Self::with(Installer::open(dir, Node::options(), Locking::Always)?, false))
    }

    /// Returns a restore into the node of `installer`. A dry run only checks for existing
    /// partitions, gaps and missing objects.
    pub(super) const fn with(installer: Installer, is_dry_run: bool) -> Self {
        Self { installer, is_dry_run, restored: Vec::new() }
    }

    pub(super) const fn installer(&self) -> &Installer {
        &self.installer
    }

    /// Restores `log` with this topic ID and [config](ArchivedLog::config). The partition appears
    /// only when it is complete, verified and durable. `progress` receives byte counts.
    pub(super) fn partition(
        &mut self,
        log: &mut ArchivedLog,
        topic_id: Option<Uuid>,
        config: &LogConfig,
        progress: &mut dyn FnMut(u64),
    ) -> Result<RestoreSummary> {
        let mut incoming = log.incoming(config);
        incoming.topic_id = topic_id.and(incoming.topic_id);
        incoming.new_topic_id = topic_id.filter(|id| Some(*id) != log.topic_id());
        Ok(self.install(log, &incoming, progress)?.0)
    }

    /// Like [`partition`](Self::partition), with the options in [`ArchivedLog::incoming`]. Also
    /// returns what the installer did.
    pub(super) fn install(
        &mut self,
        log: &mut ArchivedLog,
        incoming: &Incoming,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(RestoreSummary, Plan)> {
        let (is_dry_run, name) = (self.is_dry_run, log.name());
        let installer = &self.installer;
        if let Some(out) = installer.find(&incoming.name)? {
            let is_same = is_same_restore(log, incoming, &out);
            if is_same == Some(true) {
                let mut again = incoming.clone();
                (again.replace, again.log_dir) = (true, None);
                let plan = installer.plan(&again)?;
                self.restored.push(work_for(&out));
                return Ok((RestoreSummary { downloaded_bytes: 0, was_complete: true }, plan));
            }
            if is_same.is_some() && !incoming.replace {
                return Err(ArchiveError::refused(out.display(), OTHER_RESTORE));
            }
        }
        let plan = installer.plan(incoming)?;
        if !log.problems.is_empty() {
            return Err(log.problems.remove(0).1);
        }
        if is_dry_run {
            return Ok((RestoreSummary::default(), plan));
        }
        let work = work_for(&plan.path);
        let (staged, downloads) = (work.join(&name), work.join("downloads"));
        remove_dir(&staged)?;
        ownership::create_dir_all(&work).map_err(TieredError::io("create", &work))?;
        // The files take their mode from these directories. An interrupted run leaves the second.
        let mode = log.backup.as_ref().and_then(|it| it.mode);
        let access = mode.map_or(FileAccess::PRIVATE, FileAccess::with_mode);
        for dir in [&staged, &downloads].into_iter().filter(|dir| !dir.is_dir()) {
            access.create_dir(dir).map_err(TieredError::io("create", dir))?;
        }
        let (bytes, downloaded_bytes) = download(log, &downloads, &staged, progress)?;
        // Recovery may have truncated the downloads, so a retry must not use them.
        recover(log, &work, &staged, &incoming.config.clone().unwrap_or_default(), bytes)
            .or_else(|error| remove_dir(&work).and(Err(error)))?;
        if log.backup.as_ref().is_some_and(|it| it.is_only_copy) {
            Copies::Sole.record(&Io::new(), &staged)?;
        }
        // The installer may edit the segments, which are links to the downloads.
        remove_dir(&downloads)?;
        let receipt = receipt(log, &staged).map_err(TieredError::io("stat", &staged))?
            + &format!("{}\n{bytes}", describe_options(log, incoming));
        replace_file(&Io::new(), &work.join(RECEIPT), receipt.as_bytes())?;
        let plan = installer.install(incoming, &staged)?;
        self.restored.push(work);
        Ok((RestoreSummary { downloaded_bytes, was_complete: false }, plan))
    }

    /// Returns whether an unfinished restore has put this log's partition in place.
    pub(super) fn has_restored(&self, log: &ArchivedLog) -> Result<bool> {
        let found = self.installer.find(&PartitionDirName::new(&log.id.topic, log.id.partition))?;
        Ok(found.is_some_and(|out| earlier_options(log, &out).is_some()))
    }

    /// Removes the resume state of the restored partitions.
    pub(super) fn finish(self) -> Result<()> {
        for work in self.restored.iter().filter(|_| !self.is_dry_run) {
            remove_dir(work)?;
            // Fails while another partition has resume state.
            drop(work.parent().map(fs::remove_dir));
        }
        Ok(())
    }
}

impl ArchivedLog {
    /// Describes the log to an [`Installer`]. Call it after [`narrow`](Self::narrow).
    #[must_use]
    pub fn incoming(&self, config: &LogConfig) -> Incoming {
        let (mut it, Range { start, end }) =
            (Incoming::new(&self.id.topic, self.id.partition), self.offsets());
        let checkpoint = self.backup.as_ref().map_or(self.first_offset, |it| it.checkpoint);
        it.topic_id = self.topic_id();
        it.cluster_id = self.backup.as_ref().and_then(|it| it.cluster_id.clone());
        it.epochs = Some(self.epochs.iter().filter(|it| it.start_offset < end).copied().collect());
        it.is_tiered = self.was_tiered() && !self.has_remote_tier && checkpoint < start;
        it.checkpoint = Some(checkpoint);
        (it.start, it.is_outdated, it.config) = (start, true, Some(config.clone()));
        it
    }
}

/// Returns the directory of the resume state for the partition at `out`.
fn work_for(out: &Path) -> PathBuf {
    out.with_file_name(files::RESTORE_STAGING).join(out.file_name().unwrap_or_default())
}

fn receipt(log: &ArchivedLog, dir: &Path) -> io::Result<String> {
    fs::symlink_metadata(dir).map(|it| format!("{} {}\n", it.ino(), log.url()))
}

/// Returns the options with which an unfinished run restored `log` to `out`. A partition that has
/// shrunk since is treated like any other existing one.
fn earlier_options(log: &ArchivedLog, out: &Path) -> Option<String> {
    let stored = fs::read_to_string(work_for(out).join(RECEIPT)).ok()?;
    let rest = stored.strip_prefix(&receipt(log, out).ok()?)?;
    let (options, restored) = rest.split_once('\n')?;
    let found: u64 = Partition::survey(out).ok()?.logs().map(|it| it.1.bytes).sum();
    (found >= restored.parse().ok()?).then(|| options.into())
}

/// Returns the options that a resumed restore must share with the interrupted one.
fn describe_options(log: &ArchivedLog, incoming: &Incoming) -> String {
    let (generation, limits) = (log.generation().map_or(0, |it| it.0), &log.limits);
    // Later remote segments extend only a generation that the caller has not chosen.
    let extension = if log.has_remote_tier && log.chosen_generation.is_none() { "+" } else { "" };
    let topic_id = incoming.new_topic_id.or(incoming.topic_id).unwrap_or_default();
    format!("{generation}{extension} {} {} {topic_id}", limits.start, limits.end)
}

/// Returns whether an unfinished restore has put the same state at `out`, if it has put any.
pub(super) fn is_same_restore(log: &ArchivedLog, incoming: &Incoming, out: &Path) -> Option<bool> {
    Some(earlier_options(log, out)? == describe_options(log, incoming))
}

/// Fills `staged` with `.log` files. Returns their size, and the bytes that were downloaded.
fn download(
    log: &ArchivedLog,
    downloads: &Path,
    staged: &Path,
    progress: &mut dyn FnMut(u64),
) -> Result<(u64, u64)> {
    let (mut total, mut downloaded, partial) = (0, 0, downloads.join("partial"));
    for extents in log.extents.chunk_by(|a, b| a.base == b.base) {
        let (done, target) =
            (downloads.join(download_name(extents)), log_path(staged, extents[0].base));
        if let Ok(found) = fs::metadata(&done) {
            progress(found.len());
        } else {
            let file = log.download(extents, &partial, &mut |bytes| {
                downloaded += bytes;
                progress(bytes);
            })?;
            let renamed = sync_all(&file).and_then(|()| Io::new().rename(&partial, &done));
            renamed.map_err(TieredError::io("write", &done))?;
        }
        // On a file system without hard links, an interruption repeats the download.
        let linked = fs::hard_link(&done, &target).or_else(|_| Io::new().rename(&done, &target));
        total += linked
            .and_then(|()| fs::metadata(&target))
            .map_err(TieredError::io("create", &target))?
            .len();
    }
    Ok((total, downloaded))
}

/// Names a download after its content, because the bucket can change before the restore resumes.
fn download_name(extents: &[Extent]) -> String {
    let mut crc = crc32fast::Hasher::new();
    for Extent { segment, offsets, .. } in extents {
        crc.update(format!("{} {} {};", segment.key.id, offsets.start, offsets.end).as_bytes());
    }
    format!("{}_{}_{:08x}", extents[0].base, extents[0].segment.key.id, crc.finalize())
}

/// Runs log recovery, which builds the indexes and the producer state.
fn recover(
    log: &ArchivedLog,
    work: &Path,
    staged: &Path,
    config: &LogConfig,
    bytes: u64,
) -> Result<()> {
    let (start, end) = (log.offsets.start, log.offsets.end);
    // Compaction can remove the batches at either end. Empty segments preserve the offsets.
    let first = log.extents.first().is_none_or(|it| it.base > start).then_some(start);
    let found = Partition::read(staged)?.end_offset()?;
    for base in first.into_iter().chain((found < end).then_some(end)) {
        let path = log_path(staged, base);
        ownership::open_or_create(&path).map_err(TieredError::io("create", &path))?;
    }
    let epochs =
        encode_epochs(&log.epochs[..log.epochs.partition_point(|it| it.start_offset < end)]);
    replace_file(&Io::new(), &staged.join(LeaderEpochCache::FILE_NAME), epochs.as_bytes())?;
    // The restored log has no cleaner checkpoint to explain the gaps of its source.
    if config.cleanup_policy().compacts() {
        let mut ledger = Ledger::read(&Io::new(), staged)?;
        ledger.allow_compaction(end);
        ledger.write(&Io::new(), staged)?;
    }
    let options = Log::options().config(config.clone()).background(Arc::new(Inline::default()));
    let state =
        LogState { log_start_offset: start, high_watermark: Some(end), ..LogState::default() };
    // A replica's recovery truncates at the first invalid batch, which the size then reveals.
    let options = options.assuming(Copies::Replicated);
    let opened = options.state(state).lock(DirLock::acquire(work)?).open(staged)?;
    let (valid, reached) = (opened.size_bytes(), opened.log_end_offset());
    if config.cleanup_policy().compacts() {
        opened.accept_missing(start..opened.local_log_start_offset())?;
    }
    for missing in opened.missing_offsets()? {
        if log.checked.contains(&missing.offsets.start) {
            opened.accept_missing(missing.offsets)?;
        }
    }
    opened.flush(true)?;
    opened.close()?;
    if (valid, reached) != (bytes, end) {
        let reason = format!(
            "recovery kept {valid} of {bytes} bytes and ended at offset {reached} of {end}"
        );
        return Err(TieredError::corrupt(log.url(), reason).into());
    }
    Ok(())
}

fn log_path(dir: &Path, base: Offset) -> PathBuf {
    dir.join(SegmentFileName::new(base, FileKind::Log).to_string())
}

fn remove_dir(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => Ok(removed.map_err(TieredError::io("remove", dir))?),
    }
}
