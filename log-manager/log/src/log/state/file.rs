//! Reads and writes the state file of a standalone log.

use std::io::{self, ErrorKind};
use std::path::Path;

use alluvium_record_format::{Offset, crc32c};
use alluvium_recovery::{FileAction, FileError, replace_file};
use alluvium_segment::Io;

use super::LogState;
use super::fingerprint::Fingerprint;
use crate::trace;

/// The most that is read. A valid file is smaller than 300 bytes.
const MAX_BYTES: usize = 4096;

/// The content of the state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StateFile {
    pub(super) recovery_point: Offset,
    pub(super) log_start_offset: Offset,
    pub(super) high_watermark: Offset,
    /// The end of the log after a clean shutdown. `None` while the log is open.
    pub(super) clean_tail: Option<Fingerprint>,
}

impl StateFile {
    pub(super) const fn state(self) -> LogState {
        LogState {
            recovery_point: self.recovery_point,
            log_start_offset: self.log_start_offset,
            high_watermark: Some(self.high_watermark),
            clean: self.clean_tail.is_some(),
        }
    }

    /// Returns the unclean state of a log that ends at or below `end` and starts at or below
    /// `start`.
    pub(super) fn lowered(self, end: Offset, start: Offset) -> Self {
        Self {
            recovery_point: self.recovery_point.min(end),
            log_start_offset: self.log_start_offset.min(start),
            high_watermark: self.high_watermark.min(end),
            clean_tail: None,
        }
    }

    /// Reads the file in `dir`. Returns `None` if it is missing or corrupt.
    pub(super) fn read(io: &Io, dir: &Path) -> Result<Option<Self>, FileError> {
        let path = dir.join(LogState::FILE_NAME);
        let mut bytes = [0; MAX_BYTES];
        let file = io.open(&path, false);
        let len = match file.and_then(|file| io.read_full(&file, &|| path.clone(), &mut bytes, 0)) {
            Ok(len) => len,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(FileError::io(&path, FileAction::Read, error)),
        };
        let parsed = str::from_utf8(&bytes[..len]).ok().and_then(Self::parse);
        if parsed.is_none() {
            trace::warn!(path = %path.display(), "ignoring corrupt log state file");
        }
        Ok(parsed)
    }

    /// Replaces the file durably. On a full disk, overwrites it in place, which needs no new
    /// block; the checksum detects a torn write.
    pub(super) fn write(self, io: &Io, dir: &Path) -> Result<(), FileError> {
        let (path, text) = (dir.join(LogState::FILE_NAME), self.to_text());
        match replace_file(io, &path, text.as_bytes()) {
            Err(full) if full.is_storage_full() && path.is_file() => overwrite(io, &path, &text)
                .map_err(|error| FileError::io(&path, FileAction::Write, error)),
            written => written,
        }
    }

    fn to_text(self) -> String {
        let tail = self.clean_tail.map_or_else(|| "no".to_owned(), |tail| tail.to_string());
        let body = format!(
            "version=1\nrecovery.point={}\nlog.start.offset={}\nhigh.watermark={}\nclean={tail}\n",
            self.recovery_point, self.log_start_offset, self.high_watermark
        );
        format!("{body}crc={}\n", crc32c(body.as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let (body, rest) = text.split_once("crc=")?;
        let value = |key| body.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        if rest.lines().next()?.parse() != Ok(crc32c(body.as_bytes())) || value("version")? != "1" {
            return None;
        }
        let offset = |key| value(key)?.parse().ok().map(Offset::new);
        Some(Self {
            recovery_point: offset("recovery.point")?,
            log_start_offset: offset("log.start.offset")?,
            high_watermark: offset("high.watermark")?,
            clean_tail: Fingerprint::parse(value("clean")?),
        })
    }
}

fn overwrite(io: &Io, path: &Path, text: &str) -> io::Result<()> {
    let (file, name) = (io.open(path, true)?, || path.to_path_buf());
    io.write_all(&file, &name, text.as_bytes(), 0)?;
    io.set_len(&file, &name, text.len() as u64)?;
    io.sync(&file, &name)
}
