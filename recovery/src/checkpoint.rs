//! The four offset checkpoints of a log directory: `docs/format/checkpoints.md`.

mod raised;
mod update_lock;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use alluvium_record_format::Offset;
use alluvium_segment::{Io, PartitionDirName, PartitionDirState, files};

pub use self::raised::RaisedOffsets;
use crate::durable::{probe_replacement, read_parsed, replace_file};
use crate::text::{MAX_TEXT_BYTES, is_space, read_entries, write_entries};
use crate::{Damage, FileError};

/// One partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicPartition {
    topic: String,
    partition: i32,
}

impl TopicPartition {
    /// Creates a topic partition without validating the topic name.
    #[must_use]
    pub fn new(topic: impl Into<String>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }

    /// Returns the checkpoint key of a partition directory.
    ///
    /// Returns `None` for a `-delete` or `-stray` directory, because the checkpoint entries under
    /// its name describe the partition that replaced it.
    #[must_use]
    pub fn of_dir(name: &PartitionDirName) -> Option<Self> {
        matches!(name.state, PartitionDirState::Current | PartitionDirState::Future(_))
            .then(|| Self::new(&*name.topic, name.partition))
    }

    /// Returns the topic name.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns the partition number.
    #[must_use]
    pub const fn partition(&self) -> i32 {
        self.partition
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// One of the offset checkpoint files in a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CheckpointKind {
    /// The offset below which all records are flushed.
    RecoveryPoint,
    /// The log start offset. Omitted if it equals the first segment's base offset.
    LogStart,
    /// High watermarks.
    HighWatermark,
    /// The first offset that the cleaner has not reached.
    Cleaner,
}

impl CheckpointKind {
    /// All checkpoint kinds.
    pub const ALL: [Self; 4] =
        [Self::RecoveryPoint, Self::LogStart, Self::HighWatermark, Self::Cleaner];

    /// Returns Kafka's name for the file.
    #[must_use]
    pub const fn file_name(self) -> &'static str {
        match self {
            Self::RecoveryPoint => files::RECOVERY_POINTS,
            Self::LogStart => files::LOG_STARTS,
            Self::HighWatermark => files::HIGH_WATERMARKS,
            Self::Cleaner => files::CLEANER_OFFSETS,
        }
    }

    /// Returns the path of the file in a log directory.
    #[must_use]
    pub fn path(self, data_dir: &Path) -> PathBuf {
        data_dir.join(self.file_name())
    }

    /// Returns the path of the [`RaisedOffsets`] that can extend the checkpoint at `path`, or
    /// `None` if that is not the name of a checkpoint.
    #[must_use]
    pub fn raised_path_of(path: &Path) -> Option<PathBuf> {
        let kind = Self::ALL.into_iter().find(|it| path.ends_with(it.file_name()))?;
        Some(path.with_file_name(kind.raised_file_name()))
    }

    const fn raised_file_name(self) -> &'static str {
        match self {
            Self::RecoveryPoint => files::RAISED_RECOVERY_POINTS,
            Self::LogStart => files::RAISED_LOG_STARTS,
            Self::HighWatermark => files::RAISED_HIGH_WATERMARKS,
            Self::Cleaner => files::RAISED_CLEANER_OFFSETS,
        }
    }

    /// Checks that the log directory can take this checkpoint, by syncing and deleting its
    /// temporary file. The caller excludes other writers of the checkpoint.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`].
    pub fn probe(self, io: &Io, data_dir: &Path) -> Result<(), FileError> {
        probe_replacement(io, &self.path(data_dir))
    }
}

/// The content of a checkpoint file: one offset per partition.
///
/// Source: `OffsetCheckpointFile` in Kafka; `docs/format/checkpoints.md`.
///
/// # Examples
///
/// ```
/// # use alluvium_recovery::{OffsetCheckpoint, TopicPartition};
/// # use alluvium_record_format::Offset;
/// let checkpoint = OffsetCheckpoint::parse(b"0\n1\norders 3 1500\n")?;
/// let partition = TopicPartition::new("orders", 3);
/// assert_eq!(checkpoint.offset(&partition), Some(Offset::new(1500)));
/// # Ok::<(), alluvium_recovery::Damage>(())
/// ```
#[doc(alias = "OffsetCheckpointFile")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetCheckpoint {
    offsets: BTreeMap<TopicPartition, Offset>,
}

impl OffsetCheckpoint {
    /// Creates an empty checkpoint.
    #[must_use]
    pub const fn new() -> Self {
        Self { offsets: BTreeMap::new() }
    }

    /// Parses a checkpoint file.
    ///
    /// A file that is empty or has only a version line has no entries. The last entry for a
    /// partition wins. Offsets may be negative; the caller must clamp them.
    ///
    /// # Errors
    ///
    /// Fails if the version is not 0, the count is wrong, or a line is malformed.
    pub fn parse(bytes: &[u8]) -> Result<Self, Damage> {
        let entries = read_entries(bytes, |line| {
            let [topic, partition, offset] = line.fields()?;
            let partition = line.number(partition, "partition")?;
            let offset = Offset::new(line.number(offset, "offset")?);
            Ok((TopicPartition::new(topic, partition), offset))
        })?;
        Ok(entries.into_iter().collect())
    }

    /// Reads a checkpoint in a log directory. A missing file has no entries.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Corrupt`] if [`parse`](Self::parse) fails, or [`FileError::Io`]. After
    /// corruption, the caller can warn and continue from the first segment.
    pub fn read(io: &Io, kind: CheckpointKind, data_dir: &Path) -> Result<Self, FileError> {
        Self::read_file(io, &kind.path(data_dir))
    }

    /// Reads the checkpoint at `path`, with any [`RaisedOffsets`]. A missing file has no entries.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub fn read_file(io: &Io, path: &Path) -> Result<Self, FileError> {
        // First, because a concurrent writer moves them into the checkpoint.
        let raised = raised::read(io, path)?;
        let merge = |bytes: &[u8]| raised::merge(bytes, &raised);
        Ok(read_parsed(io, path, MAX_TEXT_BYTES, merge)?.unwrap_or_default())
    }

    /// Durably replaces a checkpoint in a log directory with [`replace_file`].
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    pub fn write(&self, io: &Io, kind: CheckpointKind, data_dir: &Path) -> Result<(), FileError> {
        replace_file(io, &kind.path(data_dir), self.to_text().as_bytes())
    }

    /// Encodes the file, sorted by topic and partition.
    ///
    /// Omits, with a warning, any topic name that is empty or contains whitespace. Such an entry
    /// would make the whole file unreadable.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut lines = Vec::new();
        for (TopicPartition { topic, partition }, offset) in &self.offsets {
            if topic.is_empty() || topic.contains(is_space) {
                tracing::warn!(topic, partition, "invalid topic name; omitted from the checkpoint");
            } else {
                lines.push(format!("{topic} {partition} {offset}"));
            }
        }
        write_entries(lines.into_iter())
    }

    /// Sets a partition's offset and returns the previous one.
    pub fn insert(&mut self, partition: TopicPartition, offset: Offset) -> Option<Offset> {
        self.offsets.insert(partition, offset)
    }

    /// Removes a partition's entry and returns its offset.
    pub fn remove(&mut self, partition: &TopicPartition) -> Option<Offset> {
        self.offsets.remove(partition)
    }

    /// Returns a partition's offset.
    #[must_use]
    pub fn offset(&self, partition: &TopicPartition) -> Option<Offset> {
        self.offsets.get(partition).copied()
    }

    /// Iterates over the entries, sorted by topic and partition.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&TopicPartition, Offset)> {
        self.offsets.iter().map(|(partition, offset)| (partition, *offset))
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Returns whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }
}

impl FromIterator<(TopicPartition, Offset)> for OffsetCheckpoint {
    fn from_iter<I: IntoIterator<Item = (TopicPartition, Offset)>>(entries: I) -> Self {
        Self { offsets: entries.into_iter().collect() }
    }
}
