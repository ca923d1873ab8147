//! A record of a log file's truncations, which tells a slice whether its bytes were replaced.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicU32, Ordering, fence};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::error::SegmentError;

/// The record of each log file in use, by device and inode. A slice can outlive its segment, and
/// must see the truncations of the next segment that opens the file.
static FILES: Mutex<BTreeMap<(u64, u64), Weak<Truncations>>> = Mutex::new(BTreeMap::new());

/// The truncations of one file by this process.
#[derive(Debug, Default)]
pub(crate) struct Truncations {
    file: (u64, u64),
    count: AtomicU32,
    /// The number and position of each truncation that is below all later ones, oldest first.
    lowest: Mutex<Vec<(u32, u32)>>,
}

// A slice is unwind safe, because no panic can interrupt a change to the list.
impl std::panic::RefUnwindSafe for Truncations {}

impl Truncations {
    /// Returns the record of a file.
    pub(crate) fn of(file: &Metadata) -> Arc<Self> {
        let (file, mut files) = ((file.dev(), file.ino()), FILES.lock());
        let known = files.entry(file).or_default();
        known.upgrade().unwrap_or_else(|| {
            let new = Arc::new(Self { file, count: AtomicU32::new(0), lowest: Mutex::default() });
            *known = Arc::downgrade(&new);
            new
        })
    }

    /// Records a truncation. The writer calls this after publishing the smaller size and before
    /// changing the file.
    pub(crate) fn record(&self, position: u32) {
        let mut lowest = self.lowest.lock();
        let kept = lowest.partition_point(|(_, earlier)| *earlier < position);
        lowest.truncate(kept);
        lowest.push((self.count.fetch_add(1, Ordering::AcqRel), position));
        fence(Ordering::SeqCst);
    }

    /// Returns the number of truncations. A reader calls this before loading the size.
    pub(crate) fn count(&self) -> u32 {
        self.count.load(Ordering::Acquire)
    }

    /// Runs `read` again if it reports corruption after overlapping a truncation. A `pread` that
    /// races with `ftruncate` can return zeros, or parts of an old and a new batch.
    pub(crate) fn retrying<T>(
        &self,
        mut read: impl FnMut() -> Result<T, SegmentError>,
    ) -> Result<T, SegmentError> {
        loop {
            let seen = self.count();
            match read() {
                Err(error) if error.is_corruption() && self.affect(seen, u32::MAX) => {}
                Err(SegmentError::Truncated { .. }) => {}
                result => return result,
            }
        }
    }

    /// Returns whether a truncation after the first `seen` may have removed bytes before `end`.
    pub(crate) fn affect(&self, seen: u32, end: u32) -> bool {
        // Orders the caller's file reads before the load.
        fence(Ordering::Acquire);
        if self.count() == seen {
            return false;
        }
        let lowest = self.lowest.lock();
        let unseen = lowest.get(lowest.partition_point(|(number, _)| *number < seen));
        unseen.is_none_or(|(_, position)| *position < end)
    }
}

impl Drop for Truncations {
    fn drop(&mut self) {
        let mut files = FILES.lock();
        if files.get(&self.file).is_some_and(|it| it.strong_count() == 0) {
            files.remove(&self.file);
        }
    }
}

#[cfg(test)]
mod tests {
    use alluvium_record_format::{BatchHeader, Position};

    use super::*;

    #[test]
    fn only_corruption_that_overlaps_a_truncation_is_read_again() {
        let truncations = Truncations::default();
        let mut reads = 0;
        let result = truncations.retrying(|| {
            reads += 1;
            if reads == 1 {
                truncations.record(0);
            }
            let zeros = [0; BatchHeader::LEN];
            crate::BatchAt::of(&zeros, Position::new(0))
                .map_err(|damage| SegmentError::corrupt("0.log", damage))
        });
        assert!(result.unwrap_err().is_corruption());
        assert_eq!(reads, 2);
    }
}
