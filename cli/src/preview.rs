//! Abbreviated display of keys and values.

use std::fmt::{self, Write};

/// Displays the start of a key or value, as UTF-8 if valid and otherwise in hexadecimal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Preview<'a> {
    bytes: Option<&'a [u8]>,
    width: usize,
}

impl<'a> Preview<'a> {
    /// Creates a preview of `width` characters. `None` is displayed as null.
    pub(crate) const fn new(bytes: Option<&'a [u8]>, width: usize) -> Self {
        Self { bytes, width }
    }
}

impl fmt::Display for Preview<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(bytes) = self.bytes else { return f.write_str("null") };
        let is_truncated = match str::from_utf8(bytes) {
            Ok(text) => {
                f.write_char('"')?;
                for character in text.chars().take(self.width) {
                    write!(f, "{}", character.escape_debug())?;
                }
                f.write_char('"')?;
                text.chars().nth(self.width).is_some()
            }
            Err(_not_text) => {
                let shown = &bytes[..bytes.len().min(self.width / 2)];
                write!(f, "0x{}", hex::encode(shown))?;
                shown.len() < bytes.len()
            }
        };
        if is_truncated {
            write!(f, "... ({} bytes)", bytes.len())?;
        }
        Ok(())
    }
}
