//! Reads properties files, including those saved by text editors.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use alluvium_record_format::Position;
use alluvium_segment::Io;
use encoding_rs::UTF_8;

use super::Properties;
use crate::durable::read_file;
use crate::{Damage, DamageKind, FileAction, FileError};

/// The size limit, enough for the configs of several hundred thousand topics.
const MAX_BYTES: u64 = 64 << 20;

impl Properties {
    /// Reads a file or pipe that a person wrote, such as `server.properties`.
    ///
    /// The encoding is UTF-8, or UTF-16 if a byte order mark says so. Comments can have any bytes.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`], or [`FileError::Corrupt`] for a key or value in another
    /// encoding, a malformed escape or a file larger than 64 MiB. The error's position counts the
    /// bytes of the decoded text.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let mut bytes = Vec::new();
        let file = File::open(path).map_err(|e| FileError::io(path, FileAction::Open, e))?;
        let mut limited = file.take(MAX_BYTES + 1);
        limited.read_to_end(&mut bytes).map_err(|e| FileError::io(path, FileAction::Read, e))?;
        if limited.limit() == 0 {
            let found = limited.get_ref().metadata().map_or(0, |it| it.len()).max(MAX_BYTES + 1);
            let kind = DamageKind::TooLarge { found, max: MAX_BYTES };
            return Err(FileError::corrupt(path, Damage::at_byte(Position::new(0), kind)));
        }
        Self::decode(&bytes, valid_text).map_err(|e| FileError::corrupt(path, e))
    }

    /// Reads a state file in a log directory, or returns `None` if it does not exist.
    ///
    /// The encoding is that of [`read`](Self::read). Invalid bytes become U+FFFD, so that the
    /// caller can still use the other entries of a corrupt file.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`], or [`FileError::Corrupt`] for a malformed escape or a file
    /// larger than 64 MiB.
    pub fn read_optional(io: &Io, path: &Path) -> Result<Option<Self>, FileError> {
        let bytes = match read_file(io, path, MAX_BYTES) {
            Err(error) if error.is_not_found() => return Ok(None),
            read => read?,
        };
        let any_text = |field: &[u8]| Ok(String::from_utf8_lossy(field).into_owned());
        Self::decode(&bytes, any_text).map(Some).map_err(|e| FileError::corrupt(path, e))
    }

    fn decode(
        bytes: &[u8],
        field: fn(&[u8]) -> Result<String, DamageKind>,
    ) -> Result<Self, Damage> {
        let (text, _encoding, _has_errors) = UTF_8.decode(bytes);
        Self::parse_with(text.as_bytes(), field)
    }
}

/// Rejects a key or value that has U+FFFD, which replaces invalid bytes, or NUL, which is every
/// other byte of UTF-16 without a byte order mark.
fn valid_text(field: &[u8]) -> Result<String, DamageKind> {
    let text = String::from_utf8_lossy(field);
    if text.contains('\0') {
        return Err(DamageKind::Nul);
    }
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err(DamageKind::Encoding);
    }
    Ok(text.into_owned())
}
