//! Lists the replicas in a set of log directories.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::{fs, io};

use alluvium_log::read::RecordRef;
use alluvium_log::{Isolation, ReadError, ReadOptions, RecordReader};
use alluvium_metadata::MetadataError;
use alluvium_node::LogDir;
use alluvium_record_format::{Offset, Uuid};
use alluvium_recovery::PartitionMetadata;
use alluvium_segment::{Io, PartitionDirName, PartitionDirState};

use super::{InspectError, or_collect};
use crate::partition::list;
use crate::{LogEnd, Partition, RepairError};

/// The partition directories of one or more nodes of a cluster.
///
/// Methods add what they cannot read to `errors` and continue with the other partitions.
#[derive(Debug)]
pub struct Inventory(Vec<Replica>);

/// A partition directory, including a future, stray or deleted one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replica {
    /// The directory.
    pub path: PathBuf,
    /// The topic, partition and state.
    pub name: PartitionDirName,
    /// The topic id in `partition.metadata`.
    pub topic_id: Option<Uuid>,
}

/// The size of a replica's files. The holes of preallocated indexes are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUsage {
    /// All files, including those awaiting deletion.
    pub bytes: u64,
    /// `.deleted` files, or all files of a `-delete` directory.
    pub deleted_bytes: u64,
}

impl Inventory {
    /// Lists the log directories. A directory that is named twice is listed once.
    pub fn read(log_dirs: &[LogDir], errors: &mut Vec<InspectError>) -> Self {
        let (mut replicas, mut seen) = (Vec::new(), BTreeSet::new());
        let dirs = log_dirs.iter().map(LogDir::path);
        for dir in dirs.filter(|dir| seen.insert(fs::canonicalize(dir).unwrap_or(dir.into()))) {
            for name in or_collect(list(dir).map_err(Into::into), errors).unwrap_or_default() {
                let path = dir.join(name);
                let name = path.file_name().and_then(|it| PartitionDirName::parse(it.to_str()?));
                let Some(name) = name.filter(|_| !path.is_file()) else { continue };
                let metadata = PartitionMetadata::read(&Io::new(), &path).map_err(Into::into);
                let topic_id = or_collect(metadata, errors).flatten().map(|it| it.topic_id);
                replicas.push(Replica { path, name, topic_id });
            }
        }
        replicas.sort_by(|a, b| (a.key(), &a.path).cmp(&(b.key(), &b.path)));
        Self(replicas)
    }

    /// Returns all replicas, ordered by topic and partition.
    #[must_use]
    pub fn replicas(&self) -> &[Replica] {
        &self.0
    }

    /// Returns the current replica of each partition of `topic`: the longest if there are several.
    #[must_use]
    pub fn partitions(&self, topic: &str) -> BTreeMap<i32, &Replica> {
        let end = |replica: &Replica| replica.log_end().ok().map(|it| it.end);
        let first = self.0.partition_point(|it| it.key().0 < topic);
        let replicas = self.0.iter().skip(first).take_while(|it| it.key().0 == topic);
        let mut found = BTreeMap::new();
        for replica in replicas.filter(|it| it.is_current()) {
            let index = replica.name.partition;
            if found.get(&index).copied().is_none_or(|other| end(other) < end(replica)) {
                found.insert(index, replica);
            }
        }
        found
    }
}

impl Replica {
    /// Measures the files. Files that the broker deletes meanwhile count as empty.
    ///
    /// # Errors
    ///
    /// Fails if the directory or a file's metadata cannot be read.
    pub fn usage(&self) -> Result<DiskUsage, InspectError> {
        let mut usage = DiskUsage::default();
        let files = match list(&self.path) {
            Err(it) if it.is_not_found() && !self.path.is_symlink() => Vec::new(),
            files => files?,
        };
        for path in files.iter().map(|name| self.path.join(name)) {
            let file = match fs::metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(source) => return Err(RepairError::Io { action: "stat", path, source }.into()),
                Ok(file) => file,
            };
            let extension = path.extension().and_then(|it| it.to_str());
            let bytes = match extension {
                _ if file.is_dir() => 0,
                // A small file can be stored inline, without blocks of its own.
                Some("index" | "timeindex") => file.len().min(file.blocks().max(8) * 512),
                _ => file.len(),
            };
            usage.bytes += bytes;
            if extension == Some("deleted")
                || matches!(self.name.state, PartitionDirState::Delete(_))
            {
                usage.deleted_bytes += bytes;
            }
        }
        Ok(usage)
    }

    /// Returns whether the broker serves this directory: it is not future, stray or deleted.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.name.state == PartitionDirState::Current
    }

    fn key(&self) -> (&str, i32) {
        (&self.name.topic, self.name.partition)
    }

    pub(super) fn log_end(&self) -> Result<LogEnd, InspectError> {
        let read = || {
            let partition = Partition::read(&self.path)?;
            partition.check_swaps().and_then(|()| partition.log_end(Offset::new(0)))
        };
        // A running broker can delete a segment between the listing and the scan.
        Ok(read().or_else(|error| if error.is_not_found() { read() } else { Err(error) })?)
    }

    /// Passes all data and control records to `apply`, and then returns its first error.
    pub(super) fn replay(
        &self,
        mut apply: impl FnMut(&RecordRef<'_>) -> Result<(), MetadataError>,
    ) -> Result<(), InspectError> {
        let options =
            ReadOptions::new().isolation(Isolation::LogEnd).control_records(true).uncached(true);
        let mut reader = RecordReader::open(&self.path, options.skip_deletes(true))?;
        let mut failed = None;
        let mut visit = |record: RecordRef<'_>| {
            if let Err(error) = apply(&record) {
                failed.get_or_insert((record.offset, error));
            }
            ControlFlow::<()>::Continue(())
        };
        while let Err(error) = reader.visit(&mut visit) {
            match error {
                // The share coordinator deletes records that later snapshots supersede.
                ReadError::OutOfRange { offset, start } if offset < start => reader.seek(start),
                error => return Err(error.into()),
            }
        }
        let Some((offset, source)) = failed else { return Ok(()) };
        Err(InspectError::Record { path: self.path.clone(), offset, source })
    }
}
