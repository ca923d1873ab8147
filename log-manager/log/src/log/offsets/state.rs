//! Determines the offsets that a log is opened with: `docs/format/log-state.md`.

use std::path::Path;

use alluvium_node::{Checkpoints, PartitionPath};
use alluvium_record_format::Offset;
use alluvium_recovery::evidence::StoredOffsets;
use alluvium_recovery::{CheckpointKind, FileError};
use alluvium_segment::{Io, files};

use crate::Closed;

/// The persisted offsets of a log that is not open.
///
/// Combines the log directory's checkpoints and clean-shutdown marker with the state file of a
/// standalone [`Log`](crate::Log). The checkpoints win if they list the partition.
///
/// # Examples
///
/// ```
/// use alluvium_log::Log;
/// use alluvium_log::hosting::LogState;
/// use alluvium_node::{LogConfig, LogDir, PartitionPath};
/// use alluvium_segment::Io;
///
/// let (disk, io) = (tempfile::tempdir()?, Io::new());
/// let partition = PartitionPath::resolve(&disk.path().join("orders-0"))?;
/// Log::open(partition.path(), LogConfig::default())?.close()?;
///
/// let checkpoints = LogDir::new(partition.log_dir()).checkpoints(&io)?;
/// assert!(LogState::read(&io, &partition, &checkpoints)?.clean);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "an input that callers fill in")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LogState {
    /// The offset below which everything is durable, or 0 if unknown.
    pub recovery_point: Offset,
    /// The log start offset, or 0 if unknown.
    pub log_start_offset: Offset,
    /// The high watermark, if known.
    pub high_watermark: Option<Offset>,
    /// Whether the log was closed cleanly and needs no recovery.
    pub clean: bool,
}

impl From<Closed> for LogState {
    fn from(closed: Closed) -> Self {
        let Closed { recovery_point, log_start_offset, high_watermark, clean } = closed;
        Self { recovery_point, log_start_offset, high_watermark: Some(high_watermark), clean }
    }
}

impl LogState {
    /// The name of a standalone log's state file in its partition directory.
    pub const FILE_NAME: &'static str = files::LOG_STATE;

    /// Reads the state of a partition without changing anything.
    ///
    /// # Errors
    ///
    /// Returns I/O errors. A corrupt or stale state file is ignored with a warning.
    pub fn read(
        io: &Io,
        partition: &PartitionPath,
        checkpoints: &Checkpoints,
    ) -> Result<Self, FileError> {
        let key = StoredOffsets::checkpoint_key(partition.path());
        let entry = |kind| checkpoints.offset(kind, key.as_ref()?);
        let has_marker = key.is_some() && checkpoints.clean_shutdown().is_some();
        Self::resolve(io, partition.path(), entry, has_marker)
    }

    /// Merges a partition's checkpoint entries with the state file in `dir`.
    ///
    /// # Errors
    ///
    /// See [`read`](Self::read).
    pub fn resolve(
        io: &Io,
        dir: &Path,
        entry: impl Fn(CheckpointKind) -> Option<Offset>,
        has_marker: bool,
    ) -> Result<Self, FileError> {
        StoredOffsets::resolve(io, dir, entry, has_marker).map(Self::of)
    }

    pub(super) const fn of(stored: StoredOffsets) -> Self {
        let StoredOffsets { recovery_point, log_start_offset, high_watermark, clean, .. } = stored;
        Self { recovery_point, log_start_offset, high_watermark, clean }
    }

    /// Returns the offset that belongs in a checkpoint.
    #[must_use]
    pub const fn entry(&self, kind: CheckpointKind) -> Option<Offset> {
        match kind {
            CheckpointKind::RecoveryPoint => Some(self.recovery_point),
            CheckpointKind::LogStart => Some(self.log_start_offset),
            CheckpointKind::HighWatermark => self.high_watermark,
            _ => None,
        }
    }

    /// The order in which state is copied to checkpoints. The recovery point is last, because its
    /// entry makes the checkpoints authoritative.
    pub const WRITE_ORDER: [CheckpointKind; 3] =
        [CheckpointKind::LogStart, CheckpointKind::HighWatermark, CheckpointKind::RecoveryPoint];
}
