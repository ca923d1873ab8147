//! Text files that grow by appending lines, each of which ends with its CRC-32C.
//!
//! # Examples
//!
//! ```
//! use alluvium_recovery::checked_lines::{encode, parse};
//!
//! let torn = encode(["orders 7".into()]) + "users 1" + &encode(["jobs 3".into()]);
//! assert!(parse(torn.as_bytes()).eq([["orders", "7"], ["jobs", "3"]]));
//! ```

use std::path::Path;

use alluvium_record_format::crc32c;
use alluvium_segment::Io;

use crate::{FileAction, FileError};

/// Encodes lines of space-separated fields. A leading line feed ends any torn line before them.
pub fn encode(lines: impl IntoIterator<Item = String>) -> String {
    let checked = lines.into_iter().map(|it| format!("{it} {}\n", crc32c(it.as_bytes())));
    std::iter::once("\n".to_owned()).chain(checked).collect()
}

/// Returns the intact lines that have `N` fields.
pub fn parse<const N: usize>(bytes: &[u8]) -> impl Iterator<Item = [&str; N]> {
    bytes.split(|it| b"\r\n".contains(it)).filter_map(|line| {
        let (text, crc) = str::from_utf8(line).ok()?.rsplit_once(' ')?;
        let fields = text.splitn(N.saturating_add(1), ' ').collect::<Vec<_>>().try_into().ok();
        fields.filter(|_| crc.parse() == Ok(crc32c(text.as_bytes())))
    })
}

/// Appends lines to a file, and returns its previous size. The caller fsyncs the directory.
///
/// # Errors
///
/// Returns [`FileError::Io`] if a system call fails.
pub fn append(
    io: &Io,
    path: &Path,
    lines: impl IntoIterator<Item = String>,
    sync: bool,
) -> Result<u64, FileError> {
    let (named, failed) =
        (|| path.to_path_buf(), |action| move |it| FileError::io(path, action, it));
    let file = io.open_or_create(path).map_err(failed(FileAction::Open))?;
    let position = file.metadata().map_err(failed(FileAction::Read))?.len();
    io.write_all(&file, &named, encode(lines).as_bytes(), position)
        .map_err(failed(FileAction::Write))?;
    if sync {
        io.sync(&file, &named).map_err(failed(FileAction::Sync))?;
    }
    Ok(position)
}
