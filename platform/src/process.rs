//! Limits and counters of the current process.

use crate::return_on_linux;

/// Returns the maximum number of memory mappings per process, if known.
#[must_use]
pub fn max_mappings() -> Option<usize> {
    read_proc("/proc/sys/vm/max_map_count")?.trim().parse().ok()
}

/// Returns the number of bytes read from disk, excluding page cache hits, if known.
#[must_use]
pub fn disk_read_bytes() -> Option<u64> {
    let text = read_proc("/proc/self/io")?;
    text.lines().find_map(|line| line.strip_prefix("read_bytes:"))?.trim().parse().ok()
}

fn read_proc(path: &str) -> Option<String> {
    return_on_linux!(std::fs::read_to_string(path).ok());
    None
}
