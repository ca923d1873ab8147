//! Merges a log's checkpoint entries with its state file, and lowers both.

use std::path::Path;

use alluvium_record_format::Offset;
use alluvium_segment::{Io, files};

use super::recorded::dir_name;
use super::{StartFile, StateFile};
use crate::durable::exists;
use crate::{CheckpointKind, Copies, FileError, OffsetCheckpoint, TopicPartition};

/// The persisted offsets of a log that is not open: `docs/format/log-state.md`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredOffsets {
    /// The offset below which everything is durable, or 0 if unknown.
    pub recovery_point: Offset,
    /// The log start offset, or 0 if unknown.
    pub log_start_offset: Offset,
    /// The high watermark, if known.
    pub high_watermark: Option<Offset>,
    /// Whether the log was closed cleanly and needs no recovery.
    pub clean: bool,
}

impl StoredOffsets {
    /// Merges a partition's checkpoint entries and its log directory's clean-shutdown marker with
    /// the state file or the start file in `dir`.
    ///
    /// # Errors
    ///
    /// Returns I/O errors. A corrupt or stale state file is ignored with a warning.
    pub fn resolve(
        io: &Io,
        dir: &Path,
        entry: impl Fn(CheckpointKind) -> Option<Offset>,
        has_marker: bool,
    ) -> Result<Self, FileError> {
        let recovery_point = entry(CheckpointKind::RecoveryPoint);
        let listed = Self {
            recovery_point: recovery_point.unwrap_or_default(),
            log_start_offset: entry(CheckpointKind::LogStart).unwrap_or_default(),
            high_watermark: entry(CheckpointKind::HighWatermark),
            clean: has_marker,
        };
        let Some(own) = StateFile::read(io, dir)?.map(Self::from) else {
            let start = StartFile::confirm_log_start(io, dir, listed.log_start_offset, has_marker)?;
            return Ok(Self { log_start_offset: start, ..listed });
        };
        let log_start_offset = own.log_start_offset.max(listed.log_start_offset);
        let high_watermark = listed.high_watermark.or(own.high_watermark);
        // A standalone log keeps existing checkpoints current, so an entry that differs means
        // that a broker has used the log since. A marker does not cover an unlisted log.
        let is_current =
            recovery_point.is_none_or(|offset| own.clean && offset == own.recovery_point);
        Ok(if is_current { Self { log_start_offset, high_watermark, ..own } } else { listed })
    }

    /// Durably lowers the offsets of the log in `dir` to at most `end`, and marks its state file as
    /// unclean. Call this before the last segment is truncated or rewritten.
    ///
    /// The caller holds the log directory's lock, and no manager is running in it.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`]. The call can be repeated.
    pub fn lower(io: &Io, dir: &Path, end: Offset) -> Result<(), FileError> {
        if exists(&dir.join(files::LOG_STATE))?
            && let Some(file) = StateFile::read(io, dir)?
        {
            file.lowered(end, end).write(io, dir)?;
        }
        if let Some(file) = StartFile::read(io, dir)?.filter(|it| it.log_start > Some(end)) {
            StartFile { log_start: None, ..file }.store(io, dir, true)?;
        }
        let Some((key, log_dir)) = Self::checkpoint_key(dir).zip(dir.parent()) else {
            return Ok(());
        };
        let _updating = OffsetCheckpoint::lock_updates_in(log_dir);
        for kind in CheckpointKind::ALL {
            let mut checkpoint = read_checkpoint(io, kind, log_dir)?;
            if checkpoint.insert(key.clone(), end) > Some(end) {
                checkpoint.write(io, kind, log_dir)?;
            }
        }
        Ok(())
    }

    /// Returns whether a host must ignore the resume point of the log in `dir`, because an operator
    /// has deleted its recovery point. A host stores one before the first resume point.
    ///
    /// `listed` is the log's checkpoint entry, or 0. An only copy needs just the checkpoint file,
    /// because a store's costs must not grow with its number of logs.
    #[must_use]
    pub fn forces_scan(dir: &Path, copies: Copies, listed: Offset) -> bool {
        let has_file =
            || dir.parent().is_some_and(|it| CheckpointKind::RecoveryPoint.path(it).exists());
        !(listed.get() > 0
            || (copies.is_sole() && has_file())
            || dir.join(files::LOG_STATE).exists())
    }

    /// Returns the checkpoint key of the log in `dir`. Kafka does not checkpoint the metadata log.
    #[must_use]
    pub fn checkpoint_key(dir: &Path) -> Option<TopicPartition> {
        TopicPartition::of_dir(&dir_name(dir)?).filter(|_| !dir.ends_with(files::METADATA_LOG))
    }
}

impl From<StateFile> for StoredOffsets {
    fn from(file: StateFile) -> Self {
        Self {
            recovery_point: file.recovery_point,
            log_start_offset: file.log_start_offset,
            high_watermark: Some(file.high_watermark),
            clean: file.is_clean(),
        }
    }
}

/// Reads a checkpoint. A corrupt one has no entries.
pub(super) fn read_checkpoint(
    io: &Io,
    kind: CheckpointKind,
    log_dir: &Path,
) -> Result<OffsetCheckpoint, FileError> {
    match OffsetCheckpoint::read(io, kind, log_dir) {
        Err(error) if error.damage().is_some() => {
            tracing::warn!(%error, "ignoring checkpoint");
            Ok(OffsetCheckpoint::new())
        }
        read => read,
    }
}
