//! The commands of POP3 (RFC 1939 §5 to §7, RFC 2449, RFC 2595, RFC 5034, RFC 6856).

use std::num::NonZeroU32;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use thiserror::Error;

use crate::command::SecretBytes;

/// Command of a POP3 client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pop3Command {
    /// `USER name`
    User(String),
    /// `PASS password`: everything after the first space, including further spaces (RFC 1939 §7).
    Pass(SecretBytes),
    /// `APOP`, which is always refused.
    Apop,
    /// `STLS` (RFC 2595 §4)
    Stls,
    /// `AUTH` (RFC 5034 §4). Some clients send it without an argument to list the mechanisms.
    Auth {
        /// The SASL mechanism, in upper case.
        mechanism: Option<String>,
        /// The decoded initial response; empty if the client sent `=`.
        initial_response: Option<SecretBytes>,
    },
    /// `CAPA` (RFC 2449 §5)
    Capa,
    /// `STAT`
    Stat,
    /// `LIST [message]`
    List(Option<NonZeroU32>),
    /// `UIDL [message]`
    Uidl(Option<NonZeroU32>),
    /// `RETR message`
    Retr(NonZeroU32),
    /// `TOP message lines`
    Top {
        /// The message's number.
        message: NonZeroU32,
        /// Number of body lines to return.
        lines: u32,
    },
    /// `DELE message`
    Dele(NonZeroU32),
    /// `NOOP`
    Noop,
    /// `RSET`
    Rset,
    /// `QUIT`
    Quit,
    /// `UTF8` (RFC 6856 §2)
    Utf8,
    /// `LANG [tag]` (RFC 6856 §3), which is refused as there is only one language.
    Lang,
}

/// State of a POP3 session (RFC 1939 §3). UPDATE is omitted because it accepts no commands: QUIT
/// enters and ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pop3State {
    /// Login is required.
    Authorization,
    /// The user is logged in, and the maildrop is locked.
    Transaction,
}

/// Reason why a line is not a valid POP3 command. The text is shown to the user.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Pop3ParseError {
    /// The command is not supported.
    #[error("unknown command")]
    UnknownCommand,
    /// Missing, extra or malformed arguments. The string names what was expected.
    #[error("expected {0}")]
    Expected(&'static str),
    /// The argument is not UTF-8.
    #[error("the name is not valid UTF-8")]
    NotUtf8,
    /// An initial response or SASL response is not valid base64.
    #[error("invalid base64")]
    BadBase64,
    /// A line that is too long: RFC 2449 §4 permits 255 bytes.
    #[error("the line is longer than {0} bytes")]
    LineTooLong(usize),
}

impl Pop3Command {
    /// The command's name, for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Pop3Command::User(_) => "USER",
            Pop3Command::Pass(_) => "PASS",
            Pop3Command::Apop => "APOP",
            Pop3Command::Stls => "STLS",
            Pop3Command::Auth { .. } => "AUTH",
            Pop3Command::Capa => "CAPA",
            Pop3Command::Stat => "STAT",
            Pop3Command::List(_) => "LIST",
            Pop3Command::Uidl(_) => "UIDL",
            Pop3Command::Retr(_) => "RETR",
            Pop3Command::Top { .. } => "TOP",
            Pop3Command::Dele(_) => "DELE",
            Pop3Command::Noop => "NOOP",
            Pop3Command::Rset => "RSET",
            Pop3Command::Quit => "QUIT",
            Pop3Command::Utf8 => "UTF8",
            Pop3Command::Lang => "LANG",
        }
    }

    /// True if the command is permitted in this state (RFC 2449 §6, the table of each capability).
    pub fn is_permitted_in(&self, state: Pop3State) -> bool {
        match self {
            Pop3Command::Capa | Pop3Command::Quit | Pop3Command::Lang => true,
            Pop3Command::User(_)
            | Pop3Command::Pass(_)
            | Pop3Command::Apop
            | Pop3Command::Stls
            | Pop3Command::Auth { .. }
            | Pop3Command::Utf8 => state == Pop3State::Authorization,
            _ => state == Pop3State::Transaction,
        }
    }

    /// Parses a line without its line ending.
    pub fn parse(line: &[u8]) -> Result<Pop3Command, Pop3ParseError> {
        let name_len = memchr::memchr(b' ', line).unwrap_or(line.len());
        let (name, rest) = line.split_at(name_len);
        // `None` if there is no space. Trailing spaces are significant only for PASS.
        let argument = rest.get(1..);
        let name = name.to_ascii_uppercase();
        match (name.as_slice(), argument) {
            (b"USER", Some(user)) if !user.is_empty() => {
                text(user.trim_ascii_end()).map(Pop3Command::User)
            }
            (b"PASS", Some(password)) => Ok(Pop3Command::Pass(SecretBytes::new(password))),
            (b"USER", _) => Err(Pop3ParseError::Expected("a name")),
            (b"PASS", _) => Err(Pop3ParseError::Expected("a password")),
            (b"APOP", _) => Ok(Pop3Command::Apop),
            (b"LANG", _) => Ok(Pop3Command::Lang),
            (b"AUTH", argument) => auth(argument.unwrap_or_default()),
            (name, argument) => with_numbers(name, argument.unwrap_or_default()),
        }
    }
}

fn with_numbers(name: &[u8], argument: &[u8]) -> Result<Pop3Command, Pop3ParseError> {
    const MESSAGE: &str = "a message number";
    let mut words = argument.split(|b| *b == b' ').filter(|word| !word.is_empty());
    let command = match name {
        b"STLS" => Pop3Command::Stls,
        b"CAPA" => Pop3Command::Capa,
        b"STAT" => Pop3Command::Stat,
        b"NOOP" => Pop3Command::Noop,
        b"RSET" => Pop3Command::Rset,
        b"QUIT" => Pop3Command::Quit,
        b"UTF8" => Pop3Command::Utf8,
        b"LIST" => Pop3Command::List(words.next().map(message).transpose()?),
        b"UIDL" => Pop3Command::Uidl(words.next().map(message).transpose()?),
        b"RETR" => {
            Pop3Command::Retr(message(words.next().ok_or(Pop3ParseError::Expected(MESSAGE))?)?)
        }
        b"DELE" => {
            Pop3Command::Dele(message(words.next().ok_or(Pop3ParseError::Expected(MESSAGE))?)?)
        }
        b"TOP" => Pop3Command::Top {
            message: message(words.next().ok_or(Pop3ParseError::Expected(MESSAGE))?)?,
            lines: lines(words.next().unwrap_or_default())?,
        },
        _ => return Err(Pop3ParseError::UnknownCommand),
    };
    match words.next() {
        Some(_) => Err(Pop3ParseError::Expected("fewer arguments")),
        None => Ok(command),
    }
}

fn auth(argument: &[u8]) -> Result<Pop3Command, Pop3ParseError> {
    let mut words = argument.split(|b| *b == b' ').filter(|word| !word.is_empty());
    let mechanism = words.next().map(text).transpose()?.map(|name| name.to_ascii_uppercase());
    let initial_response = words.next().map(initial_response).transpose()?;
    match words.next() {
        Some(_) => Err(Pop3ParseError::Expected("a mechanism and an initial response")),
        None => Ok(Pop3Command::Auth { mechanism, initial_response }),
    }
}

/// Decodes an initial response. A single `=` is the empty one (RFC 5034 §4).
fn initial_response(encoded: &[u8]) -> Result<SecretBytes, Pop3ParseError> {
    if encoded == b"=" {
        return Ok(SecretBytes::new([]));
    }
    auth_response(encoded)
}

/// Decodes a SASL response.
pub(super) fn auth_response(encoded: &[u8]) -> Result<SecretBytes, Pop3ParseError> {
    STANDARD.decode(encoded).map(SecretBytes::new).map_err(|_| Pop3ParseError::BadBase64)
}

fn text(bytes: &[u8]) -> Result<String, Pop3ParseError> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| Pop3ParseError::NotUtf8)
}

fn message(word: &[u8]) -> Result<NonZeroU32, Pop3ParseError> {
    let number = number(word).and_then(NonZeroU32::new);
    number.ok_or(Pop3ParseError::Expected("a message number"))
}

fn lines(word: &[u8]) -> Result<u32, Pop3ParseError> {
    number(word).ok_or(Pop3ParseError::Expected("a number of lines"))
}

/// Parses an unsigned decimal number.
fn number(word: &[u8]) -> Option<u32> {
    let digits = word.iter().all(u8::is_ascii_digit);
    digits.then(|| std::str::from_utf8(word).ok()?.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn c(line: &str) -> Result<Pop3Command, Pop3ParseError> {
        Pop3Command::parse(line.as_bytes())
    }

    fn n(number: u32) -> NonZeroU32 {
        NonZeroU32::new(number).unwrap()
    }

    #[test]
    fn reads_every_command() {
        let auth = |mechanism: Option<&str>, response: Option<&[u8]>| Pop3Command::Auth {
            mechanism: mechanism.map(str::to_owned),
            initial_response: response.map(SecretBytes::new),
        };
        for (line, command) in [
            ("USER fred", Pop3Command::User("fred".into())),
            ("user jürgen@example.test ", Pop3Command::User("jürgen@example.test".into())),
            ("PASS  two  spaces ", Pop3Command::Pass(SecretBytes::new(*b" two  spaces "))),
            ("PASS ", Pop3Command::Pass(SecretBytes::new([]))),
            ("APOP fred c4c9", Pop3Command::Apop),
            ("STLS", Pop3Command::Stls),
            ("AUTH", auth(None, None)),
            ("AUTH plain", auth(Some("PLAIN"), None)),
            ("AUTH PLAIN =", auth(Some("PLAIN"), Some(b""))),
            ("AUTH PLAIN AHQAdA==", auth(Some("PLAIN"), Some(b"\0t\0t"))),
            ("CAPA", Pop3Command::Capa),
            ("STAT ", Pop3Command::Stat),
            ("LIST", Pop3Command::List(None)),
            ("LIST 2", Pop3Command::List(Some(n(2)))),
            ("UIDL", Pop3Command::Uidl(None)),
            ("UIDL 4294967295", Pop3Command::Uidl(Some(n(u32::MAX)))),
            ("RETR 1", Pop3Command::Retr(n(1))),
            ("TOP 1 0", Pop3Command::Top { message: n(1), lines: 0 }),
            ("DELE 1", Pop3Command::Dele(n(1))),
            ("NOOP", Pop3Command::Noop),
            ("rset", Pop3Command::Rset),
            ("QUIT", Pop3Command::Quit),
            ("UTF8", Pop3Command::Utf8),
            ("LANG de", Pop3Command::Lang),
        ] {
            assert_eq!(c(line).as_ref().map(Pop3Command::name), Ok(command.name()));
            assert_eq!(c(line), Ok(command), "{line}");
        }
    }

    #[test]
    fn refuses_the_rest() {
        for line in [
            "",
            " ",
            "XYZZY",
            "USER",
            "USER ",
            "PASS",
            "RETR",
            "RETR 0",
            "RETR -1",
            "RETR +1",
            "RETR 4294967296",
            "RETR x",
            "RETR 1 2",
            "TOP 1",
            "TOP 1 x",
            "LIST 1 2",
            "STAT 1",
            "AUTH PLAIN !",
            "AUTH PLAIN = =",
            "QUIT now",
        ] {
            assert!(c(line).is_err(), "{line:?} was accepted: {:?}", c(line));
        }
        assert_eq!(Pop3Command::parse(b"USER \xff"), Err(Pop3ParseError::NotUtf8));
    }

    #[test]
    fn knows_the_states() {
        assert!(c("USER x").unwrap().is_permitted_in(Pop3State::Authorization));
        assert!(!c("UTF8").unwrap().is_permitted_in(Pop3State::Transaction));
        assert!(!c("STAT").unwrap().is_permitted_in(Pop3State::Authorization));
        assert!(c("CAPA").unwrap().is_permitted_in(Pop3State::Transaction));
    }

    proptest! {
        #[test]
        fn survives_anything(line in any::<Vec<u8>>()) {
            let _ = Pop3Command::parse(&line);
        }
    }
}
