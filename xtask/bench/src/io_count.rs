//! System call counters for count-based targets.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use alluvium_segment::{Io, IoCall, IoHook, IoVerdict};

/// Counts the reads and syncs of files.
#[derive(Debug, Default)]
pub(super) struct IoCount {
    reads: AtomicU64,
    syncs: AtomicU64,
    dir_syncs: AtomicU64,
}

impl IoCount {
    /// Returns the counters and an `Io` that updates them.
    pub(super) fn watched() -> (Arc<Self>, Io) {
        let count = Arc::<Self>::default();
        let hook: Arc<dyn IoHook> = count.clone();
        (count, Io::with_hook(hook))
    }

    /// Returns the number of reads.
    pub(super) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Returns the number of file syncs, excluding directories.
    pub(super) fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Returns the number of file and directory syncs.
    pub(super) fn all_syncs(&self) -> u64 {
        self.syncs() + self.dir_syncs.load(Ordering::Relaxed)
    }
}

impl IoHook for IoCount {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        let counted = match call {
            IoCall::Read { .. } => &self.reads,
            IoCall::Sync { .. } => &self.syncs,
            IoCall::SyncDir { .. } => &self.dir_syncs,
            _ => return IoVerdict::Proceed,
        };
        counted.fetch_add(1, Ordering::Relaxed);
        IoVerdict::Proceed
    }
}
