//! Output of all readers. Each line is written at once, so it survives the death of the process.

use std::io::Write;

use crate::TEXT_BYTES_MAX;

/// Byte that precedes the output of each [step](TextOutput::step). No text has it.
pub(crate) const STEP_MARK: u8 = 0;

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
    skipped_steps: u64,
    is_in_step: bool,
}

impl<'w> TextOutput<'w> {
    pub(crate) fn new(writer: &'w mut dyn Write, skipped_steps: u64) -> Self {
        TextOutput { writer, bytes_left: TEXT_BYTES_MAX, skipped_steps, is_in_step: false }
    }

    /// Reads one member of a container, ignoring its failure. Unless it is the last, it may fill only
    /// half of the remaining output. If it kills the process, the marks tell the server how many
    /// steps the next process must skip. Steps inside a step are part of it.
    pub(crate) fn step(&mut self, is_last: bool, read: impl FnOnce(&mut Self) -> ReadResult) {
        if self.is_in_step {
            let _ = read(self);
        } else if self.bytes_left > 0 {
            self.bytes_left -= 1;
            let _ = self.writer.write_all(&[STEP_MARK]).and_then(|()| self.writer.flush());
            if self.skipped_steps > 0 {
                self.skipped_steps -= 1;
                return;
            }
            let reserved = if is_last { 0 } else { self.bytes_left / 2 };
            (self.bytes_left, self.is_in_step) = (self.bytes_left - reserved, true);
            let _ = read(self);
            (self.bytes_left, self.is_in_step) = (self.bytes_left + reserved, false);
        }
    }

    /// True while a member of a container is read.
    pub(crate) fn is_in_step(&self) -> bool {
        self.is_in_step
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
