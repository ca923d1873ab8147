//! Detects changes that another program made to a cleanly closed log.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use alluvium_record_format::{Offset, crc32c};
use alluvium_segment::{FileKind, Io, Listing, SegmentFileName, Suffix};

use crate::{FileAction, FileError};

/// Bytes at the end of the segment that the checksum covers.
const TAIL_BYTES: u16 = 128;

/// Identifies the end of the last segment. Uses no inode or file time, so it survives a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint {
    pub(super) base_offset: Offset,
    log_bytes: u64,
    /// Changes as soon as a broker opens the log, because it preallocates the index.
    index_bytes: u64,
    tail_crc: u32,
}

/// How a log differs from its fingerprint.
#[derive(Clone, Copy, Debug)]
pub(super) enum Comparison {
    Unchanged,
    /// The old end is intact, but the log was opened or appended to.
    Extended,
    /// The segment was truncated or overwritten.
    Rewritten,
    /// The segment was deleted.
    Missing,
}

impl Fingerprint {
    /// Fingerprints the first `log_bytes` of a segment.
    pub(super) fn take(
        io: &Io,
        dir: &Path,
        base_offset: Offset,
        log_bytes: u64,
    ) -> Result<Self, FileError> {
        let path = file_path(dir, base_offset, FileKind::Log);
        let len = u16::try_from(log_bytes).map_or(TAIL_BYTES, |len| len.min(TAIL_BYTES));
        let (mut tail, start) = (vec![0; len.into()], log_bytes.saturating_sub(len.into()));
        let read = io
            .open(&path, false)
            .and_then(|file| io.read_full(&file, &|| path.clone(), &mut tail, start))
            .map_err(|error| FileError::io(&path, FileAction::Read, error))?;
        tail.truncate(read);
        let index_bytes = file_len(dir, base_offset, FileKind::OffsetIndex)?.unwrap_or(0);
        Ok(Self { base_offset, log_bytes, index_bytes, tail_crc: crc32c(&tail) })
    }

    pub(super) fn compare(self, io: &Io, dir: &Path) -> Result<Comparison, FileError> {
        let Some(len) = file_len(dir, self.base_offset, FileKind::Log)? else {
            return Ok(Comparison::Missing);
        };
        let now = Self::take(io, dir, self.base_offset, self.log_bytes.min(len))?;
        if len < self.log_bytes || now.tail_crc != self.tail_crc {
            return Ok(Comparison::Rewritten);
        }
        let is_last = newest(dir, FileKind::Log)? == Some(self.base_offset);
        let is_same = is_last && len == self.log_bytes && now == self;
        Ok(if is_same { Comparison::Unchanged } else { Comparison::Extended })
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        Some(Self {
            base_offset: Offset::new(fields.next()?.parse().ok()?),
            log_bytes: fields.next()?.parse().ok()?,
            index_bytes: fields.next()?.parse().ok()?,
            tail_crc: fields.next()?.parse().ok()?,
        })
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.base_offset, self.log_bytes, self.index_bytes, self.tail_crc)
    }
}

/// Infers a recovery point for a log without any stored state.
///
/// A roll writes its producer snapshot at the new segment's base offset. Only a close or a
/// completed recovery writes one past it, so the sealed segments were flushed or verified.
///
/// # Errors
///
/// Returns [`FileError::Io`] if a system call fails.
pub fn infer_recovery_point(dir: &Path) -> Result<Offset, FileError> {
    let snapshot = newest(dir, FileKind::Snapshot)?;
    Ok(newest(dir, FileKind::Log)?.filter(|base| snapshot > Some(*base)).unwrap_or_default())
}

/// Returns the largest offset among the files of one kind.
fn newest(dir: &Path, kind: FileKind) -> Result<Option<Offset>, FileError> {
    let listing = Listing::read(dir).map_err(|e| FileError::io(dir, FileAction::List, e))?;
    Ok(listing.names(kind).filter(|it| it.suffix == Suffix::None).map(|it| it.offset).max())
}

fn file_len(dir: &Path, base_offset: Offset, kind: FileKind) -> Result<Option<u64>, FileError> {
    let path = file_path(dir, base_offset, kind);
    match fs::metadata(&path) {
        Ok(file) => Ok(file.is_file().then_some(file.len())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(FileError::io(&path, FileAction::Open, error)),
    }
}

fn file_path(dir: &Path, base_offset: Offset, kind: FileKind) -> PathBuf {
    dir.join(SegmentFileName::new(base_offset, kind).to_string())
}
