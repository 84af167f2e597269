//! Splits POP3 client input into lines and parses them.

use super::command::{Pop3Command, Pop3ParseError, auth_response};
use crate::command::SecretBytes;

/// Maximum line length: 255 bytes including the line ending (RFC 2449 §4).
pub const LINE_LEN_MAX: usize = 255;
/// Maximum line length for AUTH and SASL responses: 12,288 bytes (RFC 5034 §4).
pub const AUTH_LINE_LEN_MAX: usize = 12_288;
/// Maximum number of bytes of an overlong line to discard before closing the connection.
pub const SKIP_MAX: usize = 64 * 1024;

/// Splits POP3 client input into lines. Holds no buffer between lines.
#[derive(Debug, Default)]
pub struct Pop3Framer {
    buffer: Vec<u8>,
    state: Expect,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Expect {
    #[default]
    Command,
    AuthResponse,
    /// Discarding an overlong line, which must end within this many bytes.
    LineEnd(usize),
    /// No more input.
    Nothing,
}

/// Event parsed from client input.
#[derive(Debug, PartialEq, Eq)]
pub enum Pop3FramerEvent {
    /// A command.
    Command(Pop3Command),
    /// SASL response; `None` if the client cancels (`*`).
    AuthResponse(Option<SecretBytes>),
    /// An invalid command or response. This also ends an AUTH exchange.
    Bad(Pop3ParseError),
    /// An overlong line exceeded the discard limit; the session must close the connection.
    Close,
}

impl Pop3Framer {
    /// Returns a framer for a new connection.
    pub const fn new() -> Pop3Framer {
        Pop3Framer { buffer: Vec::new(), state: Expect::Command }
    }

    /// Expects a SASL response as the next line.
    pub fn expect_auth_response(&mut self) {
        self.state = Expect::AuthResponse;
    }

    /// True if no bytes of the next line have been consumed.
    pub fn is_between_commands(&self) -> bool {
        self.state == Expect::Command && self.buffer.is_empty()
    }

    /// Reads from `input`. Returns the number of bytes consumed and the event that they complete.
    /// No event means that more input is needed.
    pub fn next(&mut self, input: &[u8]) -> (usize, Option<Pop3FramerEvent>) {
        let mut used = 0;
        if let Expect::LineEnd(left) = self.state {
            match memchr::memchr(b'\n', &input[..input.len().min(left)]) {
                Some(at) => {
                    self.state = Expect::Command;
                    used = at + 1;
                }
                None if input.len() < left => {
                    self.state = Expect::LineEnd(left - input.len());
                    return (input.len(), None);
                }
                None => {
                    self.state = Expect::Nothing;
                    return (input.len(), Some(Pop3FramerEvent::Close));
                }
            }
        }
        if self.state == Expect::Nothing {
            return (input.len(), None);
        }
        let (more, event) = self.line(&input[used..]);
        (used + more, event)
    }

    fn line(&mut self, rest: &[u8]) -> (usize, Option<Pop3FramerEvent>) {
        let room = self.len_max(rest) - self.buffer.len();
        let window = &rest[..rest.len().min(room)];
        let Some(end) = memchr::memchr(b'\n', window) else {
            if window.len() < room {
                self.buffer.extend_from_slice(window);
                return (window.len(), None);
            }
            let max = self.buffer.len() + room;
            self.buffer = Vec::new();
            self.state = Expect::LineEnd(SKIP_MAX);
            return (window.len(), Some(Pop3FramerEvent::Bad(Pop3ParseError::LineTooLong(max))));
        };
        let event = if self.buffer.is_empty() {
            self.whole_line(&window[..end])
        } else {
            let mut line = std::mem::take(&mut self.buffer);
            line.extend_from_slice(&window[..end]);
            self.whole_line(&line)
        };
        (end + 1, Some(event))
    }

    /// Length limit for the current line, whose start may be in the buffer, in `rest`, or split
    /// across both.
    fn len_max(&self, rest: &[u8]) -> usize {
        let start = self.buffer.iter().chain(rest).take(5).map(u8::to_ascii_uppercase);
        if self.state == Expect::AuthResponse || start.eq(*b"AUTH ") {
            AUTH_LINE_LEN_MAX
        } else {
            LINE_LEN_MAX
        }
    }

    fn whole_line(&mut self, line: &[u8]) -> Pop3FramerEvent {
        // A bare LF is accepted as a line end, as in IMAP.
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if self.state == Expect::AuthResponse {
            self.state = Expect::Command;
            return match line {
                b"*" => Pop3FramerEvent::AuthResponse(None),
                _ => match auth_response(line) {
                    Ok(response) => Pop3FramerEvent::AuthResponse(Some(response)),
                    Err(error) => Pop3FramerEvent::Bad(error),
                },
            };
        }
        match Pop3Command::parse(line) {
            Ok(command) => Pop3FramerEvent::Command(command),
            Err(error) => Pop3FramerEvent::Bad(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Events of the framer when the client's bytes arrive in pieces of this size.
    fn hear(framer: &mut Pop3Framer, bytes: &[u8], piece: usize) -> Vec<String> {
        let mut heard = Vec::new();
        for piece in bytes.chunks(piece) {
            let mut at = 0;
            loop {
                let (used, event) = framer.next(&piece[at..]);
                at += used;
                heard.push(match event {
                    Some(Pop3FramerEvent::Command(command)) => {
                        if matches!(command, Pop3Command::Auth { initial_response: None, .. }) {
                            framer.expect_auth_response();
                        }
                        command.name().to_owned()
                    }
                    Some(Pop3FramerEvent::AuthResponse(response)) => {
                        format!("response {response:?}")
                    }
                    Some(Pop3FramerEvent::Bad(error)) => error.to_string(),
                    Some(Pop3FramerEvent::Close) => "close".to_owned(),
                    None => break,
                });
            }
            assert_eq!(at, piece.len());
        }
        heard
    }

    #[test]
    fn a_session_in_any_pieces() {
        let wire =
            b"CAPA\r\nAUTH PLAIN\r\nAHQAdA==\r\nAUTH PLAIN\r\n*\nSTAT\r\nxyzzy\r\n\r\nQUIT\r\n";
        let expected = [
            "CAPA",
            "AUTH",
            "response Some(Secret(4 bytes))",
            "AUTH",
            "response None",
            "STAT",
            "unknown command",
            "unknown command",
            "QUIT",
        ];
        for piece in 1..wire.len() {
            let mut framer = Pop3Framer::new();
            assert_eq!(hear(&mut framer, wire, piece), expected);
            assert!(framer.is_between_commands() && framer.buffer.capacity() == 0);
        }
    }

    #[test]
    fn long_lines_are_refused() {
        let mut framer = Pop3Framer::new();
        let longest = format!("USER {}\r\n", "x".repeat(LINE_LEN_MAX - 7));
        assert_eq!(hear(&mut framer, longest.as_bytes(), 100), ["USER"]);
        let too_long = format!("USER {}\r\nNOOP\r\n", "x".repeat(LINE_LEN_MAX - 6));
        assert_eq!(
            hear(&mut framer, too_long.as_bytes(), 100),
            ["the line is longer than 255 bytes", "NOOP"]
        );
        let auth = format!("auth PLAIN {}\r\nNOOP\r\n", "A".repeat(12_000));
        assert_eq!(hear(&mut framer, auth.as_bytes(), 3), ["AUTH", "NOOP"]);
        let auth = format!("AUTH PLAIN {}\r\nNOOP\r\n", "A".repeat(13_000));
        assert_eq!(
            hear(&mut framer, auth.as_bytes(), 3),
            ["the line is longer than 12288 bytes", "NOOP"]
        );
        let endless = "x".repeat(200_000);
        assert_eq!(
            hear(&mut framer, endless.as_bytes(), 1000),
            ["the line is longer than 255 bytes", "close"]
        );
        assert_eq!(hear(&mut framer, b"\r\nNOOP\r\n", 1000), [""; 0]);
    }

    proptest! {
        #[test]
        fn pieces_do_not_matter(bytes in prop::collection::vec(prop::sample::select(b"auth quit\r\n*=1".to_vec()), 0..400), piece in 1usize..40) {
            let whole = hear(&mut Pop3Framer::new(), &bytes, bytes.len().max(1));
            prop_assert_eq!(hear(&mut Pop3Framer::new(), &bytes, piece), whole);
        }
    }
}
