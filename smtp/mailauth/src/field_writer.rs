//! Writes folded header fields.

/// Header field being written. Tags are separated by `; `, and lines have at most 78 characters where possible (RFC
/// 5322 §2.1.1).
pub(crate) struct FieldWriter {
    text: String,
    /// Length of the current line.
    column: usize,
}

const LINE_MAX: usize = 78;

impl FieldWriter {
    pub(crate) fn new(name: &str) -> FieldWriter {
        FieldWriter { text: format!("{name}:"), column: name.len() + 1 }
    }

    /// Adds a word after a space, or on a new line if this one is full.
    pub(crate) fn write_word(&mut self, word: &str) {
        if self.column + 1 + word.len() > LINE_MAX {
            self.text.push_str("\r\n\t");
            self.column = 8;
        } else {
            self.text.push(' ');
            self.column += 1;
        }
        self.append(word);
    }

    /// Appends text to the last word.
    pub(crate) fn append(&mut self, text: &str) {
        self.text.push_str(text);
        self.column += text.len();
    }

    /// Appends text that may be folded after the given character, or anywhere if there is none.
    pub(crate) fn write_foldable(&mut self, text: &str, after: Option<char>) {
        let mut rest = text;
        while !rest.is_empty() {
            let end = match after {
                Some(after) => rest.find(after).map_or(rest.len(), |at| at + 1),
                None => LINE_MAX.saturating_sub(self.column).clamp(1, rest.len()),
            };
            let (now, later) = rest.split_at(end);
            if self.column + now.len() > LINE_MAX {
                self.text.push_str("\r\n\t");
                self.column = 8;
            }
            self.append(now);
            rest = later;
        }
    }

    /// The field as written so far.
    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the field without its line end.
    pub(crate) fn finish(self) -> String {
        self.text
    }
}
