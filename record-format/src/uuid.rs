//! Kafka's 128-bit identifiers.

use core::fmt;

use base64::display::Base64Display;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine, alphabet};

/// Like Java's decoder, this ignores the four unused bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// A 128-bit topic or directory ID, displayed as in Kafka: 22 characters of URL-safe base64.
///
/// # Examples
///
/// ```
/// # use alluvium_record_format::Uuid;
/// let id = Uuid::from_bytes([0x4c, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff]);
/// assert_eq!(id.to_string(), "TAAAAAAAAAAAAAAAAAAA_w");
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid([u8; 16]);

impl Uuid {
    /// Creates an ID from its big-endian bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Parses the base64 form, with or without `==` padding. Returns `None` if it is invalid.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_record_format::Uuid;
    /// let id = Uuid::parse("SARZD8pLQCWFzC50IQEB4g").unwrap();
    /// assert_eq!(id.to_string(), "SARZD8pLQCWFzC50IQEB4g");
    /// assert_eq!(Uuid::parse("SARZD8pLQCWFzC50IQEB"), None);
    /// ```
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_suffix("==").unwrap_or(text);
        let mut bytes = [0; 16];
        let len = BASE64.decode_slice(digits, &mut bytes).ok()?;
        (len == bytes.len()).then_some(Self(bytes))
    }

    /// Returns the big-endian bytes.
    #[must_use]
    pub const fn into_bytes(self) -> [u8; 16] {
        self.0
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Base64Display::new(&self.0, &BASE64).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results are those of `Uuid.fromString` in Kafka 4.4.0.
    #[test]
    fn parse_accepts_the_same_text_as_kafka() {
        let id = Uuid::from_bytes([0xfb, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff]);
        for text in ["-wAAAAAAAAAAAAAAAAAA_w", "-wAAAAAAAAAAAAAAAAAA_w==", "-wAAAAAAAAAAAAAAAAAA__"]
        {
            assert_eq!(Uuid::parse(text), Some(id), "{text}");
        }
        for text in [
            "",
            "==",
            "-wAAAAAAAAAAAAAAAAAA",
            "-wAAAAAAAAAAAAAAAAAA_",
            "-wAAAAAAAAAAAAAAAAAA_w=",
            "-wAAAAAAAAAAAAAAAAAA_w====",
            "-wAAAAAAAAAAAAAAAAAA_wA",
            "-wAAAAAAAAAAAAAAAAAA_wAA",
            "-wAAAAAAAAAAAAAAAAAA_wAAAAAAAAAAAAAAAAAAAAAA",
            "+wAAAAAAAAAAAAAAAAAA/w",
            "-wAAAAAAAAAAAAAAAAAA\u{e9}",
        ] {
            assert_eq!(Uuid::parse(text), None, "{text}");
        }
    }
}
