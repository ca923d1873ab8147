//! Progress events of a load.

use alluvium_record_format::Offset;

/// A progress event. The callback that receives it can cancel the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Progress {
    /// Scanning is about to start.
    #[non_exhaustive]
    Started {
        /// The number of segments to scan.
        segments: usize,
        /// Their total size.
        bytes: u64,
    },
    /// A segment is being scanned.
    #[non_exhaustive]
    Scanning {
        /// The base offset of the segment.
        base_offset: Offset,
        /// The bytes scanned so far.
        done_bytes: u64,
        /// The size of the segment.
        total_bytes: u64,
    },
    /// A segment has been scanned.
    #[non_exhaustive]
    Scanned {
        /// The base offset of the segment.
        base_offset: Offset,
        /// The number of segments still to scan.
        remaining: usize,
    },
}
