//! Reads properties files, including those saved by text editors.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use alluvium_record_format::Position;
use alluvium_segment::Io;

use super::{Properties, escape_unicode};
use crate::durable::read_file;
use crate::{Damage, DamageKind, FileAction, FileError};

/// The size limit, enough for the configs of several hundred thousand topics.
const MAX_BYTES: u64 = 64 << 20;

impl Properties {
    /// Reads a file or pipe that a person wrote, such as `server.properties`.
    ///
    /// The encoding is Latin-1, as in Kafka, unless the file is UTF-16 or starts with a UTF-8 byte
    /// order mark.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`], or [`FileError::Corrupt`] for a malformed escape or a file
    /// larger than 64 MiB.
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
        Self::parse(&to_latin1(bytes)).map_err(|e| FileError::corrupt(path, e))
    }

    /// Reads a state file in a log directory, or returns `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails like [`read`](Self::read).
    pub fn read_optional(io: &Io, path: &Path) -> Result<Option<Self>, FileError> {
        let bytes = match read_file(io, path, MAX_BYTES) {
            Err(error) if error.is_not_found() => return Ok(None),
            read => read?,
        };
        Self::parse(&to_latin1(bytes)).map(Some).map_err(|e| FileError::corrupt(path, e))
    }
}

/// Converts Unicode text to the escaped form that the parser reads.
fn to_latin1(bytes: Vec<u8>) -> Vec<u8> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, ..] => String::from_utf8_lossy(&bytes).into_owned(),
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(u16::from_be_bytes),
        _ => return bytes,
    };
    let mut escaped = String::new();
    for c in text.trim_start_matches('\u{feff}').chars() {
        if c.is_ascii() { escaped.push(c) } else { escape_unicode(c, &mut escaped) }
    }
    escaped.into_bytes()
}
