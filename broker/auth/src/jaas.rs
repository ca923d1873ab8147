//! JAAS configs: the value of `sasl.jaas.config`, and login configuration files.
//!
//! Source: `JaasConfig` in Kafka, and `java.io.StreamTokenizer`.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Peekable;
use std::str::Chars;
use std::vec::IntoIter;

/// A syntax error. It quotes nothing, because any token may be a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JAAS config: expected {0}")]
pub struct SyntaxError(&'static str);

/// A login module's class and options.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoginModule {
    /// The Java class.
    pub class: String,
    /// The options, such as `username`, `password` and `user_NAME`.
    pub options: BTreeMap<String, String>,
}

impl fmt::Debug for LoginModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginModule").finish_non_exhaustive()
    }
}

/// The login modules of a file, by section name.
pub type Sections = BTreeMap<String, Vec<LoginModule>>;

/// Parses a value of `sasl.jaas.config`.
///
/// # Errors
///
/// Fails unless the text is exactly one login module.
pub fn parse_module(text: &str) -> Result<LoginModule, SyntaxError> {
    let mut tokens = tokenize(text)?;
    let module = module(&mut tokens)?;
    tokens.next().map_or(Ok(module), |_| Err(SyntaxError("only one login module")))
}

/// Parses a file with sections such as `KafkaServer { … };`.
///
/// # Errors
///
/// Fails on invalid syntax, or if a section is repeated.
pub fn parse_file(text: &str) -> Result<Sections, SyntaxError> {
    let (mut tokens, mut sections) =
        (tokenize(text.trim_start_matches('\u{feff}'))?, Sections::new());
    while tokens.peek().is_some() {
        let (name, mut modules) = (word(&mut tokens, "a section name")?, Vec::new());
        symbol(&mut tokens, '{', "`{` after the section name")?;
        while tokens.next_if_eq(&Token::Symbol('}')).is_none() {
            modules.push(module(&mut tokens)?);
        }
        symbol(&mut tokens, ';', "`;` after the section")?;
        if sections.insert(name, modules).is_some() {
            return Err(SyntaxError("distinct section names"));
        }
    }
    Ok(sections)
}

#[derive(PartialEq, Eq)]
enum Token {
    /// A word, or a quoted string without its quotes.
    Text(String),
    Symbol(char),
}

type Tokens = Peekable<IntoIter<Token>>;

fn module(tokens: &mut Tokens) -> Result<LoginModule, SyntaxError> {
    const FLAG: &str = "`required` after the login module's class";
    let class = word(tokens, "a login module's class")?;
    let flag = word(tokens, FLAG)?.to_ascii_lowercase();
    if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
        return Err(SyntaxError(FLAG));
    }
    let mut options = BTreeMap::new();
    while tokens.next_if_eq(&Token::Symbol(';')).is_none() {
        let key = word(tokens, "an option, or `;` after the last one")?;
        symbol(tokens, '=', "`=` after an option's name; quote names and values with symbols")?;
        options.insert(key, word(tokens, "an option's value")?);
    }
    Ok(LoginModule { class, options })
}

fn word(tokens: &mut Tokens, expected: &'static str) -> Result<String, SyntaxError> {
    match tokens.next() {
        Some(Token::Text(text)) => Ok(text),
        _ => Err(SyntaxError(expected)),
    }
}

fn symbol(tokens: &mut Tokens, symbol: char, expected: &'static str) -> Result<(), SyntaxError> {
    tokens.next_if_eq(&Token::Symbol(symbol)).map(drop).ok_or(SyntaxError(expected))
}

fn tokenize(text: &str) -> Result<Tokens, SyntaxError> {
    let is_word = |c: &char| c.is_ascii_alphanumeric() || "-_$.".contains(*c) || !c.is_ascii();
    let (mut chars, mut tokens) = (text.chars().peekable(), Vec::new());
    while let Some(c) = chars.next() {
        match c {
            ..=' ' => {}
            '/' if chars.next_if_eq(&'*').is_some() => {
                while chars.find(|it| *it == '*').is_some() && chars.next_if_eq(&'/').is_none() {}
            }
            '/' => while chars.next_if(|it| !matches!(it, '\r' | '\n')).is_some() {},
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut chars, c)?)),
            _ if is_word(&c) => {
                let rest = std::iter::from_fn(|| chars.next_if(is_word));
                tokens.push(Token::Text(std::iter::once(c).chain(rest).collect()));
            }
            _ => tokens.push(Token::Symbol(c)),
        }
    }
    Ok(tokens.into_iter().peekable())
}

fn quoted(chars: &mut Peekable<Chars<'_>>, quote: char) -> Result<String, SyntaxError> {
    let mut text = String::new();
    loop {
        text.push(match chars.next().filter(|it| !matches!(it, '\r' | '\n')) {
            Some(c) if c == quote => return Ok(text),
            Some('\\') => escaped(chars).ok_or(SyntaxError("a closing quote"))?,
            Some(c) => c,
            None => return Err(SyntaxError("a closing quote")),
        });
    }
}

fn escaped(chars: &mut Peekable<Chars<'_>>) -> Option<char> {
    Some(match chars.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        first @ '0'..='7' => {
            let rest = std::iter::from_fn(|| chars.next_if(|it| it.is_digit(8))?.to_digit(8));
            let rest = rest.take(if first <= '3' { 2 } else { 1 });
            char::from_u32(rest.fold(first.to_digit(8)?, |code, digit| code * 8 + digit))?
        }
        other => other,
    })
}
