//! Downloads a partition into a staging directory, recovers it there, and renames it into place.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use alluvium_log_manager::{Inline, Log, LogConfig, LogDir, Offset, StoredConfig, Uuid};
use alluvium_recovery::{
    CheckpointKind, LeaderEpochCache, OffsetCheckpoint, PartitionMetadata, TopicPartition,
    encode_epochs, replace_file, sync_directory,
};
use alluvium_segment::{DirLock, FileKind, Io, SegmentFileName, files, ownership};

use super::{ArchiveError, ArchivedLog, Extent, Result};
use crate::TieredError;

/// Identifies a partition directory that an unfinished run has already moved into place.
const RECEIPT: &str = "receipt";

/// Restores partitions into a log directory. It never changes an existing partition.
///
/// Until [`finish`](Self::finish), another `Restore` can resume from the downloaded segments.
#[derive(Debug)]
pub struct Restore {
    dir: PathBuf,
    /// `None` in a dry run.
    lock: Option<DirLock>,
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
    pub fn open(dir: &Path) -> Result<Self> {
        let failed = TieredError::io("create", dir);
        let absolute = std::path::absolute(dir).map_err(&failed)?;
        let missing = absolute.ancestors().take_while(|it| !it.exists()).count();
        ownership::create_dir_all(&absolute).map_err(&failed)?;
        for parent in absolute.ancestors().skip(1).take(missing) {
            sync_directory(&Io::new(), parent)?;
        }
        Ok(Self { lock: Some(LogDir::new(dir).lock()?), ..Self::dry_run(dir) })
    }

    /// Returns a restore that only checks for existing partitions, gaps and missing objects.
    #[must_use]
    pub fn dry_run(dir: &Path) -> Self {
        Self { dir: dir.into(), lock: None, restored: Vec::new() }
    }

    /// Restores `log` with this topic ID and [config](ArchivedLog::config). The partition appears
    /// only when it is complete, verified and durable. `progress` receives byte counts.
    pub fn partition(
        &mut self,
        log: &mut ArchivedLog,
        topic_id: Option<Uuid>,
        config: &LogConfig,
        progress: &mut dyn FnMut(u64),
    ) -> Result<RestoreSummary> {
        let (io, name) = (Io::new(), log.name());
        let (out, work) = (self.dir.join(&name), self.dir.join(files::RESTORE_STAGING).join(&name));
        let (url, options) = (log.url(), describe_options(log, topic_id));
        let receipt =
            |dir: &Path| fs::symlink_metadata(dir).map(|it| format!("{} {url}\n", it.ino()));
        if let Ok(found) = receipt(&out) {
            let stored = fs::read_to_string(work.join(RECEIPT)).unwrap_or_default();
            let refuse = |reason| Err(ArchiveError::refused(out.display(), reason));
            let Some(earlier) = stored.strip_prefix(&found) else {
                return refuse("already exists; restore only creates new partitions");
            };
            if earlier != options {
                return refuse(
                    "an earlier run restored it with another generation, limit or topic ID; \
                     repeat those options, or move the partition away",
                );
            }
            self.restored.push(work);
            return Ok(RestoreSummary { downloaded_bytes: 0, was_complete: true });
        }
        if !log.problems.is_empty() {
            return Err(log.problems.remove(0).1);
        }
        if self.lock.is_none() {
            return Ok(RestoreSummary::default());
        }
        let (staged, downloads) = (work.join(&name), work.join("downloads"));
        remove_dir(&staged)?;
        for dir in [&staged, &downloads] {
            ownership::create_dir_all(dir).map_err(TieredError::io("create", dir))?;
        }
        let (bytes, downloaded_bytes) = download(log, &downloads, &staged, progress)?;
        // Recovery may have truncated the downloads, so a retry must not use them.
        recover(log, &work, &staged, config, bytes)
            .or_else(|error| remove_dir(&work).and(Err(error)))?;
        if let Some(topic_id) = topic_id {
            PartitionMetadata::new(topic_id).write(&io, &staged)?;
        }
        StoredConfig::write(&io, &staged, config)?;
        self.update_checkpoints(log)?;
        let receipt = receipt(&staged).map_err(TieredError::io("stat", &staged))? + &options;
        replace_file(&io, &work.join(RECEIPT), receipt.as_bytes())?;
        io.rename(&staged, &out).map_err(TieredError::io("create", &out))?;
        sync_directory(&io, &self.dir)?;
        remove_dir(&downloads)?;
        self.restored.push(work);
        Ok(RestoreSummary { downloaded_bytes, was_complete: false })
    }

    /// Removes the resume state of the restored partitions.
    pub fn finish(self) -> Result<()> {
        if self.lock.is_some() {
            self.restored.iter().try_for_each(|work| remove_dir(work))?;
            // Fails if the restore of another partition is unfinished.
            drop(fs::remove_dir(self.dir.join(files::RESTORE_STAGING)));
        }
        Ok(())
    }

    /// Replaces the entries of any earlier partition of this name, which would hide records.
    fn update_checkpoints(&self, log: &ArchivedLog) -> Result<()> {
        let (io, key) = (Io::new(), TopicPartition::new(&*log.id.topic, log.id.partition));
        for kind in CheckpointKind::ALL {
            let mut checkpoint = match OffsetCheckpoint::read(&io, kind, &self.dir) {
                Err(error) if error.is_not_found() => OffsetCheckpoint::default(),
                read => read?,
            };
            let is_listed = checkpoint.offset(&key).is_some();
            let hides_records = log.extents.first().is_some_and(|it| it.base < log.offsets.start);
            let offset = match kind {
                CheckpointKind::RecoveryPoint | CheckpointKind::HighWatermark => log.offsets.end,
                _ if is_listed || (kind == CheckpointKind::LogStart && hides_records) => {
                    log.offsets.start
                }
                _ => continue,
            };
            checkpoint.insert(key.clone(), offset);
            checkpoint.write(&io, kind, &self.dir)?;
        }
        Ok(())
    }
}

/// Returns the options that a resumed restore must share with the interrupted one.
fn describe_options(log: &ArchivedLog, topic_id: Option<Uuid>) -> String {
    let (generation, limits) = (log.chosen_generation.unwrap_or(0), &log.limits);
    format!("{generation} {} {} {}", limits.start, limits.end, topic_id.unwrap_or_default())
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
            let renamed = file.sync_all().and_then(|()| Io::new().rename(&partial, &done));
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
    let found = alluvium_log_manager::repair::Partition::read(staged)?.end_offset()?;
    for base in first.into_iter().chain((found < end).then_some(end)) {
        let path = log_path(staged, base);
        ownership::open_or_create(&path).map_err(TieredError::io("create", &path))?;
    }
    let epochs =
        encode_epochs(&log.epochs[..log.epochs.partition_point(|it| it.start_offset < end)]);
    replace_file(&Io::new(), &staged.join(LeaderEpochCache::FILE_NAME), epochs.as_bytes())?;
    let options = Log::options().config(config.clone()).background(Arc::new(Inline::default()));
    let options = options.clean(false).log_start_offset(start).high_watermark(end);
    let opened = options.lock(DirLock::acquire(work)?).open(staged)?;
    let (valid, reached) = (opened.size_bytes(), opened.log_end_offset());
    // The restored log has no cleaner checkpoint to explain the gaps of its source.
    if config.cleanup_policy().compacts() {
        opened.accept_missing(start..end)?;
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
