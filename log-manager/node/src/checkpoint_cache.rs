//! Keeps parsed checkpoint files, so that a tool does not read them again for every partition.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use alluvium_recovery::{CheckpointKind, FileError, OffsetCheckpoint};
use alluvium_segment::Io;
use parking_lot::Mutex;

/// Enough for 256 log directories.
const MAX_FILES: usize = 1024;

/// The device, inode, size and change time of a file.
type Stamp = (u64, u64, u64, Duration);
/// A stamp is paired with the size of the raised offsets, which only grows.
type Files = BTreeMap<PathBuf, ((Stamp, Option<u64>), Arc<OffsetCheckpoint>)>;

static CACHE: OnceLock<Mutex<Files>> = OnceLock::new();

/// Makes [`LogDir`](crate::LogDir) reuse a parsed checkpoint while its file is unchanged.
///
/// This applies to the whole process, and suits a tool that visits thousands of partitions.
pub fn cache_checkpoints() {
    CACHE.get_or_init(Mutex::default);
}

pub(crate) fn read(io: &Io, path: PathBuf) -> Result<Arc<OffsetCheckpoint>, FileError> {
    let Some((cache, stamp)) =
        CACHE.get().and_then(|it| Some((it, stamp(&fs::metadata(&path).ok()?)?)))
    else {
        return OffsetCheckpoint::read_file(io, &path).map(Arc::new);
    };
    let raised = CheckpointKind::raised_path_of(&path).and_then(|it| fs::metadata(it).ok());
    let stamp = (stamp, raised.map(|it| it.len()));
    let mut files = cache.lock();
    if let Some((_, parsed)) = files.get(&path).filter(|it| it.0 == stamp) {
        return Ok(Arc::clone(parsed));
    }
    let parsed = Arc::new(OffsetCheckpoint::read_file(io, &path)?);
    if files.len() >= MAX_FILES {
        files.clear();
    }
    files.insert(path, (stamp, Arc::clone(&parsed)));
    Ok(parsed)
}

/// Returns `None` while another change could get the same time from the file system.
fn stamp(file: &fs::Metadata) -> Option<Stamp> {
    let changed = Duration::new(file.ctime().try_into().ok()?, file.ctime_nsec().try_into().ok()?);
    let resolution = Duration::from_millis(if changed.subsec_nanos() == 0 { 2000 } else { 20 });
    let age = UNIX_EPOCH.elapsed().ok()?.checked_sub(changed)?;
    (age > resolution).then(|| (file.dev(), file.ino(), file.len(), changed))
}
