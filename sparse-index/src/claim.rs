//! Reserves the indexes of an open partition for its writer, even while their files are closed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use alluvium_platform::lock::is_locked_by_other_process;

use crate::{IndexError, Refusal};

/// The exclusive right, within this process, to write a partition directory.
///
/// While it exists, writing a segment's index there needs a [`MapPermit`](crate::MapPermit).
#[derive(Debug)]
pub struct DirClaim(PathBuf);

impl DirClaim {
    /// The name of the file that locks a log directory against other processes.
    pub const LOCK_FILE: &str = ".lock";

    /// Claims the directory with this canonical path. Returns `None` if it is already claimed.
    #[must_use]
    pub fn acquire(dir: PathBuf) -> Option<Self> {
        let is_free = claimed().insert(dir.clone());
        is_free.then(|| Self(dir))
    }

    /// Follows a rename, if `from` is the claimed path.
    pub fn renamed(&mut self, from: &Path, to: &Path) {
        if self.0 == from {
            let mut claimed = claimed();
            claimed.remove(from);
            claimed.insert(to.into());
            self.0 = to.into();
        }
    }
}

impl Drop for DirClaim {
    fn drop(&mut self) {
        claimed().remove(&self.0);
    }
}

/// Fails if `path` is an index of a segment whose partition has a writer, in any process.
pub(crate) fn check_unclaimed(path: &Path) -> Result<(), IndexError> {
    let Ok(given) = std::path::absolute(path) else { return Ok(()) };
    // The file can be missing. A symlinked partition is locked in the directory that lists it.
    let in_real_dir = || Some(given.parent()?.canonicalize().ok()?.join(given.file_name()?));
    let real = given.canonicalize().ok().or_else(in_real_dir);
    if is_claimed(&given) || real.is_some_and(|it| it != given && is_claimed(&it)) {
        return Err(IndexError::refused(path, Refusal::Locked));
    }
    Ok(())
}

fn is_claimed(index: &Path) -> bool {
    let (Some(dir), Some(name)) = (index.parent(), index.file_name()) else { return false };
    let name = name.to_string_lossy();
    let mut parts = name.split('.');
    let is_of_segment = parts.next().is_some_and(|it| it.len() == 20 && it.parse::<u64>().is_ok())
        && matches!(parts.next(), Some("index" | "timeindex" | "txnindex"));
    is_of_segment
        && (claimed().contains(dir)
            || is_locked_by_other_process(dir)
            || is_locked_by_other_process(&dir.with_file_name(DirClaim::LOCK_FILE)))
}

fn claimed() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    static CLAIMED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    CLAIMED.lock().unwrap_or_else(PoisonError::into_inner)
}
