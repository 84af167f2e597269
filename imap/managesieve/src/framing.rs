//! Splits a client's bytes into requests: lists of atoms and strings (RFC 5804 §4).
//!
//! A request is a line, continued after each literal. The server never prompts for a literal, so
//! `{n}` is read like `{n+}`. The literals of a malformed request are skipped, so that the text of a
//! script is never taken for commands.

use std::{fmt, mem};

/// Maximum bytes of a request outside its literals, and of its literals before login. It leaves
/// room for the longest SASL response, which has 12,288 bytes.
pub(crate) const LINE_BYTES_MAX: usize = 16 << 10;

/// Maximum literal bytes that are read and discarded to refuse a script and keep the connection.
const SKIPPED_BYTES_MAX: usize = 16 << 20;

/// Maximum tokens of a request: no command has more than two arguments.
const TOKENS_MAX: usize = 3;

/// Limits on the literals of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LiteralLimits {
    /// A request with more literal bytes is [`Frame::TooLarge`].
    pub(crate) kept_bytes_max: usize,
    /// A request with more literal bytes is [`Frame::LiteralOverflow`].
    pub(crate) read_bytes_max: usize,
}

impl LiteralLimits {
    /// Limits before login.
    pub(crate) const BEFORE_LOGIN: LiteralLimits =
        LiteralLimits { kept_bytes_max: LINE_BYTES_MAX, read_bytes_max: LINE_BYTES_MAX };

    /// Limits after login: room for a script and its name.
    pub(crate) fn after_login(script_bytes_max: u64) -> LiteralLimits {
        let script_bytes_max = usize::try_from(script_bytes_max).unwrap_or(usize::MAX);
        let kept_bytes_max = script_bytes_max.saturating_add(LINE_BYTES_MAX);
        LiteralLimits {
            kept_bytes_max,
            read_bytes_max: kept_bytes_max.saturating_add(SKIPPED_BYTES_MAX),
        }
    }
}

/// Element of a request. `Debug` omits the bytes, which may be a password.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Token {
    /// Command name or number.
    Atom(Vec<u8>),
    /// Quoted string or literal.
    String(Vec<u8>),
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Token::Atom(bytes) => write!(f, "Atom({} bytes)", bytes.len()),
            Token::String(bytes) => write!(f, "String({} bytes)", bytes.len()),
        }
    }
}

/// Result of reading one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// A complete request; empty for an empty line.
    Request(Vec<Token>),
    /// A malformed request was skipped, for this reason.
    Malformed(&'static str),
    /// A request with oversized literals was skipped.
    TooLarge,
    /// A line exceeds [`LINE_BYTES_MAX`]. The connection must be closed.
    LineOverflow,
    /// A literal is too large even to skip. The connection must be closed.
    LiteralOverflow,
}

/// State of the request that is being read.
#[derive(Default)]
pub(crate) struct Framer {
    line: Vec<u8>,
    tokens: Vec<Token>,
    /// Bytes of the request so far, outside and inside literals.
    line_bytes: usize,
    literal_bytes: usize,
    /// Remaining bytes of the current literal.
    literal_left: usize,
    /// Set once the request is known to be refused; the rest of it is discarded.
    refusal: Option<Frame>,
}

impl Framer {
    /// Reads up to the end of the next request. Returns the number of bytes used, which is all of
    /// them unless there is a frame.
    pub(crate) fn next(&mut self, input: &[u8], limits: LiteralLimits) -> (usize, Option<Frame>) {
        let mut used = 0;
        while used < input.len() {
            let rest = &input[used..];
            if self.literal_left > 0 {
                used += self.read_literal(rest);
                continue;
            }
            let end = rest.iter().position(|byte| *byte == b'\n');
            let piece = end.map_or(rest, |end| &rest[..=end]);
            used += piece.len();
            self.line_bytes += piece.len();
            if self.line_bytes > LINE_BYTES_MAX {
                return (used, Some(Frame::LineOverflow));
            }
            self.line.extend_from_slice(piece);
            if end.is_some()
                && let Some(frame) = self.end_line(limits)
            {
                *self = Framer::default();
                return (used, Some(frame));
            }
        }
        (used, None)
    }

    fn read_literal(&mut self, input: &[u8]) -> usize {
        let count = self.literal_left.min(input.len());
        self.literal_left -= count;
        if let (None, Some(Token::String(bytes))) = (&self.refusal, self.tokens.last_mut()) {
            bytes.extend_from_slice(&input[..count]);
        }
        count
    }

    /// Returns the frame, unless the line announces a literal.
    fn end_line(&mut self, limits: LiteralLimits) -> Option<Frame> {
        let line = mem::take(&mut self.line);
        let (text, literal) = split_literal(line.trim_ascii_end());
        if self.refusal.is_none() {
            let read = tokenize(text, &mut self.tokens).and_then(|()| match literal {
                Some(_) => push(&mut self.tokens, Token::String(Vec::new())),
                None => Ok(()),
            });
            self.refusal = read.err().map(Frame::Malformed);
        }
        let Some(length) = literal else {
            let tokens = mem::take(&mut self.tokens);
            return Some(self.refusal.take().unwrap_or(Frame::Request(tokens)));
        };
        self.literal_left = length;
        self.literal_bytes = self.literal_bytes.saturating_add(length);
        if self.literal_bytes > limits.read_bytes_max {
            return Some(Frame::LiteralOverflow);
        }
        if self.literal_bytes > limits.kept_bytes_max {
            self.refusal.get_or_insert(Frame::TooLarge);
        }
        None
    }
}

impl fmt::Debug for Framer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Framer").finish_non_exhaustive()
    }
}

/// Parses decimal digits. A number that is too large becomes `usize::MAX`, which exceeds any limit.
pub(crate) fn number(digits: &[u8]) -> Option<usize> {
    let is_number = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    let add = |sum: usize, digit: &u8| {
        let digit = usize::from(digit - b'0');
        sum.saturating_mul(10).saturating_add(digit)
    };
    is_number.then(|| digits.iter().fold(0, add))
}

/// Splits a trailing `{n+}` or `{n}` off a line.
fn split_literal(line: &[u8]) -> (&[u8], Option<usize>) {
    let split = line.strip_suffix(b"}").and_then(|rest| {
        let rest = rest.strip_suffix(b"+").unwrap_or(rest);
        let open = rest.iter().rposition(|byte| *byte == b'{')?;
        Some((&line[..open], Some(number(&rest[open + 1..])?)))
    });
    split.unwrap_or((line, None))
}

fn tokenize(mut text: &[u8], tokens: &mut Vec<Token>) -> Result<(), &'static str> {
    loop {
        text = text.trim_ascii_start();
        let (token, rest) = match text {
            [] => return Ok(()),
            [b'"', rest @ ..] => quoted(rest)?,
            _ => {
                let length = text.iter().take_while(|byte| byte.is_ascii_alphanumeric());
                match text.split_at(length.count()) {
                    ([], _) => return Err("unexpected character; strings must be quoted"),
                    (atom, rest) => (Token::Atom(atom.to_vec()), rest),
                }
            }
        };
        push(tokens, token)?;
        text = rest;
    }
}

/// Reads a quoted string after its opening quote.
fn quoted(mut text: &[u8]) -> Result<(Token, &[u8]), &'static str> {
    let mut bytes = Vec::new();
    loop {
        text = match text {
            [] => return Err("missing closing quote; send line breaks in a literal"),
            [b'"', rest @ ..] => return Ok((Token::String(bytes), rest)),
            [b'\\', byte @ (b'"' | b'\\'), rest @ ..] => {
                bytes.push(*byte);
                rest
            }
            [b'\\', ..] => return Err("only a quote or a backslash may follow a backslash"),
            [0 | b'\r', ..] => return Err("a quoted string cannot contain NUL or CR"),
            [byte, rest @ ..] => {
                bytes.push(*byte);
                rest
            }
        };
    }
}

fn push(tokens: &mut Vec<Token>, token: Token) -> Result<(), &'static str> {
    if tokens.len() == TOKENS_MAX {
        return Err("too many arguments");
    }
    tokens.push(token);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: LiteralLimits = LiteralLimits { kept_bytes_max: 10, read_bytes_max: 20 };

    /// Frames up to the first overflow; they must not depend on how the input is cut.
    fn frames(input: &str) -> Vec<Frame> {
        let [whole, bytewise] = [input.len(), 1].map(|size| {
            let (mut framer, mut frames) = (Framer::default(), Vec::new());
            for mut piece in input.as_bytes().chunks(size) {
                while !piece.is_empty() {
                    let (used, frame) = framer.next(piece, LIMITS);
                    piece = &piece[used..];
                    frames.extend(frame);
                    if let Some(Frame::LineOverflow | Frame::LiteralOverflow) = frames.last() {
                        return frames;
                    }
                }
            }
            frames
        });
        assert_eq!(whole, bytewise);
        whole
    }

    fn request(name: &str, strings: &[&str]) -> Frame {
        let strings = strings.iter().map(|text| Token::String((*text).into()));
        let name = Token::Atom(name.into());
        Frame::Request([name].into_iter().chain(strings).collect())
    }

    #[test]
    fn any_string_may_be_quoted_or_a_literal() {
        for input in [
            "PUT \"a\\\"\\\\\" \"{1}\"\r\n",
            "PUT {3+}\r\na\"\\ {3}\r\n{1}\r\n",
            "PUT  {3}\na\"\\ \"{1}\" \n",
        ] {
            assert_eq!(frames(input), [request("PUT", &["a\"\\", "{1}"])]);
        }
        assert_eq!(frames("A {0+}\r\n\r\n"), [request("A", &[""])]);
        assert_eq!(frames("A {2+}\r\n\r\n\r\n"), [request("A", &["\r\n"])]);
    }

    #[test]
    fn literals_of_refused_requests_are_not_read_as_commands() {
        for start in ["A ?", "A \"open", "A \"\\n\"", "A b c"] {
            let found = frames(&format!("{start} {{8+}}\r\nLOGOUT\r\n\r\nNOOP\r\n"));
            assert!(matches!(found[0], Frame::Malformed(_)), "{start}");
            assert_eq!(found[1..], [request("NOOP", &[])]);
        }
        assert_eq!(
            frames("A {8+}\r\nLOGOUT\r\n {8+}\r\nLOGOUT\r\n\r\nNOOP\r\n"),
            [Frame::TooLarge, request("NOOP", &[])]
        );
    }

    #[test]
    fn endless_requests_overflow() {
        for input in ["A {21+}\r\n", "A {99999999999999999999999+}\r\n"] {
            assert_eq!(frames(input), [Frame::LiteralOverflow]);
        }
        for repeated in ["a", "{0+}\r\n"] {
            let input = repeated.repeat(LINE_BYTES_MAX + 1);
            assert_eq!(frames(&input), [Frame::LineOverflow]);
        }
    }
}
