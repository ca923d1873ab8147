//! The clean-shutdown marker, `.kafka_cleanshutdown`: `docs/format/clean-shutdown.md`.

use std::path::{Path, PathBuf};

use alluvium_segment::{Io, files};

use crate::durable::{read_file, remove, replace_file, sync_directory, temporary_name};
use crate::{FileAction, FileError};

/// The clean-shutdown marker, which states that every log in a log directory was flushed.
///
/// The file counts as a marker regardless of its content. Remove it before loading the first log.
/// Write it after closing the last log and writing the checkpoints.
///
/// Source: `CleanShutdownFileHandler` in Kafka; `docs/format/clean-shutdown.md`.
///
/// # Examples
///
/// ```
/// use alluvium_recovery::CleanShutdown;
/// use alluvium_segment::Io;
///
/// let (io, log_dir) = (Io::new(), tempfile::tempdir()?);
/// CleanShutdown::new(Some(7)).write(&io, log_dir.path())?;
///
/// // At the next startup:
/// let was_clean = CleanShutdown::remove(&io, log_dir.path())?;
/// assert!(was_clean);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "CleanShutdownFileHandler")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CleanShutdown {
    /// The broker's registration epoch, if recorded.
    pub broker_epoch: Option<i64>,
}

impl CleanShutdown {
    /// The name of the file in a log directory.
    pub const FILE_NAME: &'static str = files::CLEAN_SHUTDOWN;

    /// Creates a marker.
    #[must_use]
    pub const fn new(broker_epoch: Option<i64>) -> Self {
        Self { broker_epoch }
    }

    /// Parses the file. Malformed content yields a marker without a broker epoch.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Self {
        let epoch = find_number(bytes, "\"brokerEpoch\"").filter(|&epoch| epoch >= 0);
        Self { broker_epoch: epoch }
    }

    /// Reads the marker in a log directory, if any. A file over 64 KiB has no broker epoch.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the read fails. The caller should take the directory offline.
    pub fn read(io: &Io, data_dir: &Path) -> Result<Option<Self>, FileError> {
        match read_file(io, &Self::path(data_dir), MAX_BYTES) {
            Ok(bytes) => Ok(Some(Self::parse(&bytes))),
            Err(FileError::Corrupt { .. }) => Ok(Some(Self::default())),
            Err(e) if e.is_not_found() => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Writes the marker atomically and durably. Even an empty file would count as a marker.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the write fails, after trying to remove the marker.
    pub fn write(&self, io: &Io, data_dir: &Path) -> Result<(), FileError> {
        let path = Self::path(data_dir);
        let written = replace_file(io, &path, self.to_json().as_bytes());
        if written.is_err() {
            for left in [&temporary_name(&path), &path] {
                // Report the original error.
                drop(remove(io, left));
            }
        }
        written
    }

    /// Durably removes the marker. Returns whether it existed.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the removal fails. The caller must take the directory offline,
    /// or a crash would look like a clean shutdown.
    pub fn remove(io: &Io, data_dir: &Path) -> Result<bool, FileError> {
        let path = Self::path(data_dir);
        let there = path.try_exists().map_err(|e| FileError::io(&path, FileAction::Open, e))?;
        if there {
            remove(io, &path)?;
            sync_directory(io, data_dir)?;
        }
        Ok(there)
    }

    /// Encodes the file as Kafka does, with -1 for an unknown epoch.
    #[must_use]
    pub fn to_json(&self) -> String {
        format!("{{\"version\":0,\"brokerEpoch\":{}}}", self.broker_epoch.unwrap_or(-1))
    }

    fn path(data_dir: &Path) -> PathBuf {
        data_dir.join(Self::FILE_NAME)
    }
}

/// The file size limit.
const MAX_BYTES: u64 = 64 << 10;

/// Returns the integer value of `key` in a flat JSON object.
fn find_number(bytes: &[u8], key: &str) -> Option<i64> {
    let (_, after) = std::str::from_utf8(bytes).ok()?.split_once(key)?;
    let number = after.trim_start().strip_prefix(':')?.trim_start();
    let end = number.find(|c: char| c != '-' && !c.is_ascii_digit()).unwrap_or(number.len());
    number.get(..end)?.parse().ok()
}
