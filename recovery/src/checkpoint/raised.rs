//! Raises some entries of a checkpoint without rewriting it: `docs/format/checkpoints.md`.

use std::path::Path;

use alluvium_record_format::Offset;
use alluvium_segment::Io;

use super::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use crate::durable::{exists, read_file, read_start, remove, replace_file, sync_directory};
use crate::text::MAX_TEXT_BYTES;
use crate::{Damage, FileError, checked_lines};

/// The start of a checkpoint to which the raised offsets apply. No other writer puts zeros before
/// the entry count, so any rewrite by Kafka invalidates them.
const EXTENDED: &str = "0\n00";

/// The checkpoint is rewritten once the appended lines outnumber both its own and this.
const MIN_LINES: usize = 4096;

/// The only writer of one of a log directory's checkpoints, and of the offsets appended to it.
///
/// [`OffsetCheckpoint::read`] includes those offsets, and [`OffsetCheckpoint::write`] discards
/// them.
#[derive(Debug)]
pub struct RaisedOffsets {
    kind: CheckpointKind,
    /// Whether the checkpoint has had raised offsets, or is about to.
    is_used: bool,
    /// The number of offsets that this writer has appended to the current file.
    count: usize,
}

impl RaisedOffsets {
    /// Creates the writer of a checkpoint.
    #[must_use]
    pub const fn new(kind: CheckpointKind) -> Self {
        Self { kind, is_used: false, count: 0 }
    }

    /// Durably raises some entries of `current`, with one sync. Returns `false` if the caller must
    /// [`write`](Self::write) the whole checkpoint instead.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`]. Any of the entries may be raised regardless.
    pub fn raise<'a>(
        &mut self,
        io: &Io,
        dir: &Path,
        current: &OffsetCheckpoint,
        entries: impl ExactSizeIterator<Item = (&'a TopicPartition, Offset)>,
    ) -> Result<bool, FileError> {
        self.is_used = true;
        if self.count > current.len().max(MIN_LINES) || !is_extended(io, &self.kind.path(dir))? {
            return Ok(false);
        }
        let count = entries.len();
        let lines =
            entries.map(|(it, offset)| format!("{} {} {offset}", it.topic(), it.partition()));
        let raised = dir.join(self.kind.raised_file_name());
        let position = checked_lines::append(io, &raised, lines, true)?;
        if self.count == 0 || position == 0 {
            sync_directory(io, dir)?;
        }
        self.count = self.count.saturating_add(count);
        Ok(position < MAX_TEXT_BYTES / 2)
    }

    /// Returns whether a failed [`write`](Self::write) can have replaced the checkpoint, because it
    /// takes several steps.
    #[must_use]
    pub const fn is_used(&self) -> bool {
        self.is_used
    }

    /// Returns whether the checkpoint in `dir` may lack offsets that were appended.
    #[must_use]
    pub fn has_appended(&self, dir: &Path) -> bool {
        !matches!(exists(&dir.join(self.kind.raised_file_name())), Ok(false))
    }

    /// Durably replaces the checkpoint, and deletes the appended offsets.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`]. Each entry then has its old or its new offset.
    pub fn write(
        &mut self,
        io: &Io,
        dir: &Path,
        checkpoint: &OffsetCheckpoint,
    ) -> Result<(), FileError> {
        let (path, raised) = (self.kind.path(dir), dir.join(self.kind.raised_file_name()));
        let has_raised = exists(&raised)?;
        let was_extended = is_extended(io, &path);
        self.is_used |= has_raised || matches!(was_extended, Ok(true));
        let text = checkpoint.to_text();
        if !self.is_used {
            return replace_file(io, &path, text.as_bytes());
        }
        let mut discard_raised = || {
            self.count = 0;
            remove(io, &raised).and_then(|()| sync_directory(io, dir))
        };
        let replace = || replace_file(io, &path, text.replacen("0\n", EXTENDED, 1).as_bytes());
        match was_extended {
            // Until the lines are deleted, an entry that is being lowered keeps its old offset.
            Ok(true) if has_raised => replace().and_then(|()| discard_raised()),
            Ok(true) => replace(),
            // Another program has invalidated any lines, and the prefix must not revive them.
            Ok(false) => discard_raised().and_then(|()| replace()),
            // The lines may or may not count. The plain form invalidates them atomically.
            Err(_) => replace_file(io, &path, text.as_bytes()).and_then(|()| discard_raised()),
        }
    }
}

fn is_extended(io: &Io, path: &Path) -> Result<bool, FileError> {
    match read_start(io, path, EXTENDED.len()) {
        Err(error) if error.is_not_found() => Ok(false),
        start => Ok(start?.starts_with(EXTENDED.as_bytes())),
    }
}

/// Returns the lines that may extend the checkpoint at `path`.
pub(super) fn read(io: &Io, path: &Path) -> Result<Vec<u8>, FileError> {
    let Some(raised) = CheckpointKind::raised_path_of(path) else { return Ok(Vec::new()) };
    if !exists(&raised)? {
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
