//! `From ` lines that may be separators or text. Some are ambiguous only in view of the whole file,
//! so a file is surveyed before its first message is used.

/// Maximum number of line numbers that are kept of each kind.
const LINES_MAX: usize = 10;

/// Meaning of the ambiguous `From ` lines of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AmbiguousFrom {
    /// Each starts a message.
    Separator,
    /// Each is part of the message before it.
    Text,
}

/// Departures from the splitter's default reading.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Overrides {
    pub(super) splits_irregular: bool,
    pub(super) joins_unspaced: bool,
    pub(super) splits_enclosed: bool,
}

/// Evidence on the message boundaries of a file.
#[derive(Debug, Default)]
pub struct Survey {
    /// Lines with only some marks of a separator.
    pub(super) irregular: Lines,
    /// Separators without an empty line before them.
    pub(super) unspaced: Lines,
    /// Separators within a `Content-Length` that may be the sender's.
    pub(super) enclosed: Lines,
    pub(super) messages: u64,
    /// True if a message has no correct `Content-Length`.
    pub(super) lacks_length: bool,
    pub(super) ends_with_empty_line: bool,
    pub(super) has_read_error: bool,
}

/// First line numbers of one kind.
#[derive(Debug, Default)]
pub(super) struct Lines(Vec<u64>);

impl Lines {
    pub(super) fn add(&mut self, line: u64) {
        if self.0.len() < LINES_MAX {
            self.0.push(line);
        }
    }
}

impl Survey {
    /// Names the first ambiguous lines; `None` if the file has only one reading.
    pub fn ambiguity(&self) -> Option<String> {
        let mut lines = self.irregular.0.clone();
        if self.doubts_unspaced() {
            lines.extend(&self.unspaced.0);
        }
        if self.doubts_lengths() {
            lines.extend(&self.enclosed.0);
        }
        lines.sort_unstable();
        let more = match lines.len() {
            0 => return None,
            LINES_MAX.. => ", and possibly later ones",
            _ => "",
        };
        let first = lines.iter().take(LINES_MAX);
        let named: Vec<String> = first.map(|line| format!("line {line}")).collect();
        Some(format!("cannot tell whether `From ` starts a message in {}{more}", named.join(", ")))
    }

    /// Applies a meaning to the ambiguous lines, and to no others.
    pub(super) fn overrides(&self, meaning: AmbiguousFrom) -> Overrides {
        let splits = meaning == AmbiguousFrom::Separator;
        Overrides {
            splits_irregular: splits,
            joins_unspaced: !splits && self.doubts_unspaced(),
            splits_enclosed: splits && self.doubts_lengths(),
        }
    }

    /// True if the writer ends messages with an empty line, and so may quote `From ` only after one.
    fn doubts_unspaced(&self) -> bool {
        self.ends_with_empty_line
    }

    /// True unless the writer evidently gives each message its length.
    fn doubts_lengths(&self) -> bool {
        self.lacks_length || self.messages == 1
    }
}
