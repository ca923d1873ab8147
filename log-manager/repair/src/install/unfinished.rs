//! Marks a log directory while it is restored: `docs/format/backup.md#unfinished-restore`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use alluvium_node::LogDir;
use alluvium_record_format::Offset;
use alluvium_recovery::{
    CheckpointKind, OffsetCheckpoint, TopicPartition, replace_file, sync_directory,
};
use alluvium_segment::platform::sync::sync_all;
use alluvium_segment::{Io, files, ownership};

use crate::RepairError;

const PENDING: &str = "pending";
const ENTRIES: &str = "checkpoint-entries";

/// The marker that keeps a broker from starting on a log directory until a restore has finished.
///
/// Meanwhile an [`Installer`](super::Installer) collects its checkpoint entries in the marker, so
/// that it does not rewrite the checkpoints for each partition. The caller must lock the directory.
#[derive(Debug)]
pub struct UnfinishedRestore {
    log_dir: PathBuf,
    marker: PathBuf,
}

impl UnfinishedRestore {
    /// Names the marker of `log_dir` without accessing it.
    #[must_use]
    pub fn new(log_dir: &Path) -> Self {
        Self { log_dir: log_dir.into(), marker: log_dir.join(files::UNFINISHED_RESTORE) }
    }

    /// Returns the names of the partitions that are still to be restored.
    pub fn pending(&self) -> Result<BTreeSet<String>, RepairError> {
        Ok(self.read(PENDING)?.lines().map(Into::into).collect())
    }

    /// Durably replaces those names, and removes the marker if there are none.
    pub fn set_pending(&self, names: &BTreeSet<String>) -> Result<(), RepairError> {
        self.write_checkpoints()?;
        if !names.is_empty() {
            super::create_dir_all(&self.marker)?;
            let text: String = names.iter().flat_map(|it| [it, "\n"]).collect();
            replace_file(&Io::new(), &self.marker.join(PENDING), text.as_bytes())?;
        } else if self.marker.exists() {
            fs::remove_dir_all(&self.marker).map_err(RepairError::io("remove", &self.marker))?;
            sync_directory(&Io::new(), &self.log_dir)?;
        }
        Ok(())
    }

    /// Durably records a partition's checkpoint entries.
    pub(super) fn defer(
        &self,
        key: &TopicPartition,
        entries: &[(CheckpointKind, Offset)],
    ) -> Result<(), RepairError> {
        let (path, topic, index) = (self.marker.join(ENTRIES), key.topic(), key.partition());
        // The semicolon tells a complete line from a torn one.
        let lines =
            entries.iter().map(|it| format!("\n{} {topic} {index} {};", it.0.file_name(), it.1));
        let appended = ownership::open_or_create(&path).and_then(|mut file| {
            let size = file.seek(SeekFrom::End(0))?;
            file.write_all(lines.collect::<Vec<_>>().concat().as_bytes())?;
            sync_all(&file).map(|()| size)
        });
        if appended.map_err(RepairError::io("write", &path))? == 0 {
            sync_directory(&Io::new(), &self.marker)?;
        }
        Ok(())
    }

    /// Moves the recorded entries into the checkpoints.
    pub(super) fn write_checkpoints(&self) -> Result<(), RepairError> {
        let (io, text, path) = (Io::new(), self.read(ENTRIES)?, self.marker.join(ENTRIES));
        if text.is_empty() {
            return Ok(());
        }
        for kind in CheckpointKind::ALL.into_iter().filter(|it| text.contains(it.file_name())) {
            let mut checkpoint = OffsetCheckpoint::read(&io, kind, &self.log_dir)?;
            for (key, offset) in text.lines().filter_map(|line| parse(line, kind)) {
                checkpoint.insert(key, offset);
            }
            LogDir::new(&self.log_dir).write_checkpoint(&io, kind, checkpoint)?;
        }
        fs::remove_file(&path).map_err(RepairError::io("remove", &path))?;
        Ok(sync_directory(&io, &self.marker)?)
    }

    fn read(&self, name: &str) -> Result<String, RepairError> {
        let path = self.marker.join(name);
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            read => {
                Ok(String::from_utf8_lossy(&read.map_err(RepairError::io("read", &path))?).into())
            }
        }
    }
}

fn parse(line: &str, kind: CheckpointKind) -> Option<(TopicPartition, Offset)> {
    let mut words = line.strip_prefix(kind.file_name())?.strip_suffix(';')?.split_whitespace();
    let key = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
    Some((key, Offset::new(words.next()?.parse().ok()?)))
}
