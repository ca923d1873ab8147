//! Recognizes the files in a partition directory that are not part of a segment.

use alluvium_segment::{SegmentFileName, files};

use crate::QuarantineName;
use crate::durable::TEMPORARY;

/// Returns whether `name` is a partly written segment file or quarantine file.
pub(super) fn is_temporary(name: &str) -> bool {
    name.strip_suffix(TEMPORARY).is_some_and(|name| {
        SegmentFileName::parse(name).is_some() || QuarantineName::parse(name).is_some()
    })
}

/// Returns whether `name` is a state file that belongs in a partition directory.
pub(super) fn is_known(name: &str) -> bool {
    let name = name.strip_suffix(TEMPORARY).unwrap_or(name);
    // The metadata log also has snapshots.
    files::PARTITION_FILES.contains(&name) || name.contains(".checkpoint")
}
