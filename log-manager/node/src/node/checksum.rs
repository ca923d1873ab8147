//! The checksum of a properties file that Alluvium writes, and that a person may edit.

use std::path::Path;

use alluvium_recovery::Properties;

use super::NodeError;

/// Returns the text of a file. The checksum comes first, so that no truncation removes only it.
pub(super) fn encode(checksum_key: &str, entries: &[(&str, &str)]) -> String {
    let checksum = of(entries.iter().copied());
    let line = |(key, value): (&str, &str)| {
        let mut line = Properties::new();
        line.set(key, value);
        line.to_text()
    };
    [(checksum_key, &*checksum)].into_iter().chain(entries.iter().copied()).map(line).collect()
}

/// Returns whether the file has a checksum, and fails if that is wrong.
pub(super) fn verify(key: &str, file: &Properties, path: &Path) -> Result<bool, NodeError> {
    match file.value(key) {
        Some(stored) if stored.trim() != of(file.iter().filter(|it| it.0 != key)) => {
            Err(NodeError::Checksum { path: path.into() })
        }
        stored => Ok(stored.is_some()),
    }
}

/// Covers the entries and not the bytes, so that an editor may change line ends and comments.
fn of<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let fields = entries.flat_map(|(key, value)| [key, "=", value, "\n"]);
    format!("{:08x}", fields.fold(0, |crc, it| crc32c::crc32c_append(crc, it.as_bytes())))
}
