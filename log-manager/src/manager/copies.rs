//! Decides whether the logs of each directory are replicas or only copies.

use std::io;
use std::path::Path;
use std::sync::Arc;

use alluvium_log::{LogError, hosting};
use alluvium_node::LogDir;
use alluvium_recovery::{CheckpointKind, Copies, FileError, OffsetCheckpoint};
use alluvium_segment::Io;

use super::data_dir::DataDir;

/// Applies and records the caller's declaration, or else what the files show. In a directory that
/// remains undeclared, each log decides for itself.
pub(super) fn resolve(dirs: &[Arc<DataDir>], declared: Option<Copies>, io: &Io) {
    let live = || dirs.iter().filter(|dir| dir.is_live());
    // A log can move to any directory, so one undeclared log keeps all new ones unmarked.
    let mut found = live().filter_map(|dir| has_only_copies(dir).map_err(|it| dir.fail(it)).ok());
    let copies = declared.or_else(|| found.all(|is_sole| is_sole).then_some(Copies::Sole));
    for dir in live() {
        let recorded = match copies {
            Some(copies) => record(*dir.copies.get_or_init(|| copies), io, dir.path()),
            None => Copies::of_log_dir(dir.path()).map(|found| {
                if let Some(Copies::Sole) = found {
                    dir.copies.get_or_init(|| Copies::Sole);
                }
            }),
        };
        // A shortage must not prevent startup. The next one tries again.
        if let Some(error) = recorded.err().filter(|it| !dir.health().tolerates(it)) {
            dir.fail(error.into());
        }
    }
}

fn record(copies: Copies, io: &Io, dir: &Path) -> Result<(), FileError> {
    let kind = CheckpointKind::HighWatermark;
    // Until the first checkpoint, nothing else would show that a high watermark is being kept.
    if copies.is_replicated() && !kind.path(dir).exists() {
        OffsetCheckpoint::new().write(io, kind, dir)?;
    }
    copies.record(io, dir)
}

/// Returns whether every usable directory holds only copies.
pub(super) fn are_sole(dirs: &[Arc<DataDir>]) -> bool {
    dirs.iter().filter(|dir| dir.is_live()).all(|dir| dir.copies.get() == Some(&Copies::Sole))
}

fn has_only_copies(dir: &DataDir) -> Result<bool, LogError> {
    if let Some(copies) = Copies::of_log_dir(dir.path())? {
        return Ok(copies.is_sole());
    }
    let listed = LogDir::new(dir.path()).partitions();
    let listed =
        listed.map_err(|it| hosting::directory_error(dir.path().into(), io::Error::other(it)))?;
    // A log that cannot be examined fails to load, and must not take its directory offline.
    Ok(listed.iter().all(|it| Copies::assumed(it.path(), false).is_ok_and(Copies::is_sole)))
}
