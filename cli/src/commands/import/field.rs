//! The numbers and byte strings in an export.

use alluvium_record_format::Offset;
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::commands::dump::Encoding;

/// A floating-point number of this magnitude may have been rounded.
const INEXACT: f64 = 9e15;

/// A non-negative integer, which may be quoted or written like `7.0`. Null and -1 mean none.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "Option<Numeral>", bound = "T: TryFrom<i64>")]
pub(super) struct Natural<T>(pub(super) Option<T>);

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected an integer")]
enum Numeral {
    Integer(i64),
    Float(f64),
    Quoted(String),
}

impl<T: TryFrom<i64>> TryFrom<Option<Numeral>> for Natural<T> {
    type Error = String;

    fn try_from(numeral: Option<Numeral>) -> Result<Self, String> {
        let bits = 8 * size_of::<T>();
        let invalid =
            |text: &str| format!("expected a non-negative {bits}-bit integer, not {text}");
        let number = match numeral {
            None => return Ok(Self(None)),
            Some(Numeral::Integer(number)) => number,
            Some(Numeral::Float(number)) => {
                let text = number.to_string();
                text.parse()
                    .ok()
                    .filter(|_| number.abs() < INEXACT)
                    .ok_or_else(|| invalid(&text))?
            }
            Some(Numeral::Quoted(text)) => {
                text.trim().parse().map_err(|_other| invalid(&format!("{text:?}")))?
            }
        };
        match T::try_from(number) {
            _ if number == -1 => Ok(Self(None)),
            Ok(converted) if number >= 0 => Ok(Self(Some(converted))),
            _ => Err(invalid(&number.to_string())),
        }
    }
}

impl Natural<i64> {
    /// Returns the offset in the required field `name`.
    pub(super) fn offset(self, name: &str) -> Result<Offset, String> {
        self.0.map(Offset::new).ok_or_else(|| format!("`{name}` is missing or negative"))
    }
}

/// A key, a value, or one half of a header.
#[derive(Default, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = r#"expected a string, null or {"base64": ...}"#)]
pub(super) enum Payload {
    #[default]
    #[serde(skip)]
    Absent,
    Text(String),
    Null,
    Wrapped {
        base64: String,
    },
    #[expect(dead_code, reason = "the field names identify this form")]
    Checksum {
        len: IgnoredAny,
        crc32c: IgnoredAny,
    },
}

impl Payload {
    /// Returns the bytes in the field `name`. `encoding` applies to a plain string.
    pub(super) fn decode(
        self,
        name: &str,
        encoding: Option<Encoding>,
    ) -> Result<Option<Vec<u8>>, String> {
        match (self, encoding) {
            (Self::Absent | Self::Null, _) => Ok(None),
            (Self::Text(text), Some(Encoding::Utf8)) => Ok(Some(text.into_bytes())),
            (Self::Text(base64), Some(Encoding::Base64)) | (Self::Wrapped { base64 }, _) => {
                let decoded = BASE64_STANDARD_NO_PAD.decode(base64.trim().trim_end_matches('='));
                decoded.map(Some).map_err(|error| format!("`{name}` is not base64: {error}"))
            }
            (Self::Text(_), None) => {
                let flag = if name == "value" { "--values" } else { "--keys" };
                Err(format!(
                    "the encoding of `{name}` is unknown; pass {flag} base64 or {flag} utf8"
                ))
            }
            (Self::Checksum { .. }, _) => {
                Err(format!("`{name}` holds only a checksum; export with --lossless"))
            }
        }
    }
}
