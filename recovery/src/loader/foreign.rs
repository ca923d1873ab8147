//! Tells another program's `.log` file from a segment whose first write is torn.

use std::fs::Metadata;
use std::path::Path;

use alluvium_record_format::{BatchHeader, Offset, Position};
use alluvium_segment::{FileKind, Io, Listing, RawHeader, Suffix, files};

use super::LoadError;
use crate::scan::{LogFile, has_valid_batch};
use crate::{FileAction, FileError};

/// Fails if the `.log` files in `dir` are another program's: none has a batch, and no other file
/// is one that only a Kafka log has. [`load`](crate::load) makes this check too.
///
/// # Errors
///
/// Returns [`LoadError::Foreign`], or [`LoadError::File`] if a file cannot be read.
pub fn refuse_foreign(io: &Io, dir: &Path) -> Result<(), LoadError> {
    let is_ours = |name: &&str| dir.join(name).exists();
    if [files::LEADER_EPOCHS, files::DURABLE_OFFSET, files::PARTITION_METADATA].iter().any(is_ours)
    {
        return Ok(());
    }
    let failed = |error| LoadError::file(dir, error);
    let listing =
        Listing::read(dir).map_err(|it| failed(FileError::io(dir, FileAction::List, it)))?;
    if listing.names(FileKind::TimeIndex).chain(listing.names(FileKind::Snapshot)).next().is_some()
    {
        return Ok(());
    }
    let mut foreign = None;
    for name in listing.names(FileKind::Log).filter(|it| it.suffix == Suffix::None) {
        let path = dir.join(name.to_string());
        // The load reports a file that is not regular.
        let Some(len) = path.metadata().ok().filter(Metadata::is_file).map(|it| it.len()) else {
            continue;
        };
        let len = u32::try_from(len).unwrap_or(u32::MAX).min(i32::MAX.cast_unsigned());
        let file = LogFile::open(io, &path, 0, len).map_err(failed)?;
        if has_valid_batch(&file, 0, name.offset).map_err(failed)? {
            return Ok(());
        }
        // Recovery quarantines a file that is too short to tell.
        if foreign.is_none()
            && usize::try_from(len).is_ok_and(|it| it >= BatchHeader::LEN)
            && !starts_like_batch(&file, name.offset).map_err(failed)?
        {
            foreign = Some(path);
        }
    }
    foreign.map_or(Ok(()), |path| Err(LoadError::Foreign { path }))
}

/// Returns whether a crash can have left the start of `file` from the first batch of the segment
/// at `base`: a part of its header, or zeros.
pub(super) fn starts_like_batch(file: &LogFile, base: Offset) -> Result<bool, FileError> {
    let mut bytes = [0; BatchHeader::LEN];
    let len = file.read_at(&mut bytes, 0)?;
    let expected = base.get().to_be_bytes();
    let is_near = |it: RawHeader| i32::try_from(it.base_offset.get().abs_diff(base.get())).is_ok();
    // The magic is the 17th byte.
    let is_cut_early = len <= 16 && bytes.get(..len.min(4)) == expected.get(..len.min(4));
    Ok(bytes == [0; BatchHeader::LEN]
        || is_cut_early
        || RawHeader::parse(&bytes, Position::new(0)).is_some_and(|it| it.has_magic && is_near(it)))
}
