//! Finds the log directory that a partition belongs to, across symlinks.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{fs, io};

use alluvium_recovery::evidence::Recorded;
use alluvium_recovery::{FileAction, FileError, TopicPartition};
use alluvium_segment::{PartitionDir, PartitionDirName};

use super::NodeError;

/// A partition directory, named as its log directory lists it.
///
/// A partition that is a symlink to another disk belongs to the log directory that contains the
/// link: that directory's lock and checkpoints apply to it.
///
/// # Examples
///
/// ```
/// use alluvium_node::PartitionPath;
///
/// let disk = tempfile::tempdir()?;
/// let partition = PartitionPath::resolve(&disk.path().join("orders-3"))?;
/// assert_eq!(partition.log_dir(), disk.path().canonicalize()?);
/// assert_eq!(partition.topic_partition().unwrap().partition(), 3);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionPath {
    path: PathBuf,
    name: Option<PartitionDirName>,
}

impl PartitionPath {
    /// Resolves `path`, which need not exist yet.
    ///
    /// In a chain of symlinks, the first entry that is in a log directory counts. A shortcut to a
    /// partition therefore resolves to the partition's own log directory.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError::File`] if a parent directory is inaccessible.
    pub fn resolve(path: &Path) -> Result<Self, NodeError> {
        let listed = PartitionDir::listed_path(path).or_else(|_missing| with_real_parent(path));
        listed.map(Self::listed).map_err(NodeError::io(path, FileAction::Open))
    }

    /// Wraps an entry of a log directory, without resolving any symlink.
    #[must_use]
    pub fn listed(path: PathBuf) -> Self {
        let name = path.file_name().and_then(|name| PartitionDirName::parse(name.to_str()?));
        Self { path, name }
    }

    /// Returns the path inside the log directory. Its last component may be a symlink.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the log directory.
    #[must_use]
    pub fn log_dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    /// Returns the parsed directory name, or `None` if Kafka would not accept it.
    #[must_use]
    pub const fn name(&self) -> Option<&PartitionDirName> {
        self.name.as_ref()
    }

    /// Returns the partition's key in the checkpoint files.
    ///
    /// Returns `None` for a `-delete` or `-stray` directory, because the checkpoint entries under
    /// its name describe the partition that replaced it.
    #[must_use]
    pub fn topic_partition(&self) -> Option<TopicPartition> {
        TopicPartition::of_dir(self.name.as_ref()?)
    }

    /// Returns whether the partition has a catalog, which makes it tiered whatever its config says.
    /// Loading it as local would raise the log start offset, and so delete the remote segments.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if that cannot be determined.
    pub fn has_catalog(&self) -> Result<bool, FileError> {
        Recorded::has_catalog(self.path())
    }
}

/// Returns whether both paths lead to the same existing directory.
pub(super) fn is_same_dir(one: &Path, other: &Path) -> bool {
    super::probe::Probe::default().is_same_dir(one, other)
}

/// Makes `path` absolute and resolves the symlinks in all components but the last.
fn with_real_parent(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return fs::canonicalize(&path);
    };
    match fs::canonicalize(parent) {
        Ok(parent) => Ok(parent.join(name)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(parent.join(name)),
        Err(error) => Err(error),
    }
}
