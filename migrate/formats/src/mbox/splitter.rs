//! Finds the boundaries of messages in a stream.
//!
//! `Content-Length` is trusted if it points to a separator or the end of the file: Dovecot does not
//! quote `From ` lines in a body. Otherwise each `From ` line is classified, and the doubtful ones
//! are recorded in a [`Survey`].

use std::{fmt, io, io::Read};

use super::{
    EXPORT_FIELD,
    ambiguity::{AmbiguousFrom, Overrides, Survey},
    boundary::{self, Boundary, LOOKAHEAD_BYTES, Position, Style, is_empty_line},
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
    /// Number of the line in which the unconsumed bytes start.
    line_number: u64,
    /// Style of the first separator.
    style: Style,
    overrides: Overrides,
    survey: Survey,
}

/// Message as it is in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawMessage {
    /// Offset of the separator in the stream.
    pub offset: u64,
    /// Line number of the separator, from 1.
    pub line_number: u64,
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
            line_number: 1,
            style: Style::default(),
            overrides: Overrides::default(),
            survey: Survey::default(),
        };
        let head = splitter.peek(0, LINE_BYTES_MAX);
        let text = head.strip_prefix(b"\xef\xbb\xbf").unwrap_or(head).trim_ascii_start();
        if !text.starts_with(b"From ") && (!text.is_empty() || head.len() == LINE_BYTES_MAX) {
            return Err(describe(head));
        }
        let skipped = head.len() - text.len();
        splitter.consume(skipped);
        let first = splitter.line(0);
        if first.trim_ascii_end().contains(&b'\r') {
            return Err("the file has bare CR line endings; convert it with tr '\\r' '\\n'");
        }
        splitter.style = Style::of(first);
        Ok(splitter)
    }

    /// Reads the whole stream to find its ambiguous lines.
    pub fn survey(mut self) -> Survey {
        self.by_ref().for_each(drop);
        self.survey
    }

    /// Gives a meaning to the ambiguous lines that a survey of the same stream has found.
    #[must_use]
    pub fn with_meaning(self, meaning: AmbiguousFrom, survey: &Survey) -> Splitter<R> {
        let overrides = survey.overrides(meaning);
        Splitter { overrides, ..self }
    }

    /// Returns `len` bytes starting at `at`, or fewer at the end of the stream.
    fn peek(&mut self, at: usize, len: usize) -> &[u8] {
        while self.buffer.len() - self.start < at + len && !self.is_at_end {
            // Waiting until half is consumed keeps the time for moving bytes linear.
            if self.start >= self.buffer.len() / 2 {
                self.buffer.drain(..self.start);
                self.start = 0;
            }
            let read = (&mut self.input).take(READ_BYTES).read_to_end(&mut self.buffer);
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
        let lines = memchr::memchr_iter(b'\n', self.peek(0, len)).count();
        self.line_number += lines as u64;
        self.start += len;
        self.offset += len as u64;
    }

    fn classify(&mut self, at: usize, position: Position) -> Boundary {
        let style = self.style;
        boundary::classify(self.peek(at, LOOKAHEAD_BYTES), position, style)
    }

    /// True if a line of this class starts a message. Records the line if that is in doubt.
    fn splits_at(&mut self, class: Boundary, line_number: u64) -> bool {
        match class {
            Boundary::Separator => true,
            Boundary::Text => false,
            Boundary::Unspaced => {
                self.survey.unspaced.add(line_number);
                !self.overrides.joins_unspaced
            }
            Boundary::Irregular => {
                self.survey.irregular.add(line_number);
                self.overrides.splits_irregular
            }
        }
    }

    /// True if the message that ends at `end` contains possible separators, which are recorded.
    fn encloses_separator(&mut self, end: usize) -> bool {
        let (mut at, mut number, mut position) = (0, self.line_number, Position::Trace);
        let (mut starts_line, mut is_found) = (true, false);
        while at < end {
            let line = self.line(at);
            let (len, is_whole, next) = (line.len(), line.ends_with(b"\n"), position.after(line));
            if starts_line {
                if line.starts_with(b"From ") && self.classify(at, position) != Boundary::Text {
                    self.survey.enclosed.add(number);
                    is_found = true;
                }
                position = next;
            }
            (at, starts_line) = (at + len, is_whole);
            number += u64::from(is_whole);
        }
        is_found
    }

    /// Returns the ends of the message and of the empty line after it, if `Content-Length` is right.
    fn declared_end(&mut self) -> Option<(usize, usize)> {
        let (mut at, mut length, mut starts_line) = (0, None, true);
        let (bytes_max, mut is_from_writer) = (self.message_bytes_max, false);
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
                length =
                    str::from_utf8(value).ok().and_then(|value| value.trim().parse::<usize>().ok());
            }
            // Dovecot and mutt write these fields, and replace the sender's length with their own.
            is_from_writer |= starts_line && boundary::starts_with_any(line, &["X-UID:", "Lines:"]);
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
        let is_right = self.line(next).is_empty()
            || (starts_line && self.classify(next, Position::AfterEmptyLine) != Boundary::Text);
        let is_doubtful = is_right && !is_from_writer && self.encloses_separator(end);
        let is_overridden = is_doubtful && self.overrides.splits_enclosed;
        (is_right && !is_overridden).then_some((end, next))
    }

    /// Returns the ends of the message and of the empty line after it. A message that is too large
    /// is consumed in part.
    fn find_end(&mut self) -> (usize, usize) {
        let (mut end, mut at, mut starts_line) = (0, 0, true);
        let (mut number, mut position, mut is_export) = (self.line_number, Position::Trace, false);
        loop {
            let line = self.line(at);
            let (len, is_empty, is_whole) =
                (line.len(), is_empty_line(line), line.ends_with(b"\n"));
            is_export |= line.starts_with(EXPORT_FIELD);
            let (next, within) = (position.after(line), boundary::find_within(line));
            let class = match starts_line && line.starts_with(b"From ") {
                true => self.classify(at, position),
                false => Boundary::Text,
            };
            if len == 0 || self.splits_at(class, number) {
                return (end, at);
            }
            // An export may have any content, and its manifest reveals merged messages.
            if let Some(within) = within.filter(|_| !is_export)
                && boundary::starts_like_mail(self.peek(at + within, LOOKAHEAD_BYTES))
                && self.splits_at(Boundary::Irregular, number)
            {
                return (at + within, at + within);
            }
            if starts_line {
                position = next;
            }
            number += u64::from(is_whole);
            end = if starts_line && is_empty { at } else { at + len };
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
        let line_number = self.line_number;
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
            self.survey.has_read_error = true;
            return Some(Err(SplitError::Read(offset, error)));
        }
        if separator.is_empty() {
            return None;
        }
        self.survey.messages += 1;
        self.survey.lacks_length |= declared.is_none();
        // A declared length may have taken in the writer's empty line.
        let ends_empty = |text: &[u8]| text.ends_with(b"\n\n") || text.ends_with(b"\n\r\n");
        self.survey.ends_with_empty_line = end < next || content.as_deref().is_some_and(ends_empty);
        let message = content.map(|content| RawMessage {
            offset,
            line_number,
            separator,
            content,
            has_length: declared.is_some(),
        });
        Some(message.ok_or(SplitError::TooLarge(offset)))
    }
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
