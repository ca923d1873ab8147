//! Parse errors of checkpoint, snapshot and metadata files.

use std::fmt;

use alluvium_record_format::Position;

/// The kind and location of corruption in a checkpoint, snapshot or metadata file.
///
/// [`FileError`](crate::FileError) adds the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Damage {
    position: Position,
    line: Option<u32>,
    kind: DamageKind,
}

impl Damage {
    pub(crate) const fn at_byte(position: Position, kind: DamageKind) -> Self {
        Self { position, line: None, kind }
    }

    pub(crate) const fn at_line(line: u32, position: Position, kind: DamageKind) -> Self {
        Self { position, line: Some(line), kind }
    }

    /// Returns the position of the corruption. In a text file, this is the start of the line.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }

    /// Returns the 1-based line number in a text file.
    #[must_use]
    pub const fn line(&self) -> Option<u32> {
        self.line
    }

    /// Returns the kind of corruption.
    #[must_use]
    pub const fn kind(&self) -> DamageKind {
        self.kind
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}, ")?;
        }
        write!(f, "byte {}: {}", self.position, self.kind)
    }
}

impl std::error::Error for Damage {}

/// A kind of corruption, with the values involved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub enum DamageKind {
    /// The file is truncated.
    #[error("the file ends early: expected {need} bytes, found {have}")]
    #[non_exhaustive]
    Truncated {
        /// The expected size.
        need: u64,
        /// The actual size.
        have: u64,
    },
    /// Extra bytes follow the last entry.
    #[error("{found} bytes after the last entry")]
    #[non_exhaustive]
    TrailingBytes {
        /// The number of extra bytes.
        found: u64,
    },
    /// The file exceeds the size limit for its kind.
    #[error("file size {found} exceeds the limit of {max} bytes")]
    #[non_exhaustive]
    TooLarge {
        /// The file size.
        found: u64,
        /// The size limit.
        max: u64,
    },
    /// The version is unsupported.
    #[error("version {found} is unknown")]
    #[non_exhaustive]
    Version {
        /// The version as stored.
        found: i64,
    },
    /// The checksum does not match the bytes.
    #[error("stored checksum {stored:#010x}, computed {computed:#010x}")]
    #[non_exhaustive]
    Crc {
        /// The checksum as stored.
        stored: u32,
        /// The checksum of the bytes.
        computed: u32,
    },
    /// The text is not UTF-8.
    #[error("the text is not UTF-8")]
    NotUtf8,
    /// A numeric field is malformed or out of range.
    #[error("{field} is not a number in the valid range")]
    #[non_exhaustive]
    Number {
        /// The name of the field.
        field: &'static str,
    },
    /// A line has the wrong number of fields.
    #[error("expected {need} fields, found {found}")]
    #[non_exhaustive]
    FieldCount {
        /// The actual number.
        found: usize,
        /// The expected number.
        need: usize,
    },
    /// The entry count in the header is wrong.
    #[error("expected {stated} entries, found {found}")]
    #[non_exhaustive]
    EntryCount {
        /// The count in the header.
        stated: i64,
        /// The actual number of entries.
        found: usize,
    },
    /// A required field is missing.
    #[error("{field} is missing")]
    #[non_exhaustive]
    Missing {
        /// The name of the field.
        field: &'static str,
    },
    /// An id is not 16 bytes in URL-safe base64, or is one of the reserved ids.
    #[error("{field} is not a valid ID")]
    #[non_exhaustive]
    Id {
        /// The name of the field.
        field: &'static str,
    },
    /// A Unicode escape in a properties file is incomplete or not hexadecimal.
    #[error("a Unicode escape needs four hexadecimal digits")]
    Escape,
    /// A binary file does not start with its magic bytes.
    #[error("the file does not start with the expected header")]
    Magic,
    /// A user's text file has an unsupported encoding.
    #[error("the text is neither UTF-8 nor UTF-16 with a byte order mark; save the file as UTF-8")]
    Encoding,
    /// A user's text file has a NUL character.
    #[error("the text has a NUL character; if the file is UTF-16, save it as UTF-8")]
    Nul,
}

impl DamageKind {
    /// Attaches a position in a binary file.
    pub(crate) const fn at(self, position: Position) -> Damage {
        Damage::at_byte(position, self)
    }
}
