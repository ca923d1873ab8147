//! The file `leader-epoch-checkpoint`: `docs/format/leader-epochs.md`.

use std::path::Path;

use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_segment::{Io, files};

use crate::durable::read_parsed;
use crate::text::{Line, MAX_TEXT_BYTES, read_entries, write_entries};
use crate::{Damage, DamageKind, FileError};

/// The name of the file in a partition directory.
pub(crate) const FILE_NAME: &str = files::LEADER_EPOCHS;

/// A leader epoch and the offset of its first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct EpochEntry {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The first offset of the epoch.
    pub start_offset: Offset,
}

impl EpochEntry {
    /// Creates an entry.
    #[must_use]
    pub const fn new(epoch: LeaderEpoch, start_offset: Offset) -> Self {
        Self { epoch, start_offset }
    }
}

/// Parses a `leader-epoch-checkpoint` file without checking the order of its entries.
///
/// # Errors
///
/// Fails if the version is not 0, the count is wrong, or a line is not two non-negative numbers.
pub fn parse_epochs(bytes: &[u8]) -> Result<Vec<EpochEntry>, Damage> {
    read_entries(bytes, |line| {
        let [epoch, start_offset] = line.fields()?;
        let epoch = natural(line, epoch, "epoch")?;
        let start_offset = natural(line, start_offset, "start offset")?;
        Ok(EpochEntry::new(LeaderEpoch::new(epoch), Offset::new(start_offset)))
    })
}

/// Reads a partition's leader epoch checkpoint. A missing file has no entries.
///
/// # Errors
///
/// Returns [`FileError::Corrupt`] if [`parse_epochs`] fails, or [`FileError::Io`].
pub fn read_epochs(io: &Io, partition_dir: &Path) -> Result<Vec<EpochEntry>, FileError> {
    Ok(read_parsed(io, &partition_dir.join(FILE_NAME), MAX_TEXT_BYTES, parse_epochs)?
        .unwrap_or_default())
}

/// Encodes entries as a `leader-epoch-checkpoint` file.
#[must_use]
pub fn encode_epochs(entries: &[EpochEntry]) -> String {
    write_entries(entries.iter().map(|entry| format!("{} {}", entry.epoch, entry.start_offset)))
}

fn natural<T>(line: &Line<'_>, text: &str, field: &'static str) -> Result<T, Damage>
where
    T: std::str::FromStr + Default + PartialOrd,
{
    let number: T = line.number(text, field)?;
    if number < T::default() {
        return Err(line.damage(DamageKind::Number { field }));
    }
    Ok(number)
}
