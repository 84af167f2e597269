//! Lexical elements of structured fields (RFC 5322 §3.2, RFC 2045 §5.1): comments, quoted strings, runs of text.
//!
//! The lexer is lenient: an unterminated element ends at the end of the field. Each byte is
//! examined a constant number of times.

/// Position in a field's value.
pub(crate) struct FieldCursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> FieldCursor<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        FieldCursor { bytes, at: 0 }
    }

    pub(crate) fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    pub(crate) fn advance(&mut self) {
        self.at = (self.at + 1).min(self.bytes.len());
    }

    pub(crate) fn position(&self) -> usize {
        self.at
    }

    /// Returns to a `position` seen before.
    pub(crate) fn seek(&mut self, position: usize) {
        self.at = position.min(self.at);
    }

    /// Skips `byte` if it is next.
    pub(crate) fn skip_byte(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        if found {
            self.at += 1;
        }
        found
    }

    /// Consumes bytes up to the first one for which `stop` returns true.
    pub(crate) fn take_until(&mut self, stop: impl Fn(u8) -> bool) -> &'a [u8] {
        let rest = &self.bytes[self.at..];
        let length = rest.iter().position(|&byte| stop(byte)).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    /// Skips white space and comments (CFWS). Returns the text of the last comment, and true if anything was skipped.
    pub(crate) fn skip_cfws(&mut self) -> (Option<&'a [u8]>, bool) {
        let start = self.at;
        let mut comment = None;
        loop {
            match self.peek() {
                Some(b' ' | b'\t' | b'\r' | b'\n' | 0) => self.at += 1,
                Some(b'(') => comment = Some(self.comment()),
                _ => return (comment, self.at > start),
            }
        }
    }

    /// Consumes a comment, including nested ones, starting at its opening parenthesis. Returns its
    /// text.
    fn comment(&mut self) -> &'a [u8] {
        let start = self.at + 1;
        let mut depth = 0_usize;
        while let Some(byte) = self.peek() {
            self.at += 1;
            match byte {
                b'\\' => self.advance(),
                b'(' => depth += 1,
                b')' => {
                    depth -= 1;
                    if depth == 0 {
                        return &self.bytes[start..self.at - 1];
                    }
                }
                _ => {}
            }
        }
        &self.bytes[start.min(self.at)..self.at]
    }

    /// Consumes a quoted string, starting at its opening quote, and appends it to `out` without
    /// quotes, escapes or folding.
    pub(crate) fn quoted_string(&mut self, out: &mut Vec<u8>) {
        self.advance();
        loop {
            out.extend_from_slice(
                self.take_until(|byte| matches!(byte, b'"' | b'\\' | b'\r' | b'\n' | 0)),
            );
            match self.peek() {
                None => return,
                Some(b'"') => return self.advance(),
                Some(b'\\') => {
                    self.advance();
                    if let Some(byte) =
                        self.peek().filter(|byte| !matches!(byte, 0 | b'\r' | b'\n'))
                    {
                        out.push(byte);
                        self.advance();
                    }
                }
                Some(_) => self.advance(),
            }
        }
    }

    /// Advances to the next byte for which `stop` returns true, skipping quoted strings and
    /// comments.
    pub(crate) fn skip_to(&mut self, stop: impl Fn(u8) -> bool) {
        let mut ignored = Vec::new();
        while let Some(byte) = self.peek() {
            match byte {
                _ if stop(byte) => return,
                b'"' => self.quoted_string(&mut ignored),
                b'(' => _ = self.comment(),
                _ => self.advance(),
            }
            ignored.clear();
        }
    }
}

/// Removes escapes, line ends and NUL from the text of a comment or quoted string.
pub(crate) fn unescaped(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.iter().copied();
    while let Some(byte) = bytes.next() {
        let byte = if byte == b'\\' { bytes.next() } else { Some(byte) };
        out.extend(byte.filter(|byte| !matches!(byte, b'\r' | b'\n' | 0)));
    }
    out
}
