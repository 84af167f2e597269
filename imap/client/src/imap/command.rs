//! Encoding of commands. imap-codec cannot express ACL and Gmail commands, or a message with NUL.

use mailrook_types::{Date, Uid, UidSet};

use super::InternalDate;
use crate::{ClientError, Result};

/// Longest UID set in one command. RFC 7162 §4 recommends lines of at most 8,192 bytes.
const UID_SET_BYTES_MAX: usize = 4000;

/// A command without its tag and line end.
pub(super) struct Command<'a> {
    /// Each literal, after the text that precedes it.
    pub(super) literals: Vec<(Vec<u8>, &'a [u8])>,
    /// The text after the last literal.
    pub(super) tail: Vec<u8>,
}

impl<'a> Command<'a> {
    pub(super) fn new(text: &str) -> Command<'a> {
        Command { literals: Vec::new(), tail: text.into() }
    }

    /// Appends text as it is.
    pub(super) fn raw(mut self, text: &str) -> Command<'a> {
        self.tail.extend_from_slice(text.as_bytes());
        self
    }

    /// Appends a space and a string.
    pub(super) fn argument(self, bytes: &'a [u8]) -> Command<'a> {
        self.raw(" ").string(bytes)
    }

    /// Appends a string: quoted if possible, otherwise a literal (RFC 9051 §4.3).
    pub(super) fn string(mut self, bytes: &'a [u8]) -> Command<'a> {
        if !bytes.iter().all(|byte| (b' '..=b'~').contains(byte)) {
            return self.literal(bytes);
        }
        self.tail.push(b'"');
        for byte in bytes {
            if matches!(byte, b'"' | b'\\') {
                self.tail.push(b'\\');
            }
            self.tail.push(*byte);
        }
        self.raw("\"")
    }

    pub(super) fn literal(mut self, bytes: &'a [u8]) -> Command<'a> {
        self.literals.push((std::mem::take(&mut self.tail), bytes));
        self
    }
}

/// Formats a list of flags, each of which must be an atom after an optional backslash.
pub(super) fn flag_list(flags: &[String]) -> Result<String> {
    for flag in flags {
        let name = flag.strip_prefix('\\').unwrap_or(flag);
        if name.is_empty() || name.contains(|c: char| c.is_control() || " (){\"\\".contains(c)) {
            return Err(ClientError::invalid(format!("invalid flag {flag:?}")));
        }
    }
    Ok(format!("({})", flags.join(" ")))
}

/// Formats a `date-time` (RFC 9051 §9), without its quotes.
pub(crate) fn date_time(date: InternalDate) -> String {
    let local = date.time.as_secs() + i64::from(date.zone_minutes) * 60;
    let day = Date::from_days_since_epoch(local.div_euclid(86_400));
    let (second, zone) = (local.rem_euclid(86_400), date.zone_minutes.unsigned_abs());
    format!(
        "{:02}-{}-{:04} {:02}:{:02}:{:02} {}{:02}{:02}",
        day.day(),
        day.month_name(),
        day.year(),
        second / 3600,
        second / 60 % 60,
        second % 60,
        if date.zone_minutes < 0 { '-' } else { '+' },
        zone / 60,
        zone % 60
    )
}

/// Formats a set in pieces that each fit into a command. With `open_end`, a range up to
/// [`Uid::MAX`] ends in `*`, because some servers read UIDs as signed numbers. That always matches
/// the last message (RFC 9051 §6.4.9), so `open_end` is only for read-only commands.
pub(super) fn uid_set_pieces(uids: &UidSet, open_end: bool) -> Vec<String> {
    let mut pieces: Vec<String> = Vec::new();
    for range in uids.ranges() {
        let text = match range.into_inner() {
            (first, last) if first == last => first.to_string(),
            (first, last) if open_end && last == Uid::MAX => format!("{first}:*"),
            (first, last) => format!("{first}:{last}"),
        };
        match pieces.last_mut() {
            Some(piece) if piece.len() + text.len() < UID_SET_BYTES_MAX => {
                piece.push(',');
                piece.push_str(&text);
            }
            _ => pieces.push(text),
        }
    }
    pieces
}
