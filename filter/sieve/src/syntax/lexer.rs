//! Tokens (RFC 5228 §8.1). Lines may end with a bare LF, which becomes CRLF inside strings.

use crate::bytes::{is_identifier, is_word_byte, lossy, quoted, truncated};
use crate::diagnostic::{Position, Problem};

/// Maximum length of a command's or tag's name, which error messages quote.
const IDENTIFIER_BYTES_MAX: usize = 64;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Token {
    Identifier(String),
    Tag(String),
    Number(u64),
    String(Vec<u8>),
    Punctuation(u8),
    End,
}

impl Token {
    /// Names the token for an error.
    pub fn describe(&self) -> String {
        match self {
            Self::Identifier(name) => format!("'{name}'"),
            Self::Tag(name) => format!("':{name}'"),
            Self::Number(_) => "a number".into(),
            Self::String(_) => "a string".into(),
            Self::Punctuation(byte) => format!("'{}'", char::from(*byte)),
            Self::End => "the end of the script".into(),
        }
    }
}

pub(super) struct Lexer<'s> {
    source: &'s [u8],
    at: Position,
}

impl<'s> Lexer<'s> {
    pub fn new(source: &'s [u8]) -> Self {
        // Editors on Windows write a byte order mark.
        let offset = if source.starts_with("\u{feff}".as_bytes()) { 3 } else { 0 };
        Self { source, at: Position { line: 1, offset } }
    }

    /// Reports an encoding or line ending that Sieve does not allow.
    pub fn check_text_format(&self) -> Result<(), Problem> {
        let text = self.rest();
        let cause = match text {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [_, 0, _, 0, ..] | [0, _, 0, _, ..] => {
                "the script is UTF-16; save it as UTF-8"
            }
            // The first comment would silently swallow the rest.
            _ if !text.contains(&b'\n') && text.trim_ascii_end().contains(&b'\r') => {
                "the script has bare CR line endings; save it with LF or CRLF"
            }
            _ => return Ok(()),
        };
        Err(self.at.problem(cause))
    }

    pub fn next_token(&mut self) -> Result<(Position, Token), Problem> {
        self.skip_white_space()?;
        let start = self.at;
        let token = match self.rest().first() {
            None => Token::End,
            Some(b'"') => Token::String(self.quoted_string()?),
            Some(b'0'..=b'9') => Token::Number(self.number()?),
            Some(b':') => {
                self.take(1);
                Token::Tag(self.identifier()?)
            }
            Some(&byte) if b"[](){},;".contains(&byte) => {
                self.take(1);
                Token::Punctuation(byte)
            }
            Some(&byte) if is_word_byte(byte) => match self.identifier()? {
                name if name == "text" && self.rest().starts_with(b":") => {
                    Token::String(self.multi_line_string(start)?)
                }
                name => Token::Identifier(name),
            },
            Some(_) => {
                let text = lossy(truncated(self.rest(), 4));
                let character: String = text.chars().take(1).collect();
                let hint = character_hint(&character);
                let character = quoted(character.as_bytes());
                return Err(start.problem(format!("unexpected character {character}{hint}")));
            }
        };
        if matches!(&token, Token::String(text) if text.contains(&0)) {
            return Err(start.problem("a string cannot contain a NUL character"));
        }
        Ok((start, token))
    }

    /// Number of bytes read so far.
    pub fn offset(&self) -> usize {
        self.at.offset
    }

    fn rest(&self) -> &'s [u8] {
        &self.source[self.at.offset..]
    }

    fn take(&mut self, len: usize) -> &'s [u8] {
        let taken = &self.rest()[..len];
        self.at.offset += len;
        let lines = taken.iter().filter(|&&byte| byte == b'\n').count();
        self.at.line = self.at.line.saturating_add(lines as u32);
        taken
    }

    fn take_while(&mut self, accept: impl Fn(u8) -> bool) -> &'s [u8] {
        self.take(self.rest().iter().take_while(|&&byte| accept(byte)).count())
    }

    /// Takes a line and returns it without its ending.
    fn take_line(&mut self) -> &'s [u8] {
        let line = self.take_while(|byte| byte != b'\n');
        self.take(self.rest().len().min(1));
        line.strip_suffix(b"\r").unwrap_or(line)
    }

    fn skip_white_space(&mut self) -> Result<(), Problem> {
        loop {
            self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n'));
            if self.rest().starts_with(b"#") {
                self.take_line();
            } else if let Some(comment) = self.rest().strip_prefix(b"/*") {
                let len = memchr::memmem::find(comment, b"*/")
                    .ok_or_else(|| self.at.problem("the comment has no closing '*/'"))?;
                self.take(len + 4);
            } else {
                return Ok(());
            }
        }
    }

    fn identifier(&mut self) -> Result<String, Problem> {
        let start = self.at;
        let name = self.take_while(is_word_byte);
        if !is_identifier(name) {
            return Err(start.problem("expected a name after ':'"));
        }
        if name.len() > IDENTIFIER_BYTES_MAX {
            return Err(start.problem(format!("the name {} is too long", quoted(name))));
        }
        Ok(lossy(name).to_ascii_lowercase())
    }

    fn number(&mut self) -> Result<u64, Problem> {
        let start = self.at;
        let digits = self.take_while(|byte| byte.is_ascii_digit());
        let unit: u64 = match self.rest().first().map(u8::to_ascii_uppercase) {
            Some(b'K') => 1 << 10,
            Some(b'M') => 1 << 20,
            Some(b'G') => 1 << 30,
            _ => 1,
        };
        self.take(usize::from(unit > 1));
        if matches!(self.rest().first(), Some(b'b' | b'B')) {
            return Err(start.problem("the unit of a number is K, M or G, without 'B'"));
        }
        let number = lossy(digits).parse::<u64>().ok();
        number
            .and_then(|number| number.checked_mul(unit))
            .ok_or_else(|| start.problem("the number is too large"))
    }

    fn quoted_string(&mut self) -> Result<Vec<u8>, Problem> {
        let start = self.at;
        self.take(1);
        let mut text = Vec::new();
        loop {
            text.extend(self.take_while(|byte| !matches!(byte, b'"' | b'\\' | b'\n')));
            match self.rest() {
                [b'"', ..] => {
                    self.take(1);
                    return Ok(text);
                }
                [b'\\', _, ..] => text.push(self.take(2)[1]),
                [b'\n', ..] => {
                    if !text.ends_with(b"\r") {
                        text.push(b'\r');
                    }
                    text.extend(self.take(1));
                }
                _ => return Err(start.problem("the string has no closing '\"'")),
            }
        }
    }

    /// Reads from the colon of `text:` (§2.4.2).
    fn multi_line_string(&mut self, start: Position) -> Result<Vec<u8>, Problem> {
        self.take(1);
        if !matches!(self.take_line().trim_ascii(), [] | [b'#', ..]) {
            return Err(start.problem("'text:' must be the last word on its line"));
        }
        let mut text = Vec::new();
        while !self.rest().is_empty() {
            match self.take_line() {
                b"." => return Ok(text),
                line if line.starts_with(b"..") => text.extend(&line[1..]),
                line => text.extend(line),
            }
            text.extend(b"\r\n");
        }
        Err(start.problem("'text:' has no closing line with a single '.' and no spaces"))
    }
}

/// Remedy for a character that comes from a word processor, a web page or another language.
fn character_hint(character: &str) -> &'static str {
    match character {
        "“" | "”" | "„" | "‘" | "’" | "'" => "; put strings in straight double quotes",
        "\u{a0}" => "; replace the no-break space with a plain one",
        "/" => "; a comment starts with '#' or '/*'",
        _ => "",
    }
}
