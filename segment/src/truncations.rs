//! A record of a log file's truncations, which tells a slice whether its bytes were replaced.

use std::sync::atomic::{AtomicU64, Ordering, fence};

use crate::error::SegmentError;

/// The number of truncations in the high half, and the latest one's position in the low half.
#[derive(Debug, Default)]
pub(crate) struct Truncations(AtomicU64);

impl Truncations {
    /// Records a truncation. The writer calls this after publishing the smaller size and before
    /// changing the file.
    pub(crate) fn record(&self, position: u32) {
        let count = self.count().wrapping_add(1);
        self.0.store(u64::from(count) << 32 | u64::from(position), Ordering::Release);
        fence(Ordering::SeqCst);
    }

    /// Returns the number of truncations. A reader calls this before loading the size.
    pub(crate) fn count(&self) -> u32 {
        self.load().0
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
                result => return result,
            }
        }
    }

    /// Returns whether a truncation after the first `seen` may have removed bytes before `end`.
    pub(crate) fn affect(&self, seen: u32, end: u32) -> bool {
        // Orders the caller's file reads before the load.
        fence(Ordering::Acquire);
        let (count, position) = self.load();
        match count.wrapping_sub(seen) {
            0 => false,
            1 => position < end,
            _ => true,
        }
    }

    #[expect(clippy::cast_possible_truncation, reason = "splits the word into its halves")]
    fn load(&self) -> (u32, u32) {
        let word = self.0.load(Ordering::Acquire);
        ((word >> 32) as u32, word as u32)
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
