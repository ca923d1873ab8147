//! Updates one log's entries in the checkpoint files of its log directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, FileError, OffsetCheckpoint, TopicPartition};
use alluvium_segment::Io;

use crate::{LogDir, OffsetKeeper};

/// An [`OffsetKeeper`] that stores a log's recovery point and log start offset in Kafka's
/// checkpoint files. It is for logs opened without a `LogManager`.
///
/// The log stores its log start offset whenever it moves, and reads it back when it opens.
///
/// Each update rewrites the file with one entry changed. Updates by keepers in one process are
/// serialized. Nothing else may write these files concurrently.
///
/// A corrupt checkpoint is left unchanged. It provides no offsets, so the next open recovers the
/// log from its first segment.
///
/// # Examples
///
/// ```
/// use alluvium_node::{CheckpointKeeper, OffsetKeeper};
/// use alluvium_recovery::{Offset, TopicPartition};
///
/// let dir = tempfile::tempdir()?;
/// let keeper = CheckpointKeeper::new(dir.path(), TopicPartition::new("orders", 0));
/// keeper.save_log_start(Offset::new(7))?;
/// assert_eq!(keeper.stored_log_start(false)?, Some(Offset::new(7)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct CheckpointKeeper {
    dir: PathBuf,
    partition: TopicPartition,
    keeps_start: bool,
}

impl CheckpointKeeper {
    /// Creates a keeper for `partition` in the log directory `dir`.
    #[must_use]
    pub fn new(dir: impl AsRef<Path>, partition: TopicPartition) -> Self {
        Self { dir: dir.as_ref().to_path_buf(), partition, keeps_start: true }
    }

    /// Makes retention sync each deletion, instead of rewriting the log start checkpoint first.
    /// Use it for a local log, if the caller then writes the entries of many logs at once.
    #[must_use]
    pub fn without_retention_writes(self) -> Self {
        Self { keeps_start: false, ..self }
    }

    /// Sets or removes this log's entry. Returns `false` without writing if the checkpoint is
    /// corrupt or cannot represent the topic name.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a system call fails.
    pub fn update(
        &self,
        io: &Io,
        kind: CheckpointKind,
        change: impl FnOnce(Option<Offset>) -> Option<Offset>,
    ) -> Result<bool, FileError> {
        if !fits_checkpoint(&self.partition) {
            return Ok(false);
        }
        let _writing = OffsetCheckpoint::lock_updates_in(&self.dir);
        let checkpoint = match LogDir::new(&self.dir).checkpoint(io, kind) {
            Err(error) if error.damage().is_some() => return Ok(false),
            read => read?,
        };
        let old = checkpoint.offset(&self.partition);
        let new = change(old);
        if new != old {
            let mut checkpoint = Arc::unwrap_or_clone(checkpoint);
            match new {
                Some(offset) => checkpoint.insert(self.partition.clone(), offset),
                None => checkpoint.remove(&self.partition),
            };
            LogDir::new(&self.dir).write_checkpoint(io, kind, checkpoint)?;
        }
        Ok(true)
    }

    fn lower_in(&self, kind: CheckpointKind, offset: Offset) -> Result<(), FileError> {
        self.update(&Io::new(), kind, |entry| Some(entry?.min(offset))).map(drop)
    }
}

impl OffsetKeeper for CheckpointKeeper {
    fn lower(&self, offset: Offset) -> Result<(), FileError> {
        self.lower_in(CheckpointKind::RecoveryPoint, offset)
    }

    fn lower_log_start(&self, offset: Offset) -> Result<(), FileError> {
        self.lower_in(CheckpointKind::LogStart, offset)
    }

    fn save_log_start(&self, offset: Offset) -> Result<(), FileError> {
        // An entry for offset 0 would make the partition look tiered.
        let entry = Some(offset).filter(|offset| offset.get() > 0);
        self.update(&Io::new(), CheckpointKind::LogStart, |old| entry.or(old)).map(drop)
    }

    fn stored_log_start(&self, is_new: bool) -> Result<Option<Offset>, FileError> {
        let mut stored = None;
        self.update(&Io::new(), CheckpointKind::LogStart, |entry| {
            stored = entry.filter(|_| !is_new);
            stored
        })?;
        Ok(Some(stored.unwrap_or_default()))
    }

    fn keep_log_start(&self, offset: Offset) -> Result<bool, FileError> {
        if !self.keeps_start {
            return Ok(false);
        }
        match self.update(&Io::new(), CheckpointKind::LogStart, |_| Some(offset)) {
            // Retention must be able to free space on a full disk.
            Err(error) if error.is_storage_full() => Ok(false),
            written => written,
        }
    }
}

/// Returns whether a checkpoint line can hold the partition. Its fields are separated by spaces.
fn fits_checkpoint(partition: &TopicPartition) -> bool {
    !partition.topic().is_empty() && !partition.topic().contains(char::is_whitespace)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const START: &str = "log-start-offset-checkpoint";
    const POINT: &str = "recovery-point-offset-checkpoint";

    fn keeper(dir: &Path) -> CheckpointKeeper {
        CheckpointKeeper::new(dir, TopicPartition::new("t", 0))
    }

    #[test]
    fn keep_log_start_overwrites_any_stored_offset() {
        let dir = tempfile::tempdir().unwrap();
        let (kept, path) = (keeper(dir.path()), dir.path().join(START));
        for before in [None, Some(7), Some(8), Some(900)] {
            let other = "u 3 5";
            let entries = before.map_or_else(
                || format!("0\n1\n{other}\n"),
                |before| format!("0\n2\nt 0 {before}\n{other}\n"),
            );
            fs::write(&path, entries).unwrap();
            assert!(kept.keep_log_start(Offset::new(8)).unwrap());
            assert_eq!(fs::read_to_string(&path).unwrap(), format!("0\n2\nt 0 8\n{other}\n"));
        }
        fs::remove_file(&path).unwrap();
        assert!(kept.keep_log_start(Offset::new(8)).unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), "0\n1\nt 0 8\n");
    }

    #[test]
    fn a_corrupt_checkpoint_is_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(START);
        fs::write(&path, "0\n2\nt 0 4\n").unwrap();
        assert!(!keeper(dir.path()).keep_log_start(Offset::new(8)).unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), "0\n2\nt 0 4\n");
    }

    #[test]
    fn lowering_never_raises_a_stored_offset() {
        let dir = tempfile::tempdir().unwrap();
        let kept = keeper(dir.path());
        let (lower, start) = (CheckpointKeeper::lower, CheckpointKeeper::lower_log_start);
        let other = "0\n1\nt 0 2\n";
        for (name, beside, lower) in
            [(POINT, START, lower as fn(&_, _) -> _), (START, POINT, start)]
        {
            fs::write(dir.path().join(name), "0\n1\nt 0 8\n").unwrap();
            fs::write(dir.path().join(beside), other).unwrap();
            for (cut, expected) in [(9, 8), (8, 8), (3, 3), (5, 3), (1, 1)] {
                lower(&kept, Offset::new(cut)).unwrap();
                let text = fs::read_to_string(dir.path().join(name)).unwrap();
                assert_eq!(text, format!("0\n1\nt 0 {expected}\n"), "{name} at {cut}");
            }
            assert_eq!(fs::read_to_string(dir.path().join(beside)).unwrap(), other);
        }
    }

    /// Concurrent updates must not overwrite each other's entries.
    #[test]
    fn keepers_of_one_directory_lose_no_line_of_each_other() {
        let dir = tempfile::tempdir().unwrap();
        std::thread::scope(|scope| {
            for number in 0..4 {
                let kept = CheckpointKeeper::new(dir.path(), TopicPartition::new("t", number));
                let keep = move |offset| kept.keep_log_start(Offset::new(offset)).unwrap();
                scope.spawn(move || assert!((1..=20).all(keep)));
            }
        });
        let text = fs::read_to_string(dir.path().join(START)).unwrap();
        assert_eq!(text.lines().filter(|line| line.ends_with(" 20")).count(), 4, "{text}");
    }
}
