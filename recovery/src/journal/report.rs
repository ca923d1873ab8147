//! What a replay found.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use alluvium_record_format::Offset;

use crate::{QuarantinedFile, TopicPartition};

/// The differences between a commit journal and the segments.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct JournalReport {
    /// The batches that the segments lacked, by log.
    pub findings: Vec<JournalFinding>,
    /// The journal files with an unreadable entry. Its batches are lost unless their segment has
    /// them.
    pub corrupt_files: Vec<PathBuf>,
}

impl JournalReport {
    /// Returns whether the segments had every journaled batch, as after a process crash.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.findings.is_empty() && self.corrupt_files.is_empty()
    }

    pub(super) fn trace(&self) {
        for path in &self.corrupt_files {
            tracing::error!(path = %path.display(), "the commit journal has a corrupt entry");
        }
        for finding in &self.findings {
            if finding.outcome == JournalOutcome::Restored {
                tracing::info!("{finding}");
            } else {
                tracing::warn!("{finding}");
            }
        }
    }
}

/// Journaled batches of one log that differ from its segments in the same way.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct JournalFinding {
    /// The log.
    pub partition: TopicPartition,
    /// The offsets from the first such batch to the last.
    pub offsets: Range<Offset>,
    /// What a replay does with them.
    pub outcome: JournalOutcome,
    /// The bytes that the log does not keep. The file is in the partition directory, or next to it
    /// if that is gone.
    pub quarantined: Option<QuarantinedFile>,
}

/// What a replay does with batches that a segment lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub enum JournalOutcome {
    /// They had not reached the disk, and are written to the segment.
    Restored,
    /// They replace corrupt bytes, which are quarantined.
    Repaired,
    /// Something else has changed the log. It is kept, and the journal's batches are quarantined.
    Conflict,
}

impl fmt::Display for JournalFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (partition, Range { start, end }) = (&self.partition, &self.offsets);
        let what = match self.outcome {
            JournalOutcome::Restored => "missing from the segments",
            JournalOutcome::Repaired => "corrupt in the segments",
            JournalOutcome::Conflict => "in conflict with the segments",
        };
        write!(
            f,
            "the commit journal has offsets {start}..{end} of {partition}, which are {what}"
        )?;
        self.quarantined.map_or(Ok(()), |file| write!(f, "; see {}", file.name))
    }
}
