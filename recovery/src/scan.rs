//! Scans the batches of a log file, sequentially or in parallel.

mod candidates;
mod chunks;
mod found;
mod skipping;
mod source;
mod stitch;
mod torn;
mod walk;

pub use found::{FoundBatch, FoundEntry};
pub(crate) use skipping::{Part, SkippingWalk, lost_markers};
pub(crate) use source::LogFile;
pub(crate) use stitch::{ScanEnd, scan, scan_from};
pub(crate) use torn::{
    SECTOR_BYTES, can_be_torn, end_of_corrupt_tail, end_of_data, has_flipped_bit, is_zero_from,
};
pub(crate) use walk::{Step, Walk, has_valid_batch};

/// The parallelism of a segment scan. Multiple threads speed up large segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct ScanConfig {
    /// The number of worker threads. The default, 1, scans on the calling thread. At most 256 run.
    pub threads: usize,
    /// The size of a worker's chunk. Smaller files are scanned sequentially. Defaults to 8 MiB.
    /// With 0, every file is scanned sequentially.
    pub chunk_bytes: u32,
}

impl ScanConfig {
    /// Creates a single-threaded config.
    #[must_use]
    pub const fn new() -> Self {
        Self { threads: 1, chunk_bytes: 8 << 20 }
    }

    /// Sets the number of threads, at least 1.
    #[must_use]
    pub const fn threads(self, threads: usize) -> Self {
        Self { threads: if threads == 0 { 1 } else { threads }, ..self }
    }

    /// Sets the chunk size, at least 1.
    #[must_use]
    pub const fn chunk_bytes(self, bytes: u32) -> Self {
        Self { chunk_bytes: if bytes == 0 { 1 } else { bytes }, ..self }
    }
}

impl Default for ScanConfig {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests;
