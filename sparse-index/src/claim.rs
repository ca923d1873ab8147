//! Reserves the indexes of an open partition for its writer, even while their files are closed.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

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
        let mut claimed = claimed();
        if claimed.contains_key(&dir) {
            return None;
        }
        claimed.insert(dir.clone(), 1);
        Some(Self(dir))
    }

    /// Follows a rename, if `from` is the claimed path.
    ///
    /// If `to` is already claimed, it stays so until both claims are dropped.
    pub fn renamed(&mut self, from: &Path, to: &Path) {
        if self.0 == from {
            claimed().entry(to.into()).and_modify(|it| *it = it.saturating_add(1)).or_insert(1);
            *self = Self(to.into());
        }
    }
}

impl Drop for DirClaim {
    fn drop(&mut self) {
        let mut claimed = claimed();
        match claimed.get_mut(&self.0) {
            Some(count @ 2..) => *count = count.saturating_sub(1),
            _ => drop(claimed.remove(&self.0)),
        }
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
    let Some(dir) = index.parent() else { return false };
    is_of_segment(index)
        && (claimed().contains_key(dir)
            || is_locked_by_other_process(dir)
            || is_locked_by_other_process(&dir.with_file_name(DirClaim::LOCK_FILE)))
}

/// Returns whether an index is named after a segment, so that its directory's lock covers it.
pub(crate) fn is_of_segment(index: &Path) -> bool {
    let name = index.file_name().unwrap_or_default().to_string_lossy();
    let mut parts = name.split('.');
    parts.next().is_some_and(|it| it.len() == 20 && it.parse::<u64>().is_ok())
        && matches!(parts.next(), Some("index" | "timeindex" | "txnindex"))
}

/// Returns the number of claims on each path.
fn claimed() -> MutexGuard<'static, HashMap<PathBuf, usize>> {
    // Ordering paths compares them component by component, which slows a wide startup.
    static CLAIMED: LazyLock<Mutex<HashMap<PathBuf, usize>>> = LazyLock::new(Mutex::default);
    CLAIMED.lock().unwrap_or_else(PoisonError::into_inner)
}
