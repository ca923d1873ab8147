//! The file that records where a log's first segment starts.

use std::path::Path;

use alluvium_record_format::Offset;
use alluvium_segment::{Io, files};

use super::checksummed::{self, Stored};
use crate::{FileAction, FileError};

const KEYS: [&str; 1] = ["start"];

/// The base offset of the first segment, which Kafka's checkpoints omit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StartFile {
    /// The first segment of the intact log does not start above this. `None` if the file is torn.
    pub start: Option<Offset>,
}

impl StartFile {
    /// Returns the content of an intact file.
    #[must_use]
    pub const fn at(start: Offset) -> Self {
        Self { start: Some(start) }
    }

    /// The name of the file in a partition directory.
    pub const FILE_NAME: &'static str = files::FIRST_SEGMENT;

    /// Returns whether `dir` has the file, as the logs of a store do.
    #[must_use]
    pub fn exists(dir: &Path) -> bool {
        dir.join(Self::FILE_NAME).exists()
    }

    /// Reads the file in `dir`, if there is one.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a system call fails.
    pub fn read(io: &Io, dir: &Path) -> Result<Option<Self>, FileError> {
        Ok(match checksummed::read(io, &dir.join(Self::FILE_NAME), KEYS)? {
            Stored::Absent => None,
            Stored::Invalid => Some(Self { start: None }),
            Stored::Values([start]) => Some(Self { start: start.parse().ok().map(Offset::new) }),
        })
    }

    /// Overwrites the file in place. Its size is fixed, so this needs no free space.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a system call fails.
    pub fn write(io: &Io, dir: &Path, start: Offset, sync: bool) -> Result<(), FileError> {
        let path = &dir.join(Self::FILE_NAME);
        let text = checksummed::encode(KEYS, &[format!("{:020}", start.get())], 10);
        let failed = |action| move |error| FileError::io(path, action, error);
        let name = || path.clone();
        let file = io.open_or_create(path).map_err(failed(FileAction::Open))?;
        io.write_all(&file, &name, text.as_bytes(), 0).map_err(failed(FileAction::Write))?;
        if sync {
            io.sync(&file, &name).map_err(failed(FileAction::Sync))?;
        }
        Ok(())
    }

    /// Deletes the file, which needs neither space nor a descriptor.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a system call fails.
    pub fn remove(io: &Io, dir: &Path) -> Result<(), FileError> {
        crate::durable::remove(io, &dir.join(Self::FILE_NAME))
    }
}
