//! Gives the space of expired files to a write that finds its disk full.
//!
//! A log keeps deleted segments for `file.delete.delay.ms`, and [offers](Offer) them meanwhile.
//! The writes of the storage crates run in [`retry_if_full`], which unlinks the offered files of
//! their file system before it returns an error. A file that a reader has open keeps its space.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::iter;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::Shortage;

/// The offers by volume, oldest first. Never held during I/O.
static OFFERS: Mutex<BTreeMap<(Volume, u64), Arc<Slot>>> = Mutex::new(BTreeMap::new());

/// Holds the files until they are unlinked or withdrawn. A writer waits here for a concurrent one
/// that is unlinking them.
type Slot = Mutex<Option<Arc<dyn Expired>>>;

/// Files that no reader needs, and that wait for a delay before they are unlinked.
pub trait Expired: Send + Sync {
    /// Unlinks the files, and returns whether none is left.
    ///
    /// The failed write can hold any lock, so this must skip a file whose lock stays held.
    fn try_unlink(&self) -> bool;
}

/// The files that share their free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Volume {
    /// The file system with this device number.
    Device(u64),
    /// A disk that a fault-injection hook simulates, by the hook's address.
    Simulated(usize),
}

impl Volume {
    /// Returns the file system of a directory, or `None` if the directory is inaccessible.
    #[must_use]
    pub fn of_dir(dir: &Path) -> Option<Self> {
        dir.metadata().ok().map(|it| Self::Device(it.dev()))
    }

    /// Returns the file system on which `path` is or would be created.
    ///
    /// This asks the directory, because overlayfs can report another device for its files.
    #[must_use]
    pub fn of_entry(path: &Path) -> Option<Self> {
        let dir = path.parent().filter(|it| !it.as_os_str().is_empty());
        Self::of_dir(dir.unwrap_or(".".as_ref()))
    }
}

/// Lets writes unlink expired files early, until it is dropped. The drop waits for such an unlink.
#[must_use = "dropping the offer withdraws it"]
pub struct Offer {
    keys: Vec<(Volume, u64)>,
    slot: Arc<Slot>,
}

impl Offer {
    /// Offers `files` to the writes on `volumes`.
    pub fn new(volumes: impl IntoIterator<Item = Volume>, files: Arc<dyn Expired>) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let keys: Vec<_> = volumes.into_iter().map(|volume| (volume, number)).collect();
        let slot = Arc::new(Mutex::new(Some(files)));
        lock(&OFFERS).extend(keys.iter().map(|key| (*key, Arc::clone(&slot))));
        Self { keys, slot }
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        for key in &self.keys {
            lock(&OFFERS).remove(key);
        }
        // A writer may still have the slot. It must not keep the owner's directory locked.
        lock(&self.slot).take();
    }
}

impl fmt::Debug for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Offer").field("keys", &self.keys).finish_non_exhaustive()
    }
}

/// Runs `unlink` on an expired file outside its offer. A write that finds `volumes` full waits for
/// it, because a file loses its name before its space is free.
pub fn unlinking<T>(volumes: impl IntoIterator<Item = Volume>, unlink: impl FnOnce() -> T) -> T {
    struct Taken;
    impl Expired for Taken {
        fn try_unlink(&self) -> bool {
            true
        }
    }
    let offer = Offer::new(volumes, Arc::new(Taken));
    let _unlinking = lock(&offer.slot);
    unlink()
}

/// Runs `write`. While it lacks space or quota, unlinks the oldest expired files of its volume and
/// runs it again. Calls `volume` only then.
///
/// Do not pass a sync: its data can be lost even if a second call succeeds.
///
/// # Errors
///
/// Returns the last error of `write`.
#[inline]
pub fn retry_if_full<T>(
    volume: impl FnOnce() -> Option<Volume>,
    mut write: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let mut result = write();
    if !is_full(&result) {
        return result;
    }
    let mut is_offered = false;
    for slot in volume().into_iter().flat_map(slots_of) {
        is_offered = true;
        if unlink(&slot) {
            result = write();
            if !is_full(&result) {
                return result;
            }
        }
    }
    // Another thread may have unlinked files since the last attempt.
    if is_offered { write() } else { result }
}

/// Runs [`retry_if_full`] for a write that creates or changes `path`.
///
/// # Errors
///
/// Returns the last error of `write`.
#[inline]
pub fn retry_at<T>(path: &Path, write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    retry_if_full(|| Volume::of_entry(path), write)
}

/// Unlinks all expired files of a volume, for a caller that checks the free space before it writes.
pub fn unlink_all(volume: Volume) {
    for slot in slots_of(volume) {
        unlink(&slot);
    }
}

fn is_full<T>(result: &io::Result<T>) -> bool {
    result.as_ref().is_err_and(|error| Shortage::of(error).is_some_and(Shortage::is_storage))
}

/// Returns the offers of a volume, with those that are made meanwhile.
fn slots_of(volume: Volume) -> impl Iterator<Item = Arc<Slot>> {
    let mut next = 0;
    iter::from_fn(move || {
        let offers = lock(&OFFERS);
        let ((_, number), slot) = offers.range((volume, next)..=(volume, u64::MAX)).next()?;
        next = number.saturating_add(1);
        Some(Arc::clone(slot))
    })
}

/// Returns whether the slot had files to unlink.
fn unlink(slot: &Slot) -> bool {
    let mut files = lock(slot);
    let had_files = files.is_some();
    files.take_if(|it| it.try_unlink());
    had_files
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    /// Counts the unlinked files.
    struct File(Arc<AtomicUsize>);

    impl Expired for File {
        fn try_unlink(&self) -> bool {
            self.0.fetch_add(1, Ordering::Relaxed);
            true
        }
    }

    #[test]
    fn a_write_unlinks_only_what_it_needs_and_only_on_its_volume() {
        let freed = Arc::new(AtomicUsize::new(0));
        let offer = |id| Offer::new([Volume::Simulated(id)], Arc::new(File(Arc::clone(&freed))));
        let _offers = [offer(1), offer(2), offer(1), offer(1)];
        drop(offer(1));
        let write = |needed, kind: io::ErrorKind| {
            let call =
                || (freed.load(Ordering::Relaxed) >= needed).then_some(()).ok_or(kind.into());
            let is_written = retry_if_full(|| Some(Volume::Simulated(1)), call).is_ok();
            (is_written, freed.load(Ordering::Relaxed))
        };
        assert_eq!(write(1, io::ErrorKind::OutOfMemory), (false, 0));
        assert_eq!(write(2, io::ErrorKind::QuotaExceeded), (true, 2));
        assert_eq!(write(4, io::ErrorKind::StorageFull), (false, 3));
    }
}
