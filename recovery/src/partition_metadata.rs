//! The topic id of a partition, `partition.metadata`: `docs/format/partition-metadata.md`.

use std::path::{Path, PathBuf};

use alluvium_record_format::Uuid;
use alluvium_segment::{Io, files};

use crate::durable::{read_parsed, replace_file};
use crate::text::{Line, Lines};
use crate::{Damage, DamageKind, FileError};

/// The content of `partition.metadata`, which ties a partition directory to a topic ID.
///
/// Source: `PartitionMetadataFile` in Kafka; `docs/format/partition-metadata.md`.
///
/// # Examples
///
/// ```
/// use alluvium_recovery::PartitionMetadata;
///
/// let metadata = PartitionMetadata::parse(b"version: 0\ntopic_id: 3q2-7wAAQACAAAAAAAAAAQ")?;
/// assert_eq!(metadata.topic_id.to_string(), "3q2-7wAAQACAAAAAAAAAAQ");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "PartitionMetadataFile")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionMetadata {
    /// The file format version. Kafka 4.4 writes 0.
    pub version: i32,
    /// The topic ID. A parsed ID is never zero.
    pub topic_id: Uuid,
}

impl PartitionMetadata {
    /// The name of the file in a partition directory.
    pub const FILE_NAME: &'static str = files::PARTITION_METADATA;

    /// Creates version 0 metadata.
    #[must_use]
    pub const fn new(topic_id: Uuid) -> Self {
        Self { version: 0, topic_id }
    }

    /// Parses the file. Like Kafka, ignores the key names and any further lines.
    ///
    /// # Errors
    ///
    /// Fails on a missing or malformed line, a negative version, or an invalid or zero ID.
    pub fn parse(bytes: &[u8]) -> Result<Self, Damage> {
        let mut lines = Lines::new(bytes);
        let line = lines.expect("version")?;
        let version: i32 = line.number(value(&line)?, "version")?;
        if version < 0 {
            return Err(line.damage(DamageKind::Version { found: version.into() }));
        }
        let line = lines.expect("topic_id")?;
        let topic_id = Uuid::parse(value(&line)?)
            .filter(|id| *id != Uuid::default())
            .ok_or(line.damage(DamageKind::Id { field: "topic_id" }))?;
        Ok(Self { version, topic_id })
    }

    /// Reads the file in a partition directory. Returns `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`FileError::Corrupt`] as for [`parse`](Self::parse), [`FileError::Io`].
    pub fn read(io: &Io, partition_dir: &Path) -> Result<Option<Self>, FileError> {
        read_parsed(io, &Self::path(partition_dir), MAX_BYTES, Self::parse)
    }

    /// Durably replaces the file in a partition directory with [`replace_file`].
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    pub fn write(&self, io: &Io, partition_dir: &Path) -> Result<(), FileError> {
        replace_file(io, &Self::path(partition_dir), self.to_text().as_bytes())
    }

    /// Encodes the file as Kafka does, without a trailing newline.
    #[must_use]
    pub fn to_text(&self) -> String {
        format!("version: {}\ntopic_id: {}", self.version, self.topic_id)
    }

    fn path(partition_dir: &Path) -> PathBuf {
        partition_dir.join(Self::FILE_NAME)
    }
}

/// The file size limit.
const MAX_BYTES: u64 = 64 << 10;

/// Returns the value of a `name: value` line.
fn value<'a>(line: &Line<'a>) -> Result<&'a str, Damage> {
    let space = |c: char| c.is_ascii_whitespace();
    line.text
        .split_once(':')
        .filter(|(_, rest)| rest.starts_with(space))
        .map(|(_, rest)| rest.trim_start_matches(space))
        .filter(|value| !value.is_empty())
        .ok_or(line.damage(DamageKind::FieldCount { found: 1, need: 2 }))
}
