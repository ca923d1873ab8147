//! Raises one log start offset without rewriting the others: `docs/format/checkpoints.md`.

use std::path::Path;

use alluvium_record_format::Offset;
use alluvium_segment::{Io, files};

use super::{OffsetCheckpoint, TopicPartition};
use crate::durable::{exists, read_file, read_start, remove, replace_file, sync_directory};
use crate::text::MAX_TEXT_BYTES;
use crate::{Damage, FileError, checked_lines};

/// The start of a checkpoint to which the raised offsets apply. No other writer puts zeros before
/// the entry count, so any rewrite by Kafka or an earlier release invalidates them.
const EXTENDED: &str = "0\n00";

/// The checkpoint is rewritten once the appended lines outnumber both its own and this.
const MIN_LINES: usize = 4096;

/// The only writer of a log directory's log start checkpoint, and of the offsets appended to it.
///
/// [`OffsetCheckpoint::read`] includes those offsets, and [`OffsetCheckpoint::write`] discards
/// them.
#[derive(Debug, Default)]
pub struct RaisedStarts {
    /// Whether the directory has had raised offsets, or is about to.
    is_used: bool,
    /// The number of offsets that this writer has appended to the current file.
    count: usize,
}

impl RaisedStarts {
    /// Durably raises one entry of `current`, with one sync. Returns `false` if the caller must
    /// [`write`](Self::write) the whole checkpoint instead.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`]. The entry may be raised regardless.
    pub fn raise(
        &mut self,
        io: &Io,
        dir: &Path,
        current: &OffsetCheckpoint,
        (partition, offset): (&TopicPartition, Offset),
    ) -> Result<bool, FileError> {
        self.is_used = true;
        if self.count > current.len().max(MIN_LINES) || !is_extended(io, dir)? {
            return Ok(false);
        }
        let line = format!("{} {} {offset}", partition.topic(), partition.partition());
        let position =
            checked_lines::append(io, &dir.join(files::RAISED_LOG_STARTS), [line], true)?;
        if self.count == 0 || position == 0 {
            sync_directory(io, dir)?;
        }
        self.count = self.count.saturating_add(1);
        Ok(position < MAX_TEXT_BYTES / 2)
    }

    /// Returns whether a failed [`write`](Self::write) can have replaced the checkpoint, because it
    /// takes several steps.
    #[must_use]
    pub const fn is_used(&self) -> bool {
        self.is_used
    }

    /// Durably replaces the checkpoint, and deletes the appended offsets.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`].
    pub fn write(
        &mut self,
        io: &Io,
        dir: &Path,
        checkpoint: &OffsetCheckpoint,
    ) -> Result<(), FileError> {
        let (path, raised) = (dir.join(files::LOG_STARTS), dir.join(files::RAISED_LOG_STARTS));
        let text = checkpoint.to_text();
        // The plain form invalidates them atomically.
        let has_raised = exists(&raised)?;
        self.is_used |= has_raised || matches!(is_extended(io, dir), Ok(true));
        if has_raised || !self.is_used {
            replace_file(io, &path, text.as_bytes())?;
        }
        if has_raised {
            self.count = 0;
            remove(io, &raised)?;
        }
        if self.is_used {
            sync_directory(io, dir)?;
            replace_file(io, &path, text.replacen("0\n", EXTENDED, 1).as_bytes())?;
        }
        Ok(())
    }
}

fn is_extended(io: &Io, dir: &Path) -> Result<bool, FileError> {
    match read_start(io, &dir.join(files::LOG_STARTS), EXTENDED.len()) {
        Err(error) if error.is_not_found() => Ok(false),
        start => Ok(start?.starts_with(EXTENDED.as_bytes())),
    }
}

/// Returns the lines that may extend the checkpoint at `path`.
pub(super) fn read(io: &Io, path: &Path) -> Result<Vec<u8>, FileError> {
    let raised = path.with_file_name(files::RAISED_LOG_STARTS);
    if !(path.ends_with(files::LOG_STARTS) && exists(&raised)?) {
        return Ok(Vec::new());
    }
    read_file(io, &raised, MAX_TEXT_BYTES)
        .or_else(|it| if it.is_not_found() { Ok(Vec::new()) } else { Err(it) })
}

pub(super) fn merge(checkpoint: &[u8], raised: &[u8]) -> Result<OffsetCheckpoint, Damage> {
    let mut merged = OffsetCheckpoint::parse(checkpoint)?;
    let entry = |[topic, partition, offset]: [&str; 3]| {
        Some((
            TopicPartition::new(topic, partition.parse().ok()?),
            Offset::new(offset.parse().ok()?),
        ))
    };
    if checkpoint.starts_with(EXTENDED.as_bytes()) {
        for (partition, offset) in checked_lines::parse(raised).filter_map(entry) {
            merged
                .offsets
                .entry(partition)
                .and_modify(|it| *it = offset.max(*it))
                .or_insert(offset);
        }
    }
    Ok(merged)
}
