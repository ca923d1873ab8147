//! Expands paths into segment checks and directory checks.

use std::ffi::OsStr;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_node::DirKind;
use alluvium_record_format::Offset;
use alluvium_recovery::{EpochEntry, read_epochs};
use alluvium_segment::{FileKind, Io, PartitionDirName, PartitionDirState, SegmentFileName, files};

use super::finding::{FindingKind, Findings};
use super::segment::SegmentJob;
use crate::partition::list;
use crate::{FileInfo, Partition, RepairError, is_state_file, kafka_extension, log_dirs};

/// The checks to run, in report order.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) segments: Vec<SegmentJob>,
    pub(super) groups: Vec<Group>,
    /// Bytes of all files that will be read.
    pub(super) bytes: u64,
    /// Partitions of log directories that cannot be listed.
    pub(super) failures: Vec<RepairError>,
}

/// A range of segments and the check that follows them.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) segments: Range<usize>,
    pub(super) rest: Rest,
    /// Findings from the directory listing.
    pub(super) findings: Findings,
}

/// The check that follows a group's segments.
#[derive(Debug)]
pub(super) enum Rest {
    /// None, for an individual segment file.
    Nothing,
    /// A state file.
    File(PathBuf),
    /// A partition. `is_alone` is set if its log directory is not being checked.
    Partition { partition: Partition, is_alone: bool },
    /// A log directory, after its partitions.
    LogDir(PathBuf),
}

impl Plan {
    /// Plans the check of one path: a file, a partition directory or a log directory.
    pub(super) fn add(&mut self, path: &Path) -> Result<(), RepairError> {
        let metadata = fs::metadata(path).map_err(RepairError::io("open", path))?;
        if metadata.is_file() {
            return self.add_file(path, metadata.len());
        }
        match DirKind::of(path)? {
            DirKind::Partition => self.add_partition(path, true),
            _ => log_dirs(path)?.iter().try_for_each(|dir| self.add_log_dir(dir)),
        }
    }

    fn add_file(&mut self, path: &Path, bytes: u64) -> Result<(), RepairError> {
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        let parsed = SegmentFileName::parse(name);
        if is_state_file(name) || parsed.is_some_and(|name| name.kind == FileKind::Snapshot) {
            let rest = Rest::File(path.to_path_buf());
            return self.group(Vec::new(), rest, Findings::default());
        }
        let job = match parsed {
            Some(parsed) => segment_around(path, parsed),
            None if kafka_extension(path) == Some("log") => {
                Some(SegmentJob { log: path.to_path_buf(), is_active: true, ..Default::default() })
            }
            None => return Err(RepairError::NotKafka(path.to_path_buf())),
        };
        let mut findings = Findings::default();
        if job.is_none() {
            findings.add(FindingKind::IndexOrphan, path, None, "the matching .log file is missing");
        }
        self.bytes += bytes;
        self.group(job.into_iter().collect(), Rest::Nothing, findings)
    }

    fn add_partition(&mut self, path: &Path, is_alone: bool) -> Result<(), RepairError> {
        let partition = Partition::survey(path)?;
        let mut findings = Findings::default();
        let jobs = jobs(&partition, &mut findings)?;
        self.bytes += partition.logs().map(|(segment, _)| segment.bytes()).sum::<u64>();
        self.group(jobs, Rest::Partition { partition, is_alone }, findings)
    }

    fn add_log_dir(&mut self, path: &Path) -> Result<(), RepairError> {
        let mut findings = Findings::default();
        let mut names = list(path)?;
        names.sort();
        for name in names {
            let child = path.join(&name);
            let text = name.to_str().unwrap_or_default();
            if text == files::BOOTSTRAP {
                let bytes = fs::metadata(&child).map_err(RepairError::io("stat", &child))?.len();
                self.add_file(&child, bytes)?;
            }
            // A dangling symlink is a partition on a disk that is not mounted.
            if PartitionDirName::parse(text).is_some() && child.is_symlink() {
                self.failures
                    .extend(fs::metadata(&child).map_err(RepairError::io("open", &child)).err());
            }
            if !child.is_dir() || text == files::REMOTE_INDEX_CACHE {
                continue;
            }
            match PartitionDirName::parse(text) {
                Some(name) if matches!(name.state, PartitionDirState::Delete(_)) => {}
                Some(_) => {
                    let added = self.add_partition(&child, false);
                    // The broker may have deleted the partition since the listing.
                    self.failures.extend(added.err().filter(|_| child.exists()));
                }
                None if text == files::UNFINISHED_RESTORE => {
                    findings.add(
                        FindingKind::UnfinishedRestore,
                        &child,
                        None,
                        "the restore has not removed its marker",
                    );
                }
                None => {
                    let detail = "the directory is not named TOPIC-PARTITION";
                    findings.add(FindingKind::Name, &child, None, detail);
                }
            }
        }
        self.group(Vec::new(), Rest::LogDir(path.to_path_buf()), findings)
    }

    #[expect(clippy::unnecessary_wraps, reason = "ends every function above")]
    fn group(
        &mut self,
        jobs: Vec<SegmentJob>,
        rest: Rest,
        findings: Findings,
    ) -> Result<(), RepairError> {
        let start = self.segments.len();
        self.segments.extend(jobs);
        self.groups.push(Group { segments: start..self.segments.len(), rest, findings });
        Ok(())
    }
}

/// Returns a job for each segment of a partition.
fn jobs(partition: &Partition, findings: &mut Findings) -> Result<Vec<SegmentJob>, RepairError> {
    let epochs: Arc<[EpochEntry]> = epochs(&partition.path, findings)?.into();
    let bases: Vec<Offset> = partition.logs().map(|(segment, _)| segment.base).collect();
    let path = |file: &Option<FileInfo>| file.as_ref().map(|file| file.path.clone());
    let jobs = partition.logs().enumerate().map(|(index, (segment, log))| SegmentJob {
        is_listed: true,
        base: segment.base,
        log: log.path.clone(),
        index: path(&segment.index),
        time_index: path(&segment.time_index),
        txn_index: path(&segment.txn_index),
        next_base: bases.get(index + 1).copied(),
        is_active: index + 1 == bases.len(),
        epochs: Arc::clone(&epochs),
    });
    Ok(jobs.collect())
}

/// Plans a job again from the current files. Returns `None` if its segment no longer exists.
pub(super) fn refresh(job: &SegmentJob) -> Result<Option<SegmentJob>, RepairError> {
    let Some(dir) = job.log.parent().filter(|_| job.is_listed) else {
        let created = Some(job.log.with_extension("txnindex")).filter(|path| path.is_file());
        return Ok(Some(SegmentJob {
            txn_index: job.txn_index.clone().or(created),
            ..job.clone()
        }));
    };
    let jobs = jobs(&Partition::survey(dir)?, &mut Findings::default())?;
    Ok(jobs.into_iter().find(|fresh| fresh.base == job.base))
}

/// Returns the job for a `.log` file, or for an index and its `.log` file if that exists.
fn segment_around(path: &Path, name: SegmentFileName) -> Option<SegmentJob> {
    let file = |kind| {
        let name = SegmentFileName { kind, ..name };
        let path = path.with_file_name(name.to_string());
        path.is_file().then_some(path)
    };
    let only = |kind| file(kind).filter(|_| name.kind == kind);
    Some(SegmentJob {
        base: name.offset,
        log: file(FileKind::Log)?,
        index: only(FileKind::OffsetIndex),
        time_index: only(FileKind::TimeIndex),
        txn_index: file(FileKind::TransactionIndex),
        is_active: true,
        ..SegmentJob::default()
    })
}

/// Reads the leader epochs. Reports a corrupt file and treats it as empty.
fn epochs(path: &Path, findings: &mut Findings) -> Result<Vec<EpochEntry>, RepairError> {
    match read_epochs(&Io::new(), path) {
        Ok(epochs) => Ok(epochs),
        Err(error) => match error.damage() {
            Some(damage) => {
                let at = u64::from(damage.position().get());
                findings.add(FindingKind::EpochFile, error.path(), at, damage.kind());
                Ok(Vec::new())
            }
            None => Err(RepairError::File(error)),
        },
    }
}
