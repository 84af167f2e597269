//! Reader for the arguments of IMAP commands (RFC 9051 §4).

use mailrook_types::{Uid, UidSet};

/// The unread rest of a command. Every method skips leading spaces.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn peek(&mut self) -> Option<u8> {
        self.0 = self.0.trim_ascii_start();
        self.0.first().copied()
    }

    /// Reads up to a space or parenthesis; possibly nothing.
    pub(crate) fn atom(&mut self) -> &'a [u8] {
        self.peek();
        let end = self.0.iter().position(|byte| b" ()".contains(byte));
        let (atom, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        self.0 = rest;
        atom
    }

    /// Reads an atom, in upper case.
    pub(crate) fn keyword(&mut self) -> String {
        decode_text(self.atom()).to_ascii_uppercase()
    }

    /// Reads an atom, a quoted string or a literal.
    pub(crate) fn string(&mut self) -> Option<Vec<u8>> {
        match self.peek()? {
            b'"' => self.quoted(),
            b'{' => self.literal(),
            b'~' if self.0.starts_with(b"~{") => self.literal(),
            _ => Some(self.atom().to_vec()).filter(|atom| !atom.is_empty()),
        }
    }

    /// Reads a list of strings.
    pub(crate) fn strings(&mut self) -> Option<Vec<Vec<u8>>> {
        let mut list = Vec::new();
        self.eat(b'(').then_some(())?;
        while !self.eat(b')') {
            list.push(self.string()?);
        }
        Some(list)
    }

    /// Reads a list of flags or items, split at spaces only.
    pub(crate) fn flags(&mut self) -> Option<Vec<String>> {
        self.eat(b'(').then_some(())?;
        let mut depth = 1_usize;
        let end = self.0.iter().position(|byte| {
            depth = depth + usize::from(*byte == b'(') - usize::from(*byte == b')');
            depth == 0
        })?;
        let list = decode_text(&self.0[..end]);
        self.0 = &self.0[end + 1..];
        Some(list.split_ascii_whitespace().map(str::to_owned).collect())
    }

    fn eat(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.0 = &self.0[usize::from(found)..];
        found
    }

    fn quoted(&mut self) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        self.0 = &self.0[1..];
        loop {
            match self.0 {
                [] | [b'"', ..] => return self.eat(b'"').then_some(text),
                [b'\\', byte @ (b'"' | b'\\'), rest @ ..] | [byte, rest @ ..] => {
                    text.push(*byte);
                    self.0 = rest;
                }
            }
        }
    }

    fn literal(&mut self) -> Option<Vec<u8>> {
        let end = self.0.iter().position(|byte| *byte == b'\n')?;
        let length = announced_length(self.0[..end].trim_ascii_end())?;
        let (literal, rest) = self.0[end + 1..].split_at_checked(length)?;
        self.0 = rest;
        Some(literal.to_vec())
    }
}

/// Length of the literal that a line announces at its end.
pub(crate) fn announced_length(line: &[u8]) -> Option<usize> {
    let line = line.strip_suffix(b"}")?;
    let start = line.iter().rposition(|byte| *byte == b'{')? + 1;
    let digits = str::from_utf8(&line[start..]).ok()?;
    digits.trim_end_matches('+').parse().ok()
}

/// Reads a set such as `1,3:5` or `7:*`.
pub(crate) fn uid_set(text: &[u8]) -> Option<UidSet> {
    let uid = |text: &str| match text {
        "*" => Some(Uid::MAX),
        _ => Uid::new(text.parse().ok()?),
    };
    let mut set = UidSet::new();
    for range in str::from_utf8(text).ok()?.split(',') {
        let (a, b) = range.split_once(':').unwrap_or((range, range));
        let (a, b) = (uid(a)?, uid(b)?);
        set.insert_range(a.min(b)..=a.max(b));
    }
    Some(set)
}

/// Decodes UTF-8, or else Latin-1.
pub(crate) fn decode_text(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}
