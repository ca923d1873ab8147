//! Decodes the text files that a user writes: JAAS configs, PEM files and secrets.

use std::borrow::Cow;

use crate::{ConfigError, tls};

/// Reads a text file in UTF-8, or in UTF-16 with a byte order mark.
///
/// Invalid bytes become U+FFFD, because a comment may have another encoding, as in Java. The caller
/// must reject that character in the values that it uses.
///
/// # Errors
///
/// Fails like [`tls::read_file`], or if the text has a NUL character.
pub fn read(key: &str, path: &str) -> Result<String, ConfigError> {
    let text = decode(&tls::read_file(key, path)?).into_owned();
    // A binary file has NUL bytes, and so has UTF-16 without a byte order mark.
    if text.contains('\0') {
        let reason = "the text has a NUL character; if the file is UTF-16, save it as UTF-8";
        return Err(ConfigError::new(key, format!("{path}: {reason}")));
    }
    Ok(text)
}

pub(crate) fn decode(bytes: &[u8]) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(bytes).0
}
