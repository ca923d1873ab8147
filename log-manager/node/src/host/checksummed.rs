//! The checksummed text format that the gap ledger and the start file share.

use std::fmt::Write;
use std::path::Path;

use alluvium_record_format::crc32c;
use alluvium_recovery::{FileError, Properties};
use alluvium_segment::Io;

/// The content of a file.
pub(super) enum Stored<const N: usize> {
    Absent,
    /// The file is torn, corrupt or of another version.
    Invalid,
    Values([String; N]),
}

/// Returns the text of a file with these entries.
pub(super) fn encode<const N: usize>(keys: [&str; N], values: &[String; N]) -> String {
    let body = body(keys, values);
    format!("{body}crc={:010}\n", crc32c(body.as_bytes()))
}

/// Reads the values of `keys`. Only an I/O failure is an error.
pub(super) fn read<const N: usize>(
    io: &Io,
    path: &Path,
    keys: [&str; N],
) -> Result<Stored<N>, FileError> {
    let properties = match Properties::read_optional(io, path) {
        Ok(Some(properties)) => properties,
        Ok(None) => return Ok(Stored::Absent),
        Err(error) if error.damage().is_some() => return Ok(Stored::Invalid),
        Err(error) => return Err(error),
    };
    let values = keys.map(|key| properties.value(key).unwrap_or_default().to_owned());
    let crc = properties.value("crc").and_then(|crc| crc.parse().ok());
    let is_valid = crc == Some(crc32c(body(keys, &values).as_bytes()))
        && properties.value("version") == Some("1");
    Ok(if is_valid { Stored::Values(values) } else { Stored::Invalid })
}

fn body<const N: usize>(keys: [&str; N], values: &[String; N]) -> String {
    let mut text = String::from("version=1\n");
    for (key, value) in keys.iter().zip(values) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "{key}={value}");
    }
    text
}
