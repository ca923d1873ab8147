//! Java's properties format: `meta.properties`, `server.properties`.

mod file;

use std::fmt::Write;

use crate::text::ByteLines;
use crate::{Damage, DamageKind};

/// The keys and values of a Java properties file, in file order.
///
/// Supports the full syntax of `java.util.Properties`: comments, continuation lines and escapes.
///
/// # Examples
///
/// ```
/// # use alluvium_recovery::Properties;
/// let properties = Properties::parse(b"# broker\nlog.dirs = /a,\\\n  /b\n")?;
/// assert_eq!(properties.value("log.dirs"), Some("/a,/b"));
/// # Ok::<(), alluvium_recovery::Damage>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    entries: Vec<(String, String)>,
}

impl Properties {
    /// Creates an empty set of properties.
    #[must_use]
    pub const fn new() -> Self {
        Self { entries: Vec::new() }
    }

    /// Parses the contents of a properties file as Latin-1, as Java does.
    ///
    /// Use [`read`](Self::read) for a file that a user wrote.
    ///
    /// # Errors
    ///
    /// Returns [`DamageKind::Escape`] for a malformed `\u` escape. Any other input is valid.
    pub fn parse(bytes: &[u8]) -> Result<Self, Damage> {
        Self::parse_with(bytes, |field| Ok(field.iter().copied().map(char::from).collect()))
    }

    /// Parses bytes in a superset of ASCII. `decode` gets each key and value, but no comment.
    fn parse_with(
        bytes: &[u8],
        decode: fn(&[u8]) -> Result<String, DamageKind>,
    ) -> Result<Self, Damage> {
        let mut entries = Vec::new();
        let mut lines = ByteLines::new(bytes);
        while let Some(line) = lines.next() {
            let text = trim_start(line.bytes);
            if matches!(text.first(), None | Some(b'#' | b'!')) {
                continue;
            }
            let text = join_continued(text, &mut lines);
            let (key, value) = split_key(&text);
            let at_line = |kind| Damage::at_line(line.number, line.position, kind);
            let field = |bytes| decode(bytes).and_then(unescape).map_err(at_line);
            entries.push((field(key)?, field(value)?));
        }
        Ok(Self { entries })
    }

    /// Formats the properties as ASCII, escaping all other characters.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for (key, value) in &self.entries {
            escape(key, true, &mut text);
            text.push('=');
            escape(value, false, &mut text);
            text.push('\n');
        }
        text
    }

    /// Replaces the value of `key` in place, or appends the key if it is new.
    pub fn set(&mut self, key: &str, value: impl Into<String>) {
        let value = value.into();
        match self.entries.iter_mut().rfind(|(k, _)| k == key) {
            Some((_, old)) => *old = value,
            None => self.entries.push((key.to_owned(), value)),
        }
    }

    /// Returns the last value of `key`.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<&str> {
        self.iter().rfind(|(k, _)| *k == key).map(|(_, value)| value)
    }

    /// Iterates over the keys and values in file order, including repeated keys.
    #[must_use]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&str, &str)> {
        self.entries.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

/// Joins a line with its continuation lines. A line continues if it ends in an odd number of
/// backslashes.
fn join_continued(first: &[u8], lines: &mut ByteLines<'_>) -> Vec<u8> {
    let mut text = first.to_vec();
    while text.iter().rev().take_while(|&&b| b == b'\\').count() % 2 == 1 {
        text.pop();
        let Some(next) = lines.next() else { break };
        text.extend_from_slice(trim_start(next.bytes));
    }
    text
}

/// Splits at the first `=`, `:` or whitespace that is not escaped.
fn split_key(text: &[u8]) -> (&[u8], &[u8]) {
    let mut escaped = false;
    let end = text.iter().position(|&b| {
        let ends = !escaped && (is_space(b) || matches!(b, b'=' | b':'));
        escaped = b == b'\\' && !escaped;
        ends
    });
    let (key, rest) = text.split_at(end.unwrap_or(text.len()));
    let rest = trim_start(rest);
    (key, trim_start(rest.strip_prefix(b"=").or(rest.strip_prefix(b":")).unwrap_or(rest)))
}

/// Replaces the escapes. Each `\u` escape is one UTF-16 code unit.
fn unescape(text: String) -> Result<String, DamageKind> {
    if !text.contains('\\') {
        return Ok(text);
    }
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(first) = chars.next() {
        let literal = match first {
            '\\' => match chars.next() {
                None => break,
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some('u') => {
                    let rest = chars.as_str().split_at_checked(4);
                    let (digits, after) = rest.ok_or(DamageKind::Escape)?;
                    units.push(code_unit(digits).ok_or(DamageKind::Escape)?);
                    chars = after.chars();
                    continue;
                }
                Some(other) => other,
            },
            other => other,
        };
        units.extend_from_slice(literal.encode_utf16(&mut [0; 2]));
    }
    Ok(String::from_utf16_lossy(&units))
}

fn code_unit(digits: &str) -> Option<u16> {
    // `from_str_radix` also accepts a sign.
    u16::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
}

fn escape(text: &str, is_key: bool, out: &mut String) {
    let mut leading = true;
    for c in text.chars() {
        match c {
            ' ' if is_key || leading => out.push_str("\\ "),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\x0c' => out.push_str("\\f"),
            '=' | ':' | '#' | '!' | '\\' => out.extend(['\\', c]),
            ' '..='~' => out.push(c),
            _ => escape_unicode(c, out),
        }
        leading = false;
    }
}

fn escape_unicode(c: char, out: &mut String) {
    for unit in c.encode_utf16(&mut [0; 2]) {
        // Writing to a string cannot fail.
        let _ = write!(out, "\\u{unit:04X}");
    }
}

fn trim_start(bytes: &[u8]) -> &[u8] {
    let start = bytes.iter().position(|&b| !is_space(b)).unwrap_or(bytes.len());
    bytes.get(start..).unwrap_or_default()
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\x0c')
}
