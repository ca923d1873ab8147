//! A log directory: its partitions, lock, owner and checkpoints.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_record_format::{Offset, Uuid};
use alluvium_recovery::{
    CheckpointKind, CleanShutdown, FileAction, FileError, MetaProperties, OffsetCheckpoint,
    TopicPartition, removal,
};
use alluvium_segment::{DirLock, Io, LockError, ownership};

use super::dir_kind::{log_dirs_in, names};
use super::probe::Probe;
use super::{DirKind, Node, NodeError, PartitionPath};

/// The size of a checkpoint file without entries.
pub(super) const CHECKPOINT_HEADER_BYTES: u64 = 4;

/// One entry of `log.dirs`. Holds only the path; each method reads the current state.
///
/// # Examples
///
/// ```
/// use alluvium_node::LogDir;
///
/// let disk = tempfile::tempdir()?;
/// std::fs::create_dir(disk.path().join("orders-0"))?;
/// assert_eq!(LogDir::new(disk.path()).partitions()?.len(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDir {
    path: PathBuf,
}

impl LogDir {
    /// Names a log directory without accessing it.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Returns the log directories of a partition, a log directory or a volume: at least one.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError::NotKafka`] if `path` is none of these, and [`NodeError::File`] if it
    /// cannot be listed.
    pub fn find(path: &Path) -> Result<Vec<Self>, NodeError> {
        if DirKind::of(path)? == DirKind::Partition {
            return Ok(vec![Self::new(PartitionPath::resolve(path)?.log_dir())]);
        }
        let dirs = log_dirs_in(path)?;
        if dirs.is_empty() {
            return Err(NodeError::NotKafka { path: path.to_path_buf() });
        }
        Ok(dirs.into_iter().map(Self::new).collect())
    }

    /// Returns the path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads `meta.properties`, if it exists and is valid.
    #[must_use]
    pub fn identity(&self) -> Option<MetaProperties> {
        Probe::default().identity(&self.path)
    }

    /// Returns the directory ID in a valid `meta.properties`.
    #[must_use]
    pub fn directory_id(&self) -> Option<Uuid> {
        self.identity()?.directory_id
    }

    /// Lists the current and future replicas by name, including the metadata log.
    ///
    /// A dangling symlink is listed too, so that the caller reports an unmounted disk.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError::File`] if the directory cannot be listed.
    pub fn partitions(&self) -> Result<Vec<PartitionPath>, NodeError> {
        let entries = names(&self.path)?.into_iter();
        let entries = entries.map(|name| PartitionPath::listed(self.path.join(name)));
        let deleted = removal::pending(&Io::new(), &self.path).map_err(NodeError::file)?;
        let entries = entries.filter(|it| Some(it.path()) != deleted.as_deref());
        let is_dir = |path: &Path| fs::metadata(path).map_or(path.is_symlink(), |it| it.is_dir());
        Ok(entries.filter(|it| it.topic_partition().is_some() && is_dir(it.path())).collect())
    }

    /// Takes the lock that a running broker holds.
    ///
    /// # Errors
    ///
    /// Returns [`LockError`] if the directory is in use or `.lock` cannot be created.
    pub fn lock(&self) -> Result<DirLock, LockError> {
        DirLock::acquire(&self.path)
    }

    /// Runs `work` without the clean-shutdown marker, so that a crash triggers log recovery.
    /// Restores the marker only on success.
    ///
    /// # Errors
    ///
    /// Fails if `work` fails, or if the marker cannot be removed or written.
    pub fn without_shutdown_marker<T, E: From<FileError>>(
        &self,
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let (io, path) = (Io::new(), self.path.join(CleanShutdown::FILE_NAME));
        let marker = CleanShutdown::read(&io, &self.path)?.zip(fs::metadata(&path).ok());
        CleanShutdown::remove(&io, &self.path)?;
        let done = work()?;
        if let Some((marker, original)) = marker {
            marker.write(&io, &self.path)?;
            let restored = fs::File::open(&path).and_then(|new| ownership::copy(&original, &new));
            restored.map_err(|error| FileError::io(&path, FileAction::Write, error))?;
        }
        Ok(done)
    }

    /// Durably replaces a checkpoint file.
    ///
    /// A lost log start checkpoint may have listed tiered partitions. Its replacement gives each
    /// candidate the entry 0, which Kafka would assume anyway, so that it still counts as tiered.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the directory cannot be examined or the write fails.
    pub fn write_checkpoint(
        &self,
        io: &Io,
        kind: CheckpointKind,
        mut checkpoint: OffsetCheckpoint,
    ) -> Result<(), FileError> {
        let is_whole = || {
            kind.path(&self.path).metadata().is_ok_and(|it| it.len() >= CHECKPOINT_HEADER_BYTES)
                && OffsetCheckpoint::read(io, kind, &self.path).is_ok()
        };
        if kind == CheckpointKind::LogStart && !is_whole() {
            let failed =
                |it| FileError::io(&self.path, FileAction::Read, std::io::Error::other(it));
            let node =
                Node::options().open_dirs(std::slice::from_ref(&self.path)).map_err(failed)?;
            for partition in self.partitions().map_err(failed)? {
                if let Some(key) = partition.topic_partition()
                    && checkpoint.offset(&key).is_none()
                    && node.config(&partition).tiering().starts_below_local
                {
                    checkpoint.insert(key, Offset::new(0));
                }
            }
        }
        checkpoint.write(io, kind, &self.path)
    }

    /// Reads one offset checkpoint, through the [cache](crate::cache_checkpoints) if it is enabled.
    ///
    /// # Errors
    ///
    /// Fails like [`OffsetCheckpoint::read`].
    pub fn checkpoint(
        &self,
        io: &Io,
        kind: CheckpointKind,
    ) -> Result<Arc<OffsetCheckpoint>, FileError> {
        crate::checkpoint_cache::read(io, kind.path(&self.path))
    }

    /// Returns whether a restore into this directory is running, or has not finished.
    #[must_use]
    pub fn has_unfinished_restore(&self) -> bool {
        self.path.join(alluvium_segment::files::UNFINISHED_RESTORE).is_dir()
    }

    /// Reads the offset checkpoints and the clean-shutdown marker.
    ///
    /// Take the [lock](Self::lock) first if the result leads to a change: a broker rewrites these
    /// files during shutdown.
    ///
    /// # Errors
    ///
    /// Returns I/O errors. A corrupt checkpoint counts as empty; see [`Checkpoints::take_errors`].
    pub fn checkpoints(&self, io: &Io) -> Result<Checkpoints, FileError> {
        let marker = CleanShutdown::read(io, &self.path)?;
        let mut found = Checkpoints { marker, ..Checkpoints::default() };
        for kind in CheckpointKind::ALL {
            match self.checkpoint(io, kind) {
                Ok(checkpoint) => found.files.push((kind, Some(checkpoint))),
                Err(error) if error.damage().is_some() => {
                    found.files.push((kind, None));
                    found.errors.push(error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }
}

/// The offset checkpoints and the clean-shutdown marker of a log directory.
#[derive(Debug, Default)]
pub struct Checkpoints {
    marker: Option<CleanShutdown>,
    /// `None` marks a corrupt file.
    files: Vec<(CheckpointKind, Option<Arc<OffsetCheckpoint>>)>,
    errors: Vec<FileError>,
}

impl Checkpoints {
    /// Removes and returns one error for each corrupt checkpoint file.
    pub fn take_errors(&mut self) -> Vec<FileError> {
        std::mem::take(&mut self.errors)
    }

    /// Returns the checkpointed offset of `partition`.
    #[must_use]
    pub fn offset(&self, kind: CheckpointKind, partition: &TopicPartition) -> Option<Offset> {
        self.files.iter().find(|(other, _)| *other == kind)?.1.as_ref()?.offset(partition)
    }

    /// Returns the marker if the last shutdown was clean.
    #[must_use]
    pub const fn clean_shutdown(&self) -> Option<CleanShutdown> {
        self.marker
    }

    /// Returns whether a checkpoint file exists but cannot be parsed.
    #[must_use]
    pub fn is_corrupt(&self, kind: CheckpointKind) -> bool {
        self.files.iter().any(|(other, file)| *other == kind && file.is_none())
    }
}
