//! JAAS configs: the value of `sasl.jaas.config`, and login configuration files.
//!
//! Source: `JaasConfig` in Kafka, and `java.io.StreamTokenizer`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::iter::Peekable;
use std::vec::IntoIter;

/// A syntax error. It quotes nothing, because any token may be a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JAAS config: expected {expected} in line {line}")]
pub struct SyntaxError {
    expected: &'static str,
    line: usize,
}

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
    if tokens.rest.peek().is_some() {
        Err(tokens.error("only one login module"))
    } else {
        Ok(module)
    }
}

/// Parses a file with sections such as `KafkaServer { … };`.
///
/// # Errors
///
/// Fails on invalid syntax, or if a section is repeated.
pub fn parse_file(text: &str) -> Result<Sections, SyntaxError> {
    let mut tokens = tokenize(text)?;
    let mut sections = Sections::new();
    while tokens.rest.peek().is_some() {
        let (name, mut modules) = (tokens.word("a section name")?, Vec::new());
        if sections.contains_key(&name) {
            return Err(tokens.error("a new section name"));
        }
        tokens.expect('{', "`{` after the section name")?;
        while !tokens.skip('}') {
            modules.push(module(&mut tokens)?);
        }
        tokens.expect(';', "`;` after the section")?;
        sections.insert(name, modules);
    }
    Ok(sections)
}

#[derive(PartialEq, Eq)]
enum Token {
    /// A word, or a quoted string without its quotes.
    Text(String),
    Symbol(char),
}

struct Tokens {
    /// The remaining tokens, each with its line.
    rest: Peekable<IntoIter<(Token, usize)>>,
    /// The line of the last token that was taken.
    line: usize,
}

impl Tokens {
    fn take(&mut self, is_wanted: impl Fn(&Token) -> bool) -> Option<Token> {
        let (token, line) = self.rest.next_if(|it| is_wanted(&it.0))?;
        self.line = line;
        Some(token)
    }

    fn skip(&mut self, symbol: char) -> bool {
        self.take(|it| *it == Token::Symbol(symbol)).is_some()
    }

    fn expect(&mut self, symbol: char, expected: &'static str) -> Result<(), SyntaxError> {
        if self.skip(symbol) { Ok(()) } else { Err(self.error(expected)) }
    }

    fn word(&mut self, expected: &'static str) -> Result<String, SyntaxError> {
        match self.take(|it| matches!(it, Token::Text(_))) {
            Some(Token::Text(text)) => Ok(text),
            _ => Err(self.error(expected)),
        }
    }

    /// Names the line of the next token if it is never valid, and otherwise that of the last one.
    fn error(&mut self, expected: &'static str) -> SyntaxError {
        let line = match self.rest.peek() {
            Some((Token::Symbol(symbol), line)) if !"{}=;".contains(*symbol) => *line,
            _ => self.line,
        };
        SyntaxError { expected, line }
    }
}

fn module(tokens: &mut Tokens) -> Result<LoginModule, SyntaxError> {
    const FLAG: &str = "`required` after the login module's class";
    let class = tokens.word("a login module's class")?;
    let flag = tokens.word(FLAG)?.to_ascii_lowercase();
    if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
        return Err(tokens.error(FLAG));
    }
    let mut options = BTreeMap::new();
    while !tokens.skip(';') {
        let key = tokens.word("an option, `;` or quotes around a value with symbols")?;
        tokens.expect('=', "`=` after an option's name")?;
        options.insert(key, tokens.word("an option's value")?);
    }
    Ok(LoginModule { class, options })
}

fn tokenize(text: &str) -> Result<Tokens, SyntaxError> {
    let is_word = |c: &char| c.is_ascii_alphanumeric() || "-_$.*".contains(*c) || !c.is_ascii();
    let line = Cell::new(1);
    let count_lines = |c: &char| line.set(line.get() + usize::from(*c == '\n'));
    let (mut chars, mut tokens) = (text.chars().inspect(count_lines).peekable(), Vec::new());
    while let Some(c) = chars.next() {
        let line = line.get();
        match c {
            ..=' ' => {}
            '/' if chars.next_if_eq(&'*').is_some() => {
                while chars.any(|it| it == '*') && chars.next_if_eq(&'/').is_none() {}
            }
            '/' => while chars.next_if(|it| !matches!(it, '\r' | '\n')).is_some() {},
            '"' | '\'' => {
                let text = quoted(&mut chars, c)
                    .ok_or(SyntaxError { expected: "a closing quote", line })?;
                tokens.push((Token::Text(text), line));
            }
            _ if is_word(&c) => {
                let rest = std::iter::from_fn(|| chars.next_if(is_word));
                tokens.push((Token::Text(std::iter::once(c).chain(rest).collect()), line));
            }
            _ => tokens.push((Token::Symbol(c), line)),
        }
    }
    Ok(Tokens { rest: tokens.into_iter().peekable(), line: 1 })
}

fn quoted(chars: &mut Peekable<impl Iterator<Item = char>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match chars.next().filter(|it| !matches!(it, '\r' | '\n'))? {
            c if c == quote => return Some(text),
            '\\' => escaped(chars)?,
            c => c,
        });
    }
}

fn escaped(chars: &mut Peekable<impl Iterator<Item = char>>) -> Option<char> {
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
