//! The segment size visible to readers, and a seqlock-style generation that detects truncation.
//!
//! `cargo xtask schedules` checks the memory ordering with the loom tests below.

use std::sync::atomic::Ordering;

#[cfg(all(test, loom))]
use loom::sync::atomic::{AtomicU32, fence};
#[cfg(not(all(test, loom)))]
use std::sync::atomic::{AtomicU32, fence};

/// Lock-free state shared by one writer and any number of readers.
#[derive(Debug)]
pub(crate) struct Published {
    size: AtomicU32,
    /// Advanced by each truncation and index rebuild. Odd while one is in progress.
    generation: AtomicU32,
}

impl Published {
    pub(crate) fn new(size: u32) -> Self {
        Self { size: AtomicU32::new(size), generation: AtomicU32::new(0) }
    }

    /// Publishes the size to readers. The data must already be written.
    pub(crate) fn publish(&self, size: u32) {
        // Release: a reader that sees the new size also sees the preceding writes.
        self.size.store(size, Ordering::Release);
    }

    pub(crate) fn size(&self) -> u32 {
        self.size.load(Ordering::Acquire)
    }

    /// Returns the generation. Data read from the segment stays valid while it is unchanged.
    pub(crate) fn generation(&self) -> u32 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns whether `generation` is still current and no truncation is in progress.
    pub(crate) fn is_current(&self, generation: u32) -> bool {
        // Orders the preceding index reads before the load of the generation.
        fence(Ordering::Acquire);
        generation.is_multiple_of(2) && generation == self.generation.load(Ordering::Relaxed)
    }

    /// Signals to readers that their results may be invalid until the guard is dropped.
    pub(crate) fn begin_truncation(&self) -> TruncationGuard<'_> {
        self.generation.fetch_add(1, Ordering::AcqRel);
        // Orders the new generation before the following changes. Pairs with the fence in
        // `is_current`.
        fence(Ordering::Release);
        TruncationGuard(self)
    }
}

/// Marks a truncation or index rebuild as in progress.
pub(crate) struct TruncationGuard<'a>(&'a Published);

impl Drop for TruncationGuard<'_> {
    fn drop(&mut self) {
        self.0.generation.fetch_add(1, Ordering::AcqRel);
    }
}

#[cfg(all(test, loom))]
mod schedules {
    use loom::sync::Arc;
    use loom::sync::atomic::AtomicU64;
    use loom::thread;

    use super::*;
    use crate::verified_entries::VerifiedEntries;

    /// An entry that covers exactly one batch, so a read can verify it.
    const ONE_BATCH: u64 = 1;
    /// An entry that covers several batches.
    const MANY_BATCHES: u64 = 2;

    /// A model of a segment with two index entries.
    struct Indexed {
        published: Published,
        entries: [AtomicU64; 2],
        verified: VerifiedEntries,
    }

    impl Indexed {
        fn new() -> Self {
            let verified = VerifiedEntries::default();
            // Allocate the block up front, because only its words are modelled.
            verified.insert(0, u32::MAX, 2);
            let entries = [AtomicU64::new(ONE_BATCH), AtomicU64::new(ONE_BATCH)];
            Self { published: Published::new(0), entries, verified }
        }

        /// Models a read, which trusts a verified entry and otherwise tries to verify it.
        fn read(&self, slot: usize) {
            let generation = self.published.generation();
            let entry = self.entries[slot].load(Ordering::Relaxed);
            let is_known = self.verified.contains(slot, generation);
            if !self.published.is_current(generation) {
                return;
            }
            if is_known {
                assert_eq!(entry, ONE_BATCH, "taken for verified in generation {generation}");
            } else if entry == ONE_BATCH {
                self.verified.insert(slot, generation, 2);
            }
        }
    }

    #[test]
    fn a_verified_mark_does_not_apply_to_a_replacement_entry() {
        loom::model(|| {
            let indexed = Arc::new(Indexed::new());
            let reader = thread::spawn({
                let indexed = Arc::clone(&indexed);
                move || [0, 1, 0].into_iter().for_each(|slot| indexed.read(slot))
            });
            {
                let _cut = indexed.published.begin_truncation();
                indexed.entries[0].store(0, Ordering::Relaxed);
            }
            indexed.entries[0].store(MANY_BATCHES, Ordering::Relaxed);
            reader.join().unwrap();
        });
    }

    /// A model of a log file with one batch, whose content is a single number.
    struct Written {
        published: Published,
        bytes: AtomicU64,
    }

    #[test]
    fn a_reader_sees_the_published_bytes_or_detects_a_new_generation() {
        loom::model(|| {
            let written =
                Arc::new(Written { published: Published::new(0), bytes: AtomicU64::new(0) });
            let reader = thread::spawn({
                let written = Arc::clone(&written);
                move || {
                    let generation = written.published.generation();
                    let size = written.published.size();
                    let bytes = written.bytes.load(Ordering::Relaxed);
                    if size > 0 && written.published.is_current(generation) {
                        assert_eq!(bytes, if generation == 0 { 1 } else { 2 });
                    }
                }
            });
            written.bytes.store(1, Ordering::Relaxed);
            written.published.publish(1);
            {
                let _cut = written.published.begin_truncation();
                written.published.publish(0);
            }
            written.bytes.store(2, Ordering::Relaxed);
            written.published.publish(1);
            reader.join().unwrap();
        });
    }
}
