//! The seqlock-style protocol that lets readers search an index during appends and truncation.
//!
//! `cargo xtask schedules` model-checks the memory orderings with loom.

use core::sync::atomic::Ordering;

#[cfg(not(all(test, loom)))]
use core::sync::atomic::{AtomicU64, fence};
#[cfg(all(test, loom))]
use loom::sync::atomic::{AtomicU64, fence};

/// The valid length (low half) and the truncation generation (high half). Single writer only.
pub(crate) struct Published(AtomicU64);

/// A snapshot of [`Published`]. Each truncation increments `generation`.
#[derive(Clone, Copy)]
pub(crate) struct State {
    pub(crate) valid_bytes: u32,
    pub(crate) generation: u32,
}

impl Published {
    /// Creates the state of an empty index.
    pub(crate) fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Makes the first `valid_bytes` visible to readers. The caller must have stored them.
    pub(crate) fn publish(&self, valid_bytes: u32) {
        let next = State { valid_bytes, ..self.latest() };
        // Release: a reader that sees the new length also sees the preceding stores.
        self.0.store(next.pack(), Ordering::Release);
    }

    /// Reduces the valid length and increments the generation, so that concurrent readers retry.
    pub(crate) fn truncate(&self, valid_bytes: u32) {
        let state = self.latest();
        let next = State {
            valid_bytes: valid_bytes.min(state.valid_bytes),
            generation: state.generation.wrapping_add(1),
        };
        self.0.store(next.pack(), Ordering::Release);
        // Orders the new state before later stores to the freed slots: a reader that sees such a
        // store also sees the new generation. Pairs with the fence in `is_unchanged`.
        fence(Ordering::Release);
    }

    /// Loads the state without synchronization, which suffices for the writer.
    pub(crate) fn latest(&self) -> State {
        State::unpack(self.0.load(Ordering::Relaxed))
    }

    /// Loads the state for a reader.
    pub(crate) fn seen(&self) -> State {
        State::unpack(self.0.load(Ordering::Acquire))
    }

    /// Returns whether no truncation has occurred since `seen`, so the words read are consistent.
    pub(crate) fn is_unchanged(&self, seen: State) -> bool {
        // Orders the caller's entry loads before the state load.
        fence(Ordering::Acquire);
        self.latest().generation == seen.generation
    }
}

impl State {
    const fn unpack(packed: u64) -> Self {
        let [t0, t1, t2, t3, v0, v1, v2, v3] = packed.to_be_bytes();
        Self {
            valid_bytes: u32::from_be_bytes([v0, v1, v2, v3]),
            generation: u32::from_be_bytes([t0, t1, t2, t3]),
        }
    }

    const fn pack(self) -> u64 {
        let [t0, t1, t2, t3] = self.generation.to_be_bytes();
        let [v0, v1, v2, v3] = self.valid_bytes.to_be_bytes();
        u64::from_be_bytes([t0, t1, t2, t3, v0, v1, v2, v3])
    }
}

#[cfg(all(test, loom))]
mod schedules {
    use loom::sync::Arc;
    use loom::thread;

    use super::*;

    /// A two-word index. A consistent read finds the same number in both words.
    struct Index {
        published: Published,
        words: [AtomicU64; 2],
    }

    impl Index {
        fn store(&self, number: u64) {
            for word in &self.words {
                word.store(number, Ordering::Relaxed);
            }
            self.published.publish(16);
        }

        /// Returns the words, unless the index is empty or was truncated during the read.
        fn read(&self) -> Option<[u64; 2]> {
            let seen = self.published.seen();
            if seen.valid_bytes < 16 {
                return None;
            }
            let found = [0, 1].map(|at| self.words[at].load(Ordering::Relaxed));
            self.published.is_unchanged(seen).then_some(found)
        }
    }

    #[test]
    fn reads_are_consistent_across_truncation() {
        loom::model(|| {
            let words = [AtomicU64::new(0), AtomicU64::new(0)];
            let index = Arc::new(Index { published: Published::new(), words });
            let reader = thread::spawn({
                let index = Arc::clone(&index);
                move || {
                    for _ in 0..2 {
                        if let Some(found) = index.read() {
                            assert!(found == [1, 1] || found == [2, 2], "{found:?}");
                        }
                    }
                }
            });
            index.store(1);
            index.published.truncate(0);
            index.store(2);
            reader.join().unwrap();
        });
    }
}
