//! The common start of a command that modifies partitions: resolve, lock, then read.

use std::path::{Path, PathBuf};

use alluvium_log_manager::node::{DirKind, Node, PartitionPath};
use alluvium_segment::DirLock;

use crate::console::Console;
use crate::data_dir::DataDir;
use crate::error::CliError;
use crate::open_files::refuse_if_open;
use crate::settings::TopicArgs;

/// A locked log directory and the node that it belongs to.
pub(crate) struct Session {
    /// The path to work on: the argument, or the symlink in `log.dirs` that points to it.
    pub(crate) dir: PathBuf,
    pub(crate) node: Node,
    pub(crate) data: DataDir,
    /// `None` in a dry run.
    pub(crate) lock: Option<DirLock>,
}

impl Session {
    /// Locks the log directory of `dir`, then reads its checkpoints and the node's configs.
    pub(crate) fn open(
        dir: &Path,
        topic: &TopicArgs,
        is_dry_run: bool,
        console: &mut Console,
    ) -> Result<Self, CliError> {
        Self::open_among(dir, &[], topic, is_dry_run, console)
    }

    /// Like [`open`](Self::open), for a command that deletes by the configs in `given`.
    pub(crate) fn open_among(
        dir: &Path,
        given: &[PathBuf],
        topic: &TopicArgs,
        is_dry_run: bool,
        console: &mut Console,
    ) -> Result<Self, CliError> {
        let dir = listed_path(dir, topic)?;
        if !is_dry_run {
            refuse_if_open(&dir)?;
        }
        let (data, lock) = DataDir::locked(&dir, is_dry_run, console)?;
        let node = topic.checked(topic.open_among(&dir, given)?, console)?;
        Ok(Self { dir, node, data, lock })
    }
}

/// Returns the path under which the broker knows `dir`. The target of a symlinked partition is
/// covered by the lock and checkpoints of the log directory that holds the link.
pub(crate) fn listed_path(dir: &Path, topic: &TopicArgs) -> Result<PathBuf, CliError> {
    if topic.file().is_some() && DirKind::of(dir)? == DirKind::Partition {
        let listed = topic.open(dir)?.partition(dir)?;
        if listed.path() != PartitionPath::resolve(dir)?.path() {
            return Ok(listed.path().to_path_buf());
        }
    }
    Ok(dir.to_path_buf())
}
