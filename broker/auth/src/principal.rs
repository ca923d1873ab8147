//! Derives a principal's name from a client certificate.

use regex_lite::{Captures, Regex};
use x509_parser::asn1_rs::{Tag, ToDer};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate};

use crate::ConfigError;

/// The name of a client that has not authenticated.
pub const ANONYMOUS: &str = "ANONYMOUS";

/// The attribute types that RFC 2253 names. Java prints all others by OID and in hexadecimal.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns a certificate's subject as Java's `X500Principal.getName` prints it.
#[must_use]
pub fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let mut parts = Vec::new();
    for part in certificate.subject().iter() {
        parts.push(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let (oid, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let keyword = KEYWORDS.iter().find(|it| it.0 == oid).map(|it| it.1);
    let mut out = format!("{}=", keyword.unwrap_or(&oid));
    let text = match value.tag() {
        _ if keyword.is_none() => None,
        // Replacing invalid bytes could give two subjects the same name.
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            Some(str::from_utf8(value.data).ok()?.to_owned())
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else { return None };
            let units = char::decode_utf16(units.iter().copied().map(u16::from_be_bytes));
            Some(units.collect::<Result<_, _>>().ok()?)
        }
        _ => None,
    };
    let Some(text): Option<String> = text else {
        out.push('#');
        out.push_str(&hex::encode(value.to_der_vec().ok()?));
        return Some(out);
    };
    let blank = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(blank).len()..text.trim_end_matches(blank).len();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => out.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    Some(out)
}

/// The rules of `ssl.principal.mapping.rules`. Source: `SslPrincipalMapper` in Kafka.
///
/// # Examples
///
/// ```
/// use alluvium_auth::principal::Mapper;
///
/// let mapper = Mapper::parse("RULE:^CN=(.*?),OU=Services$/$1/L, DEFAULT")?;
/// assert_eq!(mapper.name("CN=Billing,OU=Services").as_deref(), Some("billing"));
/// # Ok::<(), alluvium_auth::ConfigError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Mapper(Vec<Option<Rule>>);

/// A rule other than `DEFAULT`.
#[derive(Clone, Debug)]
struct Rule {
    pattern: Regex,
    /// The pattern, anchored at both ends.
    whole: Regex,
    replacement: String,
    case: Option<char>,
}

impl Mapper {
    /// The config key.
    pub const KEY: &str = "ssl.principal.mapping.rules";

    /// Parses comma-separated rules.
    ///
    /// # Errors
    ///
    /// Fails on an invalid rule, and on Java's look-around, backreferences and Unicode classes.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let (mut rest, mut rules) = (text.trim(), Vec::new());
        while !rest.is_empty() {
            let invalid = move || {
                let reason =
                    format!("expected DEFAULT or RULE:PATTERN/REPLACEMENT/[LU] at `{rest}`");
                ConfigError::new(Self::KEY, reason)
            };
            if let Some(after) = rest.strip_prefix("DEFAULT") {
                rules.push(None);
                rest = after;
            } else if let Some(after) = rest.strip_prefix("RULE:") {
                let (pattern, after) = split_at_slash(after).ok_or_else(invalid)?;
                let (replacement, after) = split_at_slash(after).ok_or_else(invalid)?;
                rest = after.strip_prefix(['L', 'U']).unwrap_or(after);
                let case = after.chars().next().filter(|_| rest != after);
                rules.push(Some(Rule::new(pattern, replacement, case)?));
            }
            rest = rest.trim_start();
            if !rest.is_empty() {
                rest = rest.strip_prefix(',').ok_or_else(invalid)?.trim_start();
            }
        }
        Ok(Self(rules))
    }

    /// Applies the first rule that matches a subject. Without one, the client must be refused.
    #[must_use]
    pub fn name(&self, subject: &str) -> Option<String> {
        let first =
            self.0.iter().find(|it| it.as_ref().is_none_or(|it| it.whole.is_match(subject)))?;
        first.as_ref().map_or_else(|| Some(subject.to_owned()), |rule| rule.apply(subject))
    }
}

fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let was_escaped = is_escaped;
        is_escaped = c == '\\' && !was_escaped;
        c == '/' && !was_escaped
    })
}

/// Escapes a hyphen after a class, as in `[\w-.]`. Java takes it literally, not as a range.
fn escape_hyphens(pattern: &str) -> String {
    let (mut out, mut chars) = (String::new(), pattern.chars().peekable());
    while let Some(c) = chars.next() {
        out.push(c);
        if let Some(escaped) = chars.next_if(|_| c == '\\') {
            out.push(escaped);
            if "dDsSwW".contains(escaped) && chars.peek() == Some(&'-') {
                out.push('\\');
            }
        }
    }
    out
}

impl Rule {
    fn new(pattern: &str, replacement: &str, case: Option<char>) -> Result<Self, ConfigError> {
        let compile = |text: &str| {
            Regex::new(&escape_hyphens(text))
                .map_err(|it| ConfigError::new(Mapper::KEY, format!("`{pattern}`: {it}")))
        };
        let (pattern, whole) = (compile(pattern)?, compile(&format!(r"\A(?:{pattern})\z"))?);
        Ok(Self { pattern, whole, replacement: replacement.to_owned(), case })
    }

    /// Replaces as Java's `replaceAll`, which also finds an empty match right after another match.
    fn apply(&self, subject: &str) -> Option<String> {
        let (mut out, mut copied, mut from) = (String::new(), 0, Some(0));
        while let Some(groups) = from.and_then(|from| self.pattern.captures_at(subject, from)) {
            let found = groups.get(0)?;
            out += &subject[copied..found.start()];
            self.expand(&groups, &mut out)?;
            copied = found.end();
            let next = subject[copied..].chars().next().map(|it| copied + it.len_utf8());
            from = if found.is_empty() { next } else { Some(copied) };
        }
        out += &subject[copied..];
        Some(match self.case {
            Some('L') => out.to_lowercase(),
            Some(_) => out.to_uppercase(),
            None => out,
        })
    }

    /// Appends the replacement. Returns `None` if Java would throw.
    fn expand(&self, groups: &Captures<'_>, out: &mut String) -> Option<()> {
        let digit = |c: &char| usize::try_from(c.to_digit(10)?).ok();
        let mut chars = self.replacement.chars().peekable();
        while let Some(c) = chars.next() {
            match c {
                '\\' => out.push(chars.next()?),
                '$' if chars.next_if_eq(&'{').is_some() => {
                    let name: String = chars.by_ref().take_while(|it| *it != '}').collect();
                    self.pattern.capture_names().find(|it| *it == Some(&name))?;
                    out.extend(groups.name(&name).map(|it| it.as_str()));
                }
                // Kafka keeps a reference to a missing group as text.
                '$' if groups.len() > 1 && digit(chars.peek()?)? >= groups.len() => out.push('$'),
                '$' => {
                    let mut index = digit(&chars.next()?).filter(|it| *it < groups.len())?;
                    while let Some(next) =
                        chars.peek().and_then(digit).filter(|it| index * 10 + it < groups.len())
                    {
                        index = index * 10 + next;
                        chars.next();
                    }
                    out.extend(groups.get(index).map(|it| it.as_str()));
                }
                _ => out.push(c),
            }
        }
        Some(())
    }
}
