//! Finds the boundaries of messages in a stream.
//!
//! `Content-Length` is trusted if it points to a separator or the end of the file: Dovecot does not
//! quote `From ` lines in a body. Otherwise a separator needs a date, and an empty line before it or
//! a header field after it.

use std::{fmt, io, io::Read};

use super::{
    EXPORT_FIELD,
    separator::{self, Origin, starts_with_field},
};

/// Number of bytes read from the stream at a time.
const READ_BYTES: u64 = 256 << 10;

/// Maximum length of a line that is examined as a whole; longer ones are handled in pieces.
/// RFC 5322 §2.1.1 allows 1,000 bytes.
const LINE_BYTES_MAX: usize = 4 << 10;

/// Iterator over the messages of an mbox. Its buffer grows to the size of the largest message, or
/// of the largest `Content-Length` within the limit.
pub struct Splitter<R> {
    input: R,
    buffer: Vec<u8>,
    /// Start of the unconsumed bytes in the buffer. Other positions are relative to it.
    start: usize,
    /// Offset of the unconsumed bytes in the stream.
    offset: u64,
    is_at_end: bool,
    /// Error that ended the input, reported with the message that it cut off.
    error: Option<io::Error>,
    message_bytes_max: usize,
    /// True if the first separator has no date, in which case later separators need no date either.
    is_undated: bool,
}

/// Message as it is in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawMessage {
    /// Offset of the separator in the stream.
    pub offset: u64,
    /// Separator line, with its ending.
    pub separator: Vec<u8>,
    /// Bytes after the separator, without the final empty line.
    pub content: Vec<u8>,
    /// True if `Content-Length` was correct, so `From ` lines in the body are not quoted.
    pub has_length: bool,
}

/// Failure to read the message at an offset.
#[derive(Debug)]
pub enum SplitError {
    /// The message exceeds the size limit. Reading continues with the next message.
    TooLarge(u64),
    /// The stream failed, and the rest is lost.
    Read(u64, io::Error),
}

impl fmt::Display for SplitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SplitError::TooLarge(offset) => write!(f, "the message at byte {offset} is too large"),
            SplitError::Read(offset, error) => {
                write!(f, "cannot read the messages from byte {offset} on: {error}")
            }
        }
    }
}

impl<R: Read> Splitter<R> {
    /// Starts reading an mbox, which may be empty.
    ///
    /// # Errors
    /// Returns the reason why the stream is not an mbox.
    pub fn new(input: R, message_bytes_max: usize) -> Result<Splitter<R>, &'static str> {
        let mut splitter = Splitter {
            input,
            buffer: Vec::new(),
            start: 0,
            offset: 0,
            is_at_end: false,
            error: None,
            message_bytes_max,
            is_undated: false,
        };
        let head = splitter.peek(0, LINE_BYTES_MAX);
        let text = head
            .strip_prefix(b"\xef\xbb\xbf")
            .unwrap_or(head)
            .trim_ascii_start();
        if !text.starts_with(b"From ") && (!text.is_empty() || head.len() == LINE_BYTES_MAX) {
            return Err(describe(head));
        }
        let skipped = head.len() - text.len();
        splitter.consume(skipped);
        let first = splitter.line(0);
        if first.trim_ascii_end().contains(&b'\r') {
            return Err("the file has bare CR line endings; convert it with tr '\\r' '\\n'");
        }
        splitter.is_undated = separator::date(first).is_none() && first.trim_ascii() != b"From";
        Ok(splitter)
    }

    /// Returns `len` bytes starting at `at`, or fewer at the end of the stream.
    fn peek(&mut self, at: usize, len: usize) -> &[u8] {
        while self.buffer.len() - self.start < at + len && !self.is_at_end {
            // Waiting until half is consumed keeps the time for moving bytes linear.
            if self.start >= self.buffer.len() / 2 {
                self.buffer.drain(..self.start);
                self.start = 0;
            }
            let read = (&mut self.input)
                .take(READ_BYTES)
                .read_to_end(&mut self.buffer);
            self.is_at_end = !matches!(read, Ok(1..));
            self.error = read.err();
        }
        let rest = self.buffer.get(self.start + at..).unwrap_or_default();
        &rest[..len.min(rest.len())]
    }

    fn line(&mut self, at: usize) -> &[u8] {
        let text = self.peek(at, LINE_BYTES_MAX);
        &text[..memchr::memchr(b'\n', text).map_or(text.len(), |end| end + 1)]
    }

    fn consume(&mut self, len: usize) {
        self.start += len;
        self.offset += len as u64;
    }

    /// True if the line at `at` starts a message.
    fn is_separator(&mut self, at: usize, follows_empty_line: bool) -> bool {
        let line = self.line(at);
        if !line.starts_with(b"From ") {
            return false;
        }
        let (has_date, is_bare) = (
            separator::date(line).is_some(),
            matches!(line.trim_ascii(), b"From" | b"From -"),
        );
        let (len, needs_no_date) = (line.len(), is_bare || self.is_undated);
        let next = self.line(at + len);
        // Thunderbird omits the empty line after some messages.
        let is_thunderbird =
            next.starts_with(b"X-Mozilla-Status:") || next.starts_with(b"X-Account-Key:");
        (follows_empty_line || is_thunderbird)
            && (has_date || (needs_no_date && starts_with_field(next)))
    }

    /// True if the line at `at` is a dated `From ` line before a header. Netscape writes no empty
    /// line between messages, and concatenated files may lack it.
    fn precedes_header(&mut self, at: usize) -> bool {
        let line = self.line(at);
        let is_dated = line.starts_with(b"From ") && separator::date(line).is_some();
        let next = at + line.len();
        is_dated && starts_with_field(self.line(next))
    }

    /// Returns the ends of the message and of the empty line after it, if `Content-Length` is right.
    fn declared_end(&mut self) -> Option<(usize, usize)> {
        let (mut at, mut length, mut starts_line) = (0, None, true);
        let bytes_max = self.message_bytes_max;
        loop {
            let line = self.line(at);
            at += line.len();
            if line.is_empty()
                || at > bytes_max
                || line.starts_with(EXPORT_FIELD)
                || line.starts_with(b"From ")
            {
                return None;
            }
            if starts_line && is_empty_line(line) {
                break;
            }
            if let Some((name, value)) = line.split_at_checked(15)
                && starts_line
                && name.eq_ignore_ascii_case(b"Content-Length:")
            {
                length = str::from_utf8(value)
                    .ok()
                    .and_then(|value| value.trim().parse::<usize>().ok());
            }
            starts_line = line.ends_with(b"\n");
        }
        let mut end = at.checked_add(length?).filter(|end| *end <= bytes_max)?;
        let mut next = end;
        let mut starts_line = self.peek(end - 1, 1).first()? == &b'\n';
        // Some programs do not count the last line ending.
        for _ in 0..2 {
            let line = self.line(next);
            if is_empty_line(line) {
                (end, next, starts_line) = (next, next + line.len(), true);
            }
        }
        let is_right = self.line(next).is_empty() || (starts_line && self.is_separator(next, true));
        is_right.then_some((end, next))
    }

    /// Returns the ends of the message and of the empty line after it. A message that is too large
    /// is consumed in part.
    fn find_end(&mut self) -> (usize, usize) {
        let (mut end, mut at, mut starts_line) = (0, 0, true);
        // Some gateways leave a second `From ` line in the header.
        let mut is_in_body = false;
        loop {
            let line = self.line(at);
            let (len, is_empty, is_whole) =
                (line.len(), is_empty_line(line), line.ends_with(b"\n"));
            let starts_message = starts_line
                && line.starts_with(b"F")
                && (self.is_separator(at, end < at) || (is_in_body && self.precedes_header(at)));
            if len == 0 || starts_message {
                return (end, at);
            }
            is_in_body |= starts_line && is_empty;
            end = if starts_line && is_empty {
                at
            } else {
                at + len
            };
            (at, starts_line) = (at + len, is_whole);
            if end > self.message_bytes_max {
                self.consume(end);
                (end, at) = (0, at - end);
            }
        }
    }
}

impl<R: Read> Iterator for Splitter<R> {
    type Item = Result<RawMessage, SplitError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (offset, separator) = (self.offset, self.line(0).to_vec());
        self.consume(separator.len());
        let content_offset = self.offset;
        // Takeout writes no `Content-Length`, so any such field is the sender's.
        let may_have_length = separator::origin(&separator) != Origin::Takeout;
        let declared = may_have_length.then(|| self.declared_end()).flatten();
        let (end, next) = declared.unwrap_or_else(|| self.find_end());
        let content = (self.offset == content_offset).then(|| self.peek(0, end).to_vec());
        self.consume(next);
        if self.line(0).is_empty()
            && let Some(error) = self.error.take()
        {
            return Some(Err(SplitError::Read(offset, error)));
        }
        if separator.is_empty() {
            return None;
        }
        let message = content.map(|content| RawMessage {
            offset,
            separator,
            content,
            has_length: declared.is_some(),
        });
        Some(message.ok_or(SplitError::TooLarge(offset)))
    }
}

fn is_empty_line(line: &[u8]) -> bool {
    matches!(line, b"\n" | b"\r\n")
}

/// Describes a file that does not start with a separator.
fn describe(head: &[u8]) -> &'static str {
    match head {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "the file is UTF-16; save it as UTF-8",
        [b'P', b'K', 3, 4, ..] => "the file is a ZIP archive; unpack it first",
        [b'!', b'B', b'D', b'N', ..] => {
            "the file is an Outlook data file; convert it to mbox files first"
        }
        _ if head.get(257..262) == Some(b"ustar") => "the file is a tar archive; unpack it first",
        _ if starts_with_field(head) => {
            "the file looks like a single message; put it in a directory `new`, and import that directory's parent as a Maildir"
        }
        _ => "the file is not an mbox: it does not start with `From `",
    }
}
