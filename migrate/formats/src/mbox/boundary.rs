//! Classifies a `From ` line by its form and its surroundings.

use super::{
    needs_quoting,
    separator::{self, Origin, starts_with_field},
};
use crate::line_endings::lines;

/// Number of bytes from the start of a line that are needed to classify it.
pub(crate) const LOOKAHEAD_BYTES: usize = 16 << 10;

/// Fields that a message has once, and that gateways do not prepend.
const AUTHOR_FIELDS: [&str; 5] = ["From:", "To:", "Date:", "Subject:", "Message-ID:"];

/// Starts of other field names that tell a header from prose with a colon.
const OTHER_FIELDS: [&str; 6] =
    ["Received:", "Return-Path:", "Delivered-To:", "MIME-", "Content-", "X-"];

/// Class of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Boundary {
    Separator,
    /// A separator, except that no empty line precedes it.
    Unspaced,
    /// A line with only some marks of a separator.
    Irregular,
    Text,
}

/// Place of a line in the message before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// Above the author's fields, where some gateways leave a second `From ` line.
    Trace,
    Header,
    Body,
    AfterEmptyLine,
}

impl Position {
    /// Returns the position of the line after `line`.
    pub(super) fn after(self, line: &[u8]) -> Position {
        match self {
            _ if is_empty_line(line) => Position::AfterEmptyLine,
            Position::AfterEmptyLine => Position::Body,
            Position::Trace if starts_with_any(line, &AUTHOR_FIELDS) => Position::Header,
            same => same,
        }
    }
}

/// Form of a `From ` line.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Style {
    is_dated: bool,
    is_thunderbird: bool,
    /// True for the first line of `git format-patch`, which people also paste into messages.
    is_patch: bool,
}

impl Style {
    pub(super) fn of(line: &[u8]) -> Style {
        Style {
            is_dated: separator::has_timestamp(line),
            is_thunderbird: separator::origin(line) == Origin::Thunderbird,
            is_patch: line.trim_ascii_end().ends_with(b" Mon Sep 17 00:00:00 2001"),
        }
    }
}

/// Classifies the first line of `text`. `first` is the style of the file's first separator.
pub(super) fn classify(text: &[u8], position: Position, first: Style) -> Boundary {
    let (line, rest) = split_line(text);
    // RFC 5322 §4.5.2 allows a space before the colon of the From field.
    let envelope = line.strip_prefix(b"From ").map(<[u8]>::trim_ascii);
    let Some(envelope) = envelope.filter(|envelope| !envelope.starts_with(b":")) else {
        return Boundary::Text;
    };
    let style = Style::of(line);
    let header = if style.is_dated { skip_envelope(rest) } else { rest };
    let (has_field, has_header) = (starts_with_field(header), starts_with_header(header));
    let has_sender = separator::has_sender(line);
    let is_dated = style.is_dated && (has_sender || has_header || separator::date(line).is_some());
    // Netscape and Thunderbird omit the empty line after some messages.
    let is_spaced = position == Position::AfterEmptyLine
        || starts_with_any(rest, &["X-Mozilla-Status:", "X-Account-Key:"])
        || (is_dated && style.is_thunderbird && first.is_thunderbird);
    if !has_field {
        let next = rest.trim_ascii_start();
        let is_empty = next.is_empty() || is_dated_from(split_line(next).0);
        return match is_dated && is_spaced {
            true if is_empty => Boundary::Separator,
            true => Boundary::Irregular,
            false => Boundary::Text,
        };
    }
    let is_one_word = !envelope.contains(&b' ');
    let needs_no_date = !first.is_dated && !first.is_thunderbird;
    let is_regular = (is_dated && (first.is_patch || !style.is_patch))
        || matches!(envelope, b"" | b"-")
        || (needs_no_date && (is_one_word || (has_sender && has_header)));
    match position {
        _ if is_regular && is_spaced => Boundary::Separator,
        Position::Trace => Boundary::Text,
        Position::Body if is_regular && is_dated => Boundary::Unspaced,
        _ if is_dated || has_header => Boundary::Irregular,
        _ if is_spaced && (has_sender || needs_no_date) => Boundary::Irregular,
        _ => Boundary::Text,
    }
}

/// Finds a dated `From ` within a line, as after a truncated message, or where files were
/// concatenated without a final line ending or with a byte order mark.
pub(super) fn find_within(line: &[u8]) -> Option<usize> {
    let at = memchr::memrchr_iter(b'F', line).find(|at| line[*at..].starts_with(b"From "))?;
    let (before, rest) = line.split_at(at);
    let is_text = |byte: &u8| byte.is_ascii_alphanumeric() || !byte.is_ascii();
    let is_attached = !before.last()?.is_ascii_whitespace() && before.iter().any(is_text);
    (is_attached && is_dated_from(rest)).then_some(at)
}

/// True if the text starts like a message, with or without a `From ` line.
pub(crate) fn starts_like_mail(text: &[u8]) -> bool {
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    starts_with_header(skip_envelope(text.trim_ascii_start()))
}

pub(super) fn is_empty_line(line: &[u8]) -> bool {
    matches!(line, b"\n" | b"\r\n")
}

/// True if the text starts with one of the prefixes, in any letter case.
pub(super) fn starts_with_any(text: &[u8], prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| {
        let start = text.get(..prefix.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
    })
}

fn starts_with_header(text: &[u8]) -> bool {
    starts_with_field(text)
        && lines(text)
            .take_while(|line| starts_with_field(line) || starts_with_any(line, &[" ", "\t"]))
            .any(|line| {
                starts_with_any(line, &AUTHOR_FIELDS) || starts_with_any(line, &OTHER_FIELDS)
            })
}

/// Skips the `From ` line of an earlier delivery, which may be quoted.
fn skip_envelope(text: &[u8]) -> &[u8] {
    let (line, rest) = split_line(text);
    match needs_quoting(line) {
        true => rest,
        false => text,
    }
}

fn is_dated_from(line: &[u8]) -> bool {
    line.starts_with(b"From ") && separator::has_timestamp(line)
}

fn split_line(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(lines(text).next().map_or(0, <[u8]>::len))
}
