//! Lists a partition directory: its segments, snapshots, and what else lies there.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use alluvium_log_manager::{DirKind, LogDir, LogState, PartitionPath};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use alluvium_segment::{FileKind, Io, SegmentFileName, Suffix};

use crate::console::Console;
use crate::error::CliError;
use crate::log_file::LogFile;
use crate::walk::{Step, Walk};

/// A file and its size when the directory was listed.
#[derive(Clone, Debug)]
pub(crate) struct FileInfo {
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

/// The files of one segment.
#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentFiles {
    pub(crate) base: Offset,
    pub(crate) log: Option<FileInfo>,
    pub(crate) index: Option<FileInfo>,
    pub(crate) time_index: Option<FileInfo>,
    pub(crate) txn_index: Option<FileInfo>,
}

impl SegmentFiles {
    /// Bytes of all files.
    pub(crate) fn bytes(&self) -> u64 {
        self.all().map(|file| file.bytes).sum()
    }

    /// Returns the files that exist, the `.log` first.
    pub(crate) fn all(&self) -> impl Iterator<Item = &FileInfo> {
        [&self.log, &self.index, &self.time_index, &self.txn_index].into_iter().flatten()
    }
}

/// Something in the directory that belongs to no segment.
#[derive(Clone, Debug)]
pub(crate) struct Other {
    pub(crate) name: OsString,
    pub(crate) path: PathBuf,
    pub(crate) is_dir: bool,
}

impl Other {
    /// Why it cannot be what its name says: a file of a segment.
    pub(crate) fn not_a_file(&self) -> Option<CliError> {
        self.name.to_str().and_then(SegmentFileName::parse)?;
        Some(CliError::NotAFile { path: self.path.clone(), is_dir: self.is_dir })
    }
}

/// What lies in a partition directory.
#[derive(Debug)]
pub(crate) struct Partition {
    pub(crate) path: PathBuf,
    /// The name and log directory under which the broker knows the partition.
    pub(crate) location: PartitionPath,
    /// By base offset. Indexes without a log are here too, logs of other names are not.
    pub(crate) segments: Vec<SegmentFiles>,
    /// By offset.
    pub(crate) snapshots: Vec<(Offset, FileInfo)>,
    /// Files with a suffix: `.deleted`, `.cleaned`, `.swap`.
    pub(crate) suffixed: Vec<(SegmentFileName, PathBuf)>,
    pub(crate) others: Vec<Other>,
}

impl Partition {
    /// Lists `path`. Refuses a directory, pipe or device under the name of a file of a segment:
    /// who passes it over takes the log for another one.
    pub(crate) fn read(path: &Path) -> Result<Self, CliError> {
        let partition = Self::survey(path)?;
        match partition.others.iter().find_map(Other::not_a_file) {
            Some(error) => Err(error),
            None => Ok(partition),
        }
    }

    /// Lists `path`. The caller names what among [`others`](Self::others) should be a file.
    pub(crate) fn survey(path: &Path) -> Result<Self, CliError> {
        let mut partition = Self {
            path: path.to_path_buf(),
            location: PartitionPath::resolve(path)?,
            segments: Vec::new(),
            snapshots: Vec::new(),
            suffixed: Vec::new(),
            others: Vec::new(),
        };
        let mut segments = BTreeMap::new();
        for entry in fs::read_dir(path).map_err(CliError::io("list", path))? {
            let entry = entry.map_err(CliError::io("list", path))?;
            partition.add(&entry, &mut segments)?;
        }
        partition.segments = segments.into_values().collect();
        partition.snapshots.sort_by_key(|(offset, _)| *offset);
        partition.others.sort_by(|a, b| a.name.cmp(&b.name));
        partition.suffixed.sort_by_key(|(name, _)| *name);
        Ok(partition)
    }

    /// Segments that have a log.
    pub(crate) fn logs(&self) -> impl DoubleEndedIterator<Item = (&SegmentFiles, &FileInfo)> {
        self.segments.iter().filter_map(|segment| Some((segment, segment.log.as_ref()?)))
    }

    /// The key of this partition in checkpoints; `None` for a stray and one that waits for
    /// deletion, as those lines are of the partition that took its place.
    pub(crate) fn key(&self) -> Option<TopicPartition> {
        self.location.topic_partition()
    }

    /// Returns the topic, or an empty string if the directory is not named like a partition.
    pub(crate) fn topic(&self) -> &str {
        self.location.name().map_or("", |name| &name.topic)
    }

    /// Returns whether a standalone `Log` keeps its offsets in this directory.
    pub(crate) fn has_state_file(&self) -> bool {
        self.others.iter().any(|file| file.name == LogState::FILE_NAME)
    }

    /// Returns whether this is the KRaft metadata log.
    pub(crate) fn is_metadata_log(&self) -> bool {
        self.topic() == "__cluster_metadata"
    }

    /// The log start offset: the base offset of the first segment, or what the checkpoint of
    /// the log directory says when that is more.
    pub(crate) fn log_start(&self, console: &mut Console) -> Result<Offset, CliError> {
        let first = self.logs().next().map_or(Offset::new(0), |(segment, _)| segment.base);
        let stated = match self.noted(CheckpointKind::LogStart) {
            Err(CliError::File { source }) if source.damage().is_some() => {
                console.shared_file_error(source)?;
                None
            }
            other => other?,
        };
        Ok(stated.map_or(first, |stated| stated.max(first)))
    }

    /// What a checkpoint of the log directory says of the partition.
    pub(crate) fn noted(&self, kind: CheckpointKind) -> Result<Option<Offset>, CliError> {
        if self.has_state_file() && kind != CheckpointKind::Cleaner {
            let io = Io::new();
            let state = LogDir::new(self.location.log_dir())
                .checkpoints(&io)
                .and_then(|checkpoints| LogState::read(&io, &self.location, &checkpoints))
                .map_err(|source| CliError::File { source })?;
            return Ok(match kind {
                CheckpointKind::LogStart => Some(state.log_start_offset),
                CheckpointKind::HighWatermark => state.high_watermark,
                _ => Some(state.recovery_point),
            });
        }
        let Some(key) = self.key() else { return Ok(None) };
        match OffsetCheckpoint::read(&Io::new(), kind, self.location.log_dir()) {
            Ok(checkpoint) => Ok(checkpoint.offset(&key)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(source) => Err(CliError::File { source }),
        }
    }

    /// The largest time of the batch that holds `offset`, where there is one.
    pub(crate) fn time_at(&self, offset: Offset) -> Result<Option<Timestamp>, CliError> {
        let Some((_, log)) = self.logs().rfind(|(files, _)| files.base <= offset) else {
            return Ok(None);
        };
        let file = LogFile::open(&log.path)?;
        let mut walk = Walk::new(&file, 0);
        loop {
            match walk.step()? {
                Step::Entry(head) if head.last_offset >= offset => return Ok(head.max_timestamp),
                Step::End => return Ok(None),
                _ => {}
            }
        }
    }

    fn add(
        &mut self,
        entry: &fs::DirEntry,
        segments: &mut BTreeMap<Offset, SegmentFiles>,
    ) -> Result<(), CliError> {
        let (name, path) = (entry.file_name(), self.path.join(entry.file_name()));
        let parsed = name.to_str().and_then(SegmentFileName::parse);
        let metadata = match fs::metadata(&path) {
            Ok(metadata) => metadata,
            // Gone since the directory was listed, as files of a running broker go; or a link to
            // nothing, which is no absence where a segment should be.
            Err(error)
                if error.kind() == ErrorKind::NotFound
                    && (parsed.is_none() || fs::symlink_metadata(&path).is_err()) =>
            {
                return Ok(());
            }
            Err(error) => return Err(CliError::io("stat", &path)(error)),
        };
        let Some(parsed) = parsed.filter(|_| metadata.is_file()) else {
            self.others.push(Other { name, path, is_dir: metadata.is_dir() });
            return Ok(());
        };
        if parsed.suffix != Suffix::None {
            self.suffixed.push((parsed, path));
            return Ok(());
        }
        let info = FileInfo { path, bytes: metadata.len() };
        if parsed.kind == FileKind::Snapshot {
            self.snapshots.push((parsed.offset, info));
            return Ok(());
        }
        let segment = segments
            .entry(parsed.offset)
            .or_insert_with(|| SegmentFiles { base: parsed.offset, ..SegmentFiles::default() });
        match parsed.kind {
            FileKind::Log => segment.log = Some(info),
            FileKind::OffsetIndex => segment.index = Some(info),
            FileKind::TimeIndex => segment.time_index = Some(info),
            FileKind::TransactionIndex => segment.txn_index = Some(info),
            _ => {}
        }
        Ok(())
    }
}

/// Fails unless `path` is a partition directory.
pub(crate) fn must_be_partition(path: &Path) -> Result<(), CliError> {
    match DirKind::of(path)? {
        DirKind::Partition => Ok(()),
        _ => Err(CliError::NotAPartition { path: path.to_path_buf() }),
    }
}

/// Whether a file is one of the small ones that stand beside partitions or segments.
pub(crate) fn is_small_file(name: &str) -> bool {
    CheckpointKind::ALL.iter().any(|kind| kind.file_name() == name)
        || matches!(name, "meta.properties" | "partition.metadata" | "leader-epoch-checkpoint")
}

/// The names in a directory.
pub(crate) fn list(path: &Path) -> Result<Vec<OsString>, CliError> {
    let entries = fs::read_dir(path).map_err(CliError::io("list", path))?;
    entries.map(|entry| Ok(entry.map_err(CliError::io("list", path))?.file_name())).collect()
}
