//! Parses address lists (RFC 5322 §3.4, obsolete forms §4.4) into the form of RFC 9051 §7.5.2:
//! undecoded, with group markers.
//!
//! Parsing never fails. As in Dovecot, a missing domain or local part becomes `MISSING_DOMAIN` or
//! `MISSING_MAILBOX`, because an absent one would denote a group. A comment after a bare address is
//! its display name.

use mailrook_types::HeaderAddress;

use crate::{
    limits::ADDRESSES_MAX,
    token::{FieldCursor, unescaped},
};

const MISSING_MAILBOX: &[u8] = b"MISSING_MAILBOX";
const MISSING_DOMAIN: &[u8] = b"MISSING_DOMAIN";

/// Parses a field value into at most [`ADDRESSES_MAX`] addresses. The start and end of a group are
/// entries without a host.
pub fn parse_address_list(value: &[u8]) -> Vec<HeaderAddress> {
    let mut out = Vec::new();
    parse_addresses(value, &mut out, &mut { ADDRESSES_MAX });
    out
}

/// Appends at most `budget` addresses from `value` to `out`, and decrements `budget` accordingly.
pub(crate) fn parse_addresses(value: &[u8], out: &mut Vec<HeaderAddress>, budget: &mut usize) {
    let mut list =
        AddressListParser { cursor: FieldCursor::new(value), out, budget, in_group: false };
    while *list.budget > 0 && list.parse_next() {}
    list.end_group();
}

struct AddressListParser<'a, 'o> {
    cursor: FieldCursor<'a>,
    out: &'o mut Vec<HeaderAddress>,
    budget: &'o mut usize,
    in_group: bool,
}

/// Phrase in an address list: the words before a special character.
#[derive(Default)]
struct Phrase {
    text: Vec<u8>,
    words: usize,
    /// Last comment among the words.
    comment: Option<Vec<u8>>,
}

impl AddressListParser<'_, '_> {
    /// Reads up to the next comma, semicolon or group. Returns false at the end.
    fn parse_next(&mut self) -> bool {
        let (comment, _) = self.cursor.skip_cfws();
        let Some(byte) = self.cursor.peek() else {
            return false;
        };
        match byte {
            b',' | b'>' => self.cursor.advance(),
            b';' => {
                self.cursor.advance();
                self.end_group();
            }
            _ => {
                let phrase = self.parse_phrase(comment);
                self.parse_member(phrase);
            }
        }
        true
    }

    /// Parses the rest of a list member. The character after the phrase shows whether it is a
    /// display name, a group name or a local part.
    fn parse_member(&mut self, phrase: Phrase) {
        match self.cursor.peek() {
            Some(b'<') => self.parse_angle_address(phrase.text),
            Some(b'@') => self.parse_bare_address(phrase),
            Some(b':') => {
                self.cursor.advance();
                self.end_group();
                self.push(None, Some(phrase.text), None);
                self.in_group = true;
            }
            _ if phrase.words > 1 => self.push(Some(phrase.text), None, Some(Vec::new())),
            // `root (Cron Daemon)`: the comment is the display name, as after a complete address.
            _ if phrase.words == 1 => {
                self.push(phrase.comment, Some(phrase.text), Some(Vec::new()));
            }
            _ => {}
        }
    }

    /// Parses words, quoted strings and dots, collapsing white space to single spaces.
    fn parse_phrase(&mut self, comment: Option<&[u8]>) -> Phrase {
        let mut phrase = Phrase::default();
        let mut spaced = false;
        let mut comment = comment.map(<[u8]>::to_vec);
        loop {
            match self.cursor.peek() {
                None | Some(b'<' | b'@' | b',' | b';' | b':' | b'>') => break,
                Some(b' ' | b'\t' | b'\r' | b'\n' | b'(' | 0) => {
                    comment = self.cursor.skip_cfws().0.map(<[u8]>::to_vec).or(comment);
                    spaced = true;
                    continue;
                }
                Some(_) => {}
            }
            if spaced && !phrase.text.is_empty() {
                phrase.text.push(b' ');
            }
            if spaced || phrase.words == 0 {
                phrase.words += 1;
            }
            spaced = false;
            if self.cursor.peek() == Some(b'"') {
                self.cursor.quoted_string(&mut phrase.text);
            } else {
                phrase.text.extend_from_slice(self.cursor.take_until(is_phrase_end));
            }
        }
        let comment = comment.map(|text| unescaped(&text));
        // `(Full Name) <user@host>`: the comment is the only name.
        if phrase.words == 0 && self.cursor.peek() == Some(b'<') {
            phrase.text = comment.unwrap_or_default();
        } else {
            phrase.comment = comment.filter(|text| !text.is_empty());
        }
        phrase
    }

    /// Parses `local@domain`. It may be followed by a comment with the display name, or be itself
    /// the display name before `<…>`.
    fn parse_bare_address(&mut self, phrase: Phrase) {
        self.cursor.advance();
        let host = self.parse_domain();
        let (comment, _) = self.cursor.skip_cfws();
        if self.cursor.peek() == Some(b'<') {
            let mut name = phrase.text;
            name.push(b'@');
            name.extend_from_slice(&host);
            return self.parse_angle_address(name);
        }
        let name = comment.map(unescaped);
        self.push(name, Some(without_space_at_dots(&phrase.text)), Some(host));
        self.skip_member();
    }

    /// Parses `<route:local@domain>` and drops the source route, which envelopes omit
    /// (RFC 9051 §7.5.2).
    fn parse_angle_address(&mut self, name: Vec<u8>) {
        while self.cursor.skip_byte(b'<') {}
        self.cursor.skip_cfws();
        if self.cursor.peek() == Some(b'@') {
            self.cursor.skip_to(|byte| matches!(byte, b':' | b'>'));
            self.cursor.skip_byte(b':');
            self.cursor.skip_cfws();
        }
        let mut local = Vec::new();
        let mut spaced = false;
        while let Some(byte) = self.cursor.peek() {
            match byte {
                b'@' | b'>' | b'<' => break,
                b'"' => self.cursor.quoted_string(&mut local),
                b' ' | b'\t' | b'\r' | b'\n' | b'(' | 0 => {
                    spaced |= !local.is_empty();
                    self.cursor.skip_cfws();
                    continue;
                }
                _ => {
                    if std::mem::take(&mut spaced) {
                        local.push(b' ');
                    }
                    // Inside angle brackets, colons and commas do not start another address.
                    let text = self.cursor.take_until(|byte| {
                        matches!(
                            byte,
                            b'@' | b'>' | b'<' | b'"' | b' ' | b'\t' | b'\r' | b'\n' | b'(' | 0
                        )
                    });
                    local.extend_from_slice(text);
                }
            }
        }
        let host = if self.cursor.skip_byte(b'@') { self.parse_domain() } else { Vec::new() };
        let name = (!name.is_empty()).then_some(name);
        self.push(name, Some(without_space_at_dots(&local)), Some(host));
        self.cursor.skip_to(|byte| matches!(byte, b'>' | b',' | b';'));
        self.cursor.skip_byte(b'>');
        self.skip_member();
    }

    /// Parses a domain or domain literal, dropping the obsolete white space and comments around
    /// dots.
    fn parse_domain(&mut self) -> Vec<u8> {
        let mut host = Vec::new();
        loop {
            let spaced = self.cursor_at_space() && !host.is_empty() && !host.ends_with(b".");
            if self.cursor_at_space() {
                let before = self.cursor.position();
                self.cursor.skip_cfws();
                if spaced && self.cursor.peek() != Some(b'.') {
                    // A comment after an address is its display name; leave it for the caller.
                    self.cursor.seek(before);
                    return host;
                }
                continue;
            }
            match self.cursor.peek() {
                Some(b'[') => {
                    host.extend(
                        self.cursor.take_until(|byte| matches!(byte, b']' | b'\r' | b'\n' | 0)),
                    );
                    if self.cursor.skip_byte(b']') {
                        host.push(b']');
                    }
                    return host;
                }
                None | Some(b',' | b';' | b'>' | b'<' | b':' | b'"' | b'\\') => return host,
                Some(b'@') => {
                    // Not a valid domain; keep it verbatim.
                    host.push(b'@');
                    self.cursor.advance();
                }
                Some(_) => host.extend_from_slice(
                    self.cursor
                        .take_until(|byte| is_phrase_end(byte) || matches!(byte, b'[' | b'\\')),
                ),
            }
        }
    }

    fn skip_member(&mut self) {
        self.cursor.skip_to(|byte| matches!(byte, b',' | b';'));
    }

    fn end_group(&mut self) {
        if std::mem::take(&mut self.in_group) {
            self.push(None, None, None);
        }
    }

    fn push(&mut self, name: Option<Vec<u8>>, mailbox: Option<Vec<u8>>, host: Option<Vec<u8>>) {
        // The end-of-group marker is not charged to the budget, so it is never dropped.
        *self.budget = self.budget.saturating_sub(usize::from(mailbox.is_some() || host.is_some()));
        let or = |text: Option<Vec<u8>>, missing: &[u8]| match text {
            Some(text) if text.is_empty() => Some(missing.into()),
            text => text.map(Vec::into_boxed_slice),
        };
        let mailbox = if host.is_some() {
            or(mailbox.or_else(|| Some(Vec::new())), MISSING_MAILBOX)
        } else {
            or(mailbox, b"")
        };
        self.out.push(HeaderAddress {
            name: name.map(Vec::into_boxed_slice),
            mailbox,
            host: or(host, MISSING_DOMAIN),
        });
    }

    fn cursor_at_space(&self) -> bool {
        matches!(self.cursor.peek(), Some(b' ' | b'\t' | b'\r' | b'\n' | b'(' | 0))
    }
}

fn is_phrase_end(byte: u8) -> bool {
    matches!(
        byte,
        b'<' | b'@' | b',' | b';' | b':' | b'>' | b' ' | b'\t' | b'\r' | b'\n' | b'(' | b'"' | 0
    )
}

/// Removes the space around dots: `a . b` is the obsolete form of `a.b` (RFC 5322 §4.4).
fn without_space_at_dots(text: &[u8]) -> Vec<u8> {
    let mut out: Vec<u8> = Vec::with_capacity(text.len());
    for &byte in text {
        match byte {
            b' ' if out.ends_with(b".") => {}
            b'.' => {
                while out.ends_with(b" ") {
                    out.pop();
                }
                out.push(b'.');
            }
            _ => out.push(byte),
        }
    }
    out
}
