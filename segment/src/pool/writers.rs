//! Detects a pool that is too small for the segments that are being written.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::FilePool;

/// A writer uses the offset index and the time index.
const INDEXES_PER_WRITER: usize = 2;

/// The writers that use one of a pool's limits.
#[derive(Debug, Default)]
pub(super) struct Demand {
    writers: AtomicUsize,
    is_reported: AtomicBool,
}

impl Demand {
    /// Returns the number of writers, the first time that it exceeds `max`.
    fn take_excess(&self, max: usize) -> Option<usize> {
        let writers = self.writers.load(Ordering::Relaxed);
        let is_new = writers > max
            && !self.is_reported.load(Ordering::Relaxed)
            && !self.is_reported.swap(true, Ordering::Relaxed);
        is_new.then_some(writers)
    }
}

/// Counts a segment's writer, from its first append until it is idle or dropped.
#[derive(Debug)]
pub(crate) struct CountedWriter(Arc<FilePool>);

impl CountedWriter {
    pub(crate) fn new(pool: &Arc<FilePool>) -> Self {
        for clock in [&pool.files, &pool.indexes] {
            clock.demand.writers.fetch_add(1, Ordering::Relaxed);
        }
        Self(Arc::clone(pool))
    }
}

impl Drop for CountedWriter {
    fn drop(&mut self) {
        for clock in [&self.0.files, &self.0.indexes] {
            clock.demand.writers.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// A limit of a [`FilePool`] that its writers exceed. The message includes the remedy.
///
/// Appends still succeed, but have to reopen their files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PoolShortfall {
    /// More segments are being written than log files can be open.
    #[non_exhaustive]
    Files {
        /// The number of segments that are being written.
        writers: usize,
        /// The limit on open log files.
        max: usize,
    },
    /// Their indexes outnumber those that can be mapped.
    #[non_exhaustive]
    Indexes {
        /// The number of segments that are being written.
        writers: usize,
        /// The limit on open indexes.
        max: usize,
    },
}

impl fmt::Display for PoolShortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Files { writers, max } => write!(
                f,
                "{writers} logs are being written, but the file pool keeps only {max} files open, \
                 so appends are slower; raise the descriptor limit (`ulimit -n`) to four times \
                 the number of logs, or the pool's own limit if the program sets one"
            ),
            Self::Indexes { writers, max } => write!(
                f,
                "{writers} logs are being written, but the file pool maps only {max} indexes, so \
                 appends are slower; raise `vm.max_map_count` to ten times the number of logs, or \
                 the pool's own limit if the program sets one"
            ),
        }
    }
}

impl FilePool {
    /// Returns a limit that is too low for the segments that are being written, for a warning.
    ///
    /// Returns each limit only once, even to different pools that share it.
    #[must_use]
    pub fn take_shortfall(&self) -> Option<PoolShortfall> {
        let max = self.files.max();
        if let Some(writers) = self.files.demand.take_excess(max) {
            return Some(PoolShortfall::Files { writers, max });
        }
        let max = self.indexes.max();
        let writers = self.indexes.demand.take_excess(max / INDEXES_PER_WRITER)?;
        Some(PoolShortfall::Indexes { writers, max })
    }
}
