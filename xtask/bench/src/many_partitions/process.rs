//! Limits and counts this process's file descriptors.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result};
use rustix::process::{Resource, Rlimit, setrlimit};

/// Tracks the peak number of open file descriptors.
pub(crate) struct Process {
    peak_descriptors: AtomicU64,
}

impl Process {
    /// Sets the file descriptor limit, as `prlimit -n` does.
    pub(crate) fn with_descriptors(count: u64) -> Result<Self> {
        let limit = Rlimit { current: Some(count), maximum: Some(count) };
        setrlimit(Resource::Nofile, limit).context("cannot set the limit of descriptors")?;
        Ok(Self { peak_descriptors: AtomicU64::new(0) })
    }

    /// Counts the open descriptors.
    pub(crate) fn sample(&self) {
        let count = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        self.peak_descriptors.fetch_max(count, Ordering::Relaxed);
    }

    pub(crate) fn peak_descriptors(&self) -> u64 {
        self.peak_descriptors.load(Ordering::Relaxed)
    }
}
