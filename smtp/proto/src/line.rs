//! Assembles command lines from input chunks of any size.
//!
//! Only `<CR><LF>` ends a line. A bare LF gets an immediate error reply, because the client is
//! waiting for one, but the bytes up to the next `<CR><LF>` are never parsed as a command.

use std::borrow::Cow;

use memchr::memchr;

use crate::limits;

/// Result of reading a line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReceivedLine {
    /// Line without its `<CR><LF>`: printable, without control characters and bare CR or LF. It may contain UTF-8.
    Whole(String),
    /// A rejected line or partial line.
    Bad(LineError),
}

/// Reason why a line is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineError {
    /// A LF without a CR before it.
    BareLf,
    /// A control character, NUL or bare CR.
    Control,
    /// Bytes that are not UTF-8.
    NotUtf8,
    /// Line longer than its command allows.
    TooLong,
    /// Unterminated line longer than [`limits::LINE_DISCARD_MAX`].
    Unterminated,
}

/// Collects one command line.
#[derive(Debug, Default)]
pub(crate) struct LineReader {
    /// Start of the current line, up to the largest limit.
    held: Vec<u8>,
    /// Bytes of the current line that were dropped because it is too long.
    dropped: usize,
    /// True after a bare LF, until the line ends.
    tainted: bool,
}

impl LineReader {
    /// Consumes `input` up to the next LF. Returns the number of bytes, and the line if it is complete. `auth` is true
    /// while a response of an AUTH exchange is awaited.
    pub(crate) fn next(&mut self, input: &[u8], auth: bool) -> (usize, Option<ReceivedLine>) {
        let found = memchr(b'\n', input);
        let taken = found.map_or(input.len(), |at| at + 1);
        self.hold(&input[..taken]);
        if self.held.len() + self.dropped > limits::LINE_DISCARD_MAX {
            self.forget();
            return (taken, Some(ReceivedLine::Bad(LineError::Unterminated)));
        }
        if found.is_none() {
            return (taken, None);
        }
        let line = self.end(auth);
        self.forget();
        (taken, Some(line))
    }

    /// Number of buffered bytes.
    #[cfg(test)]
    pub(crate) fn held(&self) -> usize {
        self.held.len()
    }

    fn hold(&mut self, bytes: &[u8]) {
        let room = limits::AUTH_LINE_MAX.saturating_sub(self.held.len());
        // The last two bytes decide how the line ended, so keep them even for an overlong line.
        if bytes.len() <= room {
            self.held.extend_from_slice(bytes);
            return;
        }
        self.held.extend_from_slice(bytes);
        let excess = self.held.len() - limits::AUTH_LINE_MAX;
        let end = self.held.len() - 2;
        self.held.drain(end - excess..end);
        self.dropped += excess;
    }

    fn forget(&mut self) {
        self.dropped = 0;
        // A session may wait minutes for the next line: free the memory of a long AUTH line.
        if self.held.capacity() > 2 * limits::MAIL_LINE_MAX {
            self.held = Vec::new();
        }
        self.held.clear();
    }

    /// Checks the collected line, which ended in LF.
    fn end(&mut self, auth: bool) -> ReceivedLine {
        let Some(line) = self.held.strip_suffix(b"\r\n") else {
            self.tainted = true;
            return ReceivedLine::Bad(LineError::BareLf);
        };
        if std::mem::take(&mut self.tainted) {
            return ReceivedLine::Bad(LineError::BareLf);
        }
        if self.held.len() + self.dropped > line_max(line, auth) || self.dropped > 0 {
            return ReceivedLine::Bad(LineError::TooLong);
        }
        if line.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') {
            return ReceivedLine::Bad(LineError::Control);
        }
        let text = match std::str::from_utf8(line) {
            Ok(text) => Cow::Borrowed(text),
            // Desktop machines send the HELO name in their system charset, and nothing depends on
            // the name.
            Err(_) if is_hello(line) => String::from_utf8_lossy(line),
            Err(_) => return ReceivedLine::Bad(LineError::NotUtf8),
        };
        // RFC 5321 §4.1.1: white space before the line end is tolerated.
        ReceivedLine::Whole(text.trim_end_matches([' ', '\t']).to_owned())
    }
}

fn is_hello(line: &[u8]) -> bool {
    let verb = line.get(..5).unwrap_or_default().to_ascii_uppercase();
    matches!(verb.as_slice(), b"EHLO " | b"HELO " | b"LHLO ")
}

/// Maximum length of this line, including `<CR><LF>`.
fn line_max(line: &[u8], auth: bool) -> usize {
    let verb = line.get(..4).unwrap_or_default();
    if auth || verb.eq_ignore_ascii_case(b"AUTH") {
        limits::AUTH_LINE_MAX
    } else if verb.eq_ignore_ascii_case(b"MAIL") {
        limits::MAIL_LINE_MAX
    } else if verb.eq_ignore_ascii_case(b"RCPT") {
        limits::RCPT_LINE_MAX
    } else {
        limits::COMMAND_LINE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(input: &[u8], step: usize) -> Vec<ReceivedLine> {
        let mut reader = LineReader::default();
        let mut found = Vec::new();
        for piece in input.chunks(step) {
            let mut rest = piece;
            while !rest.is_empty() {
                let (taken, line) = reader.next(rest, false);
                rest = &rest[taken..];
                found.extend(line);
                assert!(reader.held() <= limits::AUTH_LINE_MAX);
            }
        }
        found
    }

    fn whole(text: &str) -> ReceivedLine {
        ReceivedLine::Whole(text.to_owned())
    }

    #[test]
    fn ends_only_in_crlf() {
        use LineError::{BareLf, Control, NotUtf8};
        let input = b"NOOP\r\nNOOP \t\r\nA\nRSET\r\nNOOP\r\nA\rB\r\nA\0\r\n\xff\r\n\r\nQUIT\r\n";
        let expected = [
            whole("NOOP"),
            whole("NOOP"),
            ReceivedLine::Bad(BareLf),
            // Bytes behind a bare LF are not read as a command.
            ReceivedLine::Bad(BareLf),
            whole("NOOP"),
            ReceivedLine::Bad(Control),
            ReceivedLine::Bad(Control),
            ReceivedLine::Bad(NotUtf8),
            whole(""),
            whole("QUIT"),
        ];
        for step in 1..=input.len() {
            assert_eq!(lines(input, step), expected, "in pieces of {step}");
        }
    }

    #[test]
    fn a_greeting_may_come_in_any_charset() {
        let found = lines(b"ehlo M\xdcLLER-PC\r\nMAIL M\xdc\r\n", 100);
        let expected = [whole("ehlo M\u{fffd}LLER-PC"), ReceivedLine::Bad(LineError::NotUtf8)];
        assert_eq!(found, expected);
    }

    #[test]
    fn each_command_has_its_limit() {
        for (verb, max) in [
            ("NOOP", limits::COMMAND_LINE_MAX),
            ("mail", limits::MAIL_LINE_MAX),
            ("RCPT", limits::RCPT_LINE_MAX),
            ("AUTH", limits::AUTH_LINE_MAX),
        ] {
            let longest = format!("{verb} {}", "x".repeat(max - 7));
            let longer = format!("{longest}x");
            let input = format!("{longest}\r\n{longer}\r\nNOOP\r\n");
            for step in [1, 7, 511, 4096, 100_000] {
                assert_eq!(
                    lines(input.as_bytes(), step),
                    [whole(&longest), ReceivedLine::Bad(LineError::TooLong), whole("NOOP")],
                    "{verb} in pieces of {step}"
                );
            }
        }
    }

    #[test]
    fn an_endless_line_costs_little() {
        let input = vec![b'x'; limits::LINE_DISCARD_MAX + 10];
        assert_eq!(lines(&input, 1000), [ReceivedLine::Bad(LineError::Unterminated)]);
    }
}
