//! Output of all readers. Each line is written at once, so it survives the death of the process.

use std::io::Write;

use crate::TEXT_BYTES_MAX;

pub(crate) type ReadResult<T = ()> = Result<T, ReadError>;

/// Reason why a reader stopped early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadError {
    Unsupported,
    Damaged,
    Encrypted,
    OutputFull,
}

impl ReadError {
    pub(crate) fn reason(self) -> &'static str {
        match self {
            ReadError::Unsupported => "unsupported format",
            ReadError::Damaged => "damaged",
            ReadError::Encrypted => "encrypted",
            ReadError::OutputFull => "too much text",
        }
    }
}

/// Writer of at most [`TEXT_BYTES_MAX`].
pub(crate) struct TextOutput<'w> {
    writer: &'w mut dyn Write,
    bytes_left: usize,
}

impl<'w> TextOutput<'w> {
    pub(crate) fn new(writer: &'w mut dyn Write) -> Self {
        TextOutput { writer, bytes_left: TEXT_BYTES_MAX }
    }

    /// Writes `text` as one line, without soft hyphens, control characters or repeated spaces.
    pub(crate) fn line(&mut self, text: &str) -> ReadResult {
        let kept = &text[..text.floor_char_boundary(self.bytes_left.saturating_sub(1))];
        let visible = kept.replace('\u{ad}', "");
        let words = visible.split(|c: char| c.is_whitespace() || c.is_control());
        let mut line = String::new();
        for word in words.filter(|word| !word.is_empty()) {
            line.push_str(word);
            line.push(' ');
        }
        if line.pop().is_some() {
            line.push('\n');
        }
        self.bytes_left -= line.len();
        match self.writer.write_all(line.as_bytes()) {
            Ok(()) if kept.len() == text.len() => Ok(()),
            _ => Err(ReadError::OutputFull),
        }
    }
}
