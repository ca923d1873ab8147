//! Checks file names, producer snapshots, leader epochs, metadata and checkpoints.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use alluvium_log::hosting::DirGaps;
use alluvium_log::read::MissingOffsets;
use alluvium_node::{MetadataLog, NodeError, StoredConfig, with_causes};
use alluvium_record_format::Offset;
use alluvium_recovery::{
    CheckpointKind, FileError, MetaProperties, OffsetCheckpoint, PartitionMetadata, TopicPartition,
    read_epochs, read_snapshot,
};
use alluvium_segment::{Io, SegmentFileName, Suffix, files};

use super::finding::{FindingKind, Findings};
use super::recheck::is_past_end;
use crate::{LogFile, Partition, RepairError, SegmentFiles, is_live};

/// The path and log end offset of each partition in a log directory.
pub(super) type Ends = BTreeMap<TopicPartition, (PathBuf, Offset)>;

/// The result of scanning a partition's segments.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scanned {
    /// The log end offset, or `None` if the last segment is unreadable.
    pub(super) end: Option<Offset>,
    /// The base offset of the first segment that has been reported as unreadable.
    pub(super) first_unreadable: Option<Offset>,
}

impl Scanned {
    /// The result for a partition without segments.
    pub(super) const EMPTY: Self = Self { end: Some(Offset::new(0)), first_unreadable: None };
}

/// Checks a partition directory. Continues after an unreadable file, and returns the first failure.
pub(super) fn partition(
    partition: &Partition,
    scanned: Scanned,
    findings: &mut Findings,
) -> Result<(), RepairError> {
    let dir = &partition.path;
    names(partition, findings);
    // The search for gaps reads the segments again, so it can repeat their failure.
    let mut checked = gaps(partition, scanned, findings)
        .or_else(|error| if scanned.first_unreadable.is_some() { Ok(()) } else { Err(error) });
    if partition.is_metadata_log() {
        checked = checked.and(metadata_log(dir, findings));
    }
    let end = scanned.end.filter(|end| end.get() > 0);
    for (offset, file) in &partition.snapshots {
        let read = match read_snapshot(&Io::new(), &file.path) {
            Err(error) if partition.is_live && error.is_not_found() => continue,
            read => or_report(read, FindingKind::Snapshot, findings),
        };
        checked = checked.and(read.map(drop));
        if let Some(end) = end.filter(|end| is_past_end(dir, *offset, *end)) {
            let detail = format_args!("the log ends at offset {end}");
            findings.add(FindingKind::SnapshotAhead, &file.path, None, detail);
        }
    }
    let metadata = PartitionMetadata::read(&Io::new(), dir);
    checked = checked.and(or_report(metadata, FindingKind::Metadata, findings).map(drop));
    checked.and(stored_config(dir, findings)).and(epochs(dir, end, findings))
}

fn stored_config(dir: &Path, findings: &mut Findings) -> Result<(), RepairError> {
    match StoredConfig::read(&Io::new(), dir) {
        Err(NodeError::File { source, .. }) if source.damage().is_none() => {
            Err(RepairError::File(source))
        }
        Err(error) => {
            let path = dir.join(StoredConfig::FILE_NAME);
            findings.add(FindingKind::StoredConfig, &path, None, with_causes(&error));
            Ok(())
        }
        Ok(_) => Ok(()),
    }
}

/// Reports the lost offsets before the first unreadable segment.
fn gaps(
    partition: &Partition,
    scanned: Scanned,
    findings: &mut Findings,
) -> Result<(), RepairError> {
    let mut report = |missing: MissingOffsets| {
        let kind = match missing.was_flushed {
            true => FindingKind::OffsetsMissing,
            // A running broker records a follower's gaps when it flushes.
            false if partition.is_live => return,
            false => FindingKind::OffsetsUnflushed,
        };
        findings.add(kind, &partition.path, None, missing);
    };
    partition.missing_before(None, scanned.first_unreadable)?.into_iter().for_each(&mut report);
    let readable = Offset::new(0)..scanned.first_unreadable.or(scanned.end).unwrap_or_default();
    let gaps = DirGaps::new(partition.location.clone(), None);
    gaps.missing_batches(readable)?.into_iter().for_each(report);
    Ok(())
}

/// Checks that the latest snapshot and the log together yield a complete metadata image.
fn metadata_log(dir: &Path, findings: &mut Findings) -> Result<(), RepairError> {
    for problem in MetadataLog::read(dir).problems() {
        // The later problems can be gaps that this file would fill.
        if problem.is_permission_denied() {
            return Err(RepairError::io("read", problem.path())(
                ErrorKind::PermissionDenied.into(),
            ));
        }
        // Corrupt batches in segments have their own findings.
        let is_in_segment = problem.path().extension().is_some_and(|suffix| suffix == "log");
        if !is_in_segment || problem.corruption().is_none() {
            findings.add(FindingKind::MetadataLog, problem.path(), None, problem);
        }
    }
    Ok(())
}

/// Checks that `meta.properties` identifies a node, and exists next to a metadata log.
fn meta_properties(dir: &Path, findings: &mut Findings) -> Result<(), RepairError> {
    let detail =
        match or_report(MetaProperties::read(&Io::new(), dir), FindingKind::Metadata, findings)? {
            Some(Some(meta)) if meta.node_id.is_none() => "the file is empty or has no node ID",
            Some(None) if dir.join(files::METADATA_LOG).is_dir() => "the file is missing",
            _ => return Ok(()),
        };
    findings.add(FindingKind::Metadata, &dir.join(MetaProperties::FILE_NAME), None, detail);
    Ok(())
}

/// Checks for missing, orphaned, leftover and misnamed files.
fn names(partition: &Partition, findings: &mut Findings) {
    for segment in &partition.segments {
        let SegmentFiles { log, index, time_index, txn_index, .. } = segment;
        let Some(log) = log else {
            for file in [index, time_index, txn_index].into_iter().flatten() {
                findings.add(FindingKind::IndexOrphan, &file.path, None, "there is no .log");
            }
            continue;
        };
        // Brokers create indexes lazily, so an empty segment may have none.
        let missing = match (index, time_index) {
            _ if log.bytes == 0 => continue,
            (None, _) | (_, None) if partition.is_live && is_unwritten(&log.path) => continue,
            (None, None) => "no offset index and no time index",
            (None, Some(_)) => "no offset index",
            (Some(_), None) => "no time index",
            (Some(_), Some(_)) => continue,
        };
        findings.add(FindingKind::IndexMissing, &log.path, None, missing);
    }
    for (name, path) in &partition.suffixed {
        if matches!(name.suffix, Suffix::Cleaned | Suffix::Swap) {
            findings.add(FindingKind::LeftOver, path, None, "a replacement was interrupted");
        }
    }
    for other in &partition.others {
        let name = other.name.to_str().unwrap_or_default();
        let extension = Path::new(name).extension().and_then(OsStr::to_str);
        let is_like_one =
            matches!(extension, Some("log" | "index" | "timeindex" | "txnindex" | "snapshot"));
        if is_like_one {
            let detail = match (other.is_dir, SegmentFileName::parse(name)) {
                (true, Some(_)) => "a directory, not a regular file",
                (false, Some(_)) => "not a regular file",
                (_, None) => "the name is not an offset of 20 digits",
            };
            findings.add(FindingKind::Name, &other.path, None, detail);
        }
    }
}

fn is_unwritten(log: &Path) -> bool {
    LogFile::open(log).is_ok_and(|log| log.size_bytes() == 0)
}

/// Checks that epochs and their start offsets increase and do not exceed `end`, if given.
fn epochs(dir: &Path, end: Option<Offset>, findings: &mut Findings) -> Result<(), RepairError> {
    let path = dir.join(files::LEADER_EPOCHS);
    let entries = match read_epochs(&Io::new(), dir) {
        Ok(entries) => entries,
        // Planning has already reported the corruption.
        Err(FileError::Corrupt { .. }) => return Ok(()),
        Err(source) => return Err(RepairError::File(source)),
    };
    for pair in entries.windows(2) {
        let [before, after] = pair else { continue };
        if after.epoch <= before.epoch || after.start_offset < before.start_offset {
            let detail = format_args!(
                "epoch {} at offset {} after epoch {} at offset {}",
                after.epoch, after.start_offset, before.epoch, before.start_offset
            );
            findings.add(FindingKind::EpochFile, &path, None, detail);
        }
    }
    if let Some(last) = entries.last()
        && let Some(end) = end
        && is_past_end(dir, last.start_offset, end)
    {
        let detail = format_args!(
            "epoch {} begins at offset {}, the log ends at {end}",
            last.epoch, last.start_offset
        );
        findings.add(FindingKind::EpochAhead, &path, None, detail);
    }
    Ok(())
}

/// Checks the files of a log directory against its partitions.
pub(super) fn log_dir(dir: &Path, ends: &Ends, findings: &mut Findings) -> Result<(), RepairError> {
    meta_properties(dir, findings)?;
    for kind in CheckpointKind::ALL {
        let read = OffsetCheckpoint::read(&Io::new(), kind, dir);
        let read = or_report(read, FindingKind::Checkpoint, findings)?;
        let path = kind.path(dir);
        let mut unknown = Vec::new();
        for (partition, offset) in read.iter().flat_map(OffsetCheckpoint::iter) {
            match ends.get(partition) {
                Some((log, end)) => entry(kind, &path, (partition, offset), (log, *end), findings),
                // An unreadable partition has its own failure.
                None if dir.join(partition.to_string()).is_dir() => {}
                None => unknown.push(partition.to_string()),
            }
        }
        // On a running broker, checkpoints lag behind the creation and deletion of partitions.
        if let Some(first) = unknown.iter().min().filter(|_| !is_live(dir)) {
            let detail = match unknown.len() {
                1 => format!("{first} is not in the directory"),
                count => format!("{first} and {} more are not in the directory", count - 1),
            };
            findings.add(FindingKind::CheckpointStranger, &path, None, detail);
        }
    }
    Ok(())
}

/// Checks one partition's entries in the checkpoints of its log directory.
pub(super) fn above(partition: &Partition, end: Offset, findings: &mut Findings) {
    let Some(key) = partition.key() else { return };
    let dir = partition.location.log_dir();
    for kind in CheckpointKind::ALL {
        // The checkpoint files themselves are outside the requested path.
        let Ok(checkpoint) = OffsetCheckpoint::read(&Io::new(), kind, dir) else { continue };
        if let Some(offset) = checkpoint.offset(&key) {
            entry(kind, &kind.path(dir), (&key, offset), (&partition.path, end), findings);
        }
    }
}

/// Compares a checkpoint entry with the log end offset.
fn entry(
    kind: CheckpointKind,
    path: &Path,
    (partition, offset): (&TopicPartition, Offset),
    (dir, end): (&Path, Offset),
    findings: &mut Findings,
) {
    if !is_past_end(dir, offset, end) {
        return;
    }
    let detail = format_args!("{partition}: offset {offset}, the log ends at {end}");
    let is_start = kind == CheckpointKind::LogStart;
    let kind = if is_start { FindingKind::LogStart } else { FindingKind::CheckpointAhead };
    findings.add(kind, path, None, detail);
}

/// Checks a single state file.
pub(super) fn file(path: &Path, findings: &mut Findings) -> Result<(), RepairError> {
    let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match name {
        files::META_PROPERTIES => {
            meta_properties(dir, findings)?;
        }
        files::PARTITION_METADATA => {
            or_report(PartitionMetadata::read(&Io::new(), dir), FindingKind::Metadata, findings)?;
        }
        files::LEADER_EPOCHS => {
            or_report(read_epochs(&Io::new(), dir), FindingKind::EpochFile, findings)?;
            epochs(dir, None, findings)?;
        }
        _ if name.ends_with(".snapshot") => {
            or_report(read_snapshot(&Io::new(), path), FindingKind::Snapshot, findings)?;
        }
        _ => {
            or_report(
                OffsetCheckpoint::read_file(&Io::new(), path),
                FindingKind::Checkpoint,
                findings,
            )?;
        }
    }
    Ok(())
}

/// Returns the value, or reports its corruption as `kind` and returns `None`.
fn or_report<T>(
    read: Result<T, FileError>,
    kind: FindingKind,
    findings: &mut Findings,
) -> Result<Option<T>, RepairError> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(error) => match error.damage() {
            Some(damage) => {
                let at = u64::from(damage.position().get());
                let line = damage.line().map_or_else(String::new, |line| format!("line {line}: "));
                findings.add(kind, error.path(), at, format_args!("{line}{}", damage.kind()));
                Ok(None)
            }
            None => Err(RepairError::File(error)),
        },
    }
}
