//! Words that continue on the next line.
//!
//! A hyphen at the end of a line may belong to the word ("well-known") or not ("in-voice"). The word
//! is joined in place, and both lines are repeated with the hyphen after the page.

use std::mem;

use crate::output::{ReadResult, TextOutput};

/// Maximum number of lines, such as footers and headers, between the halves of a word.
const INTERRUPTION_LINES_MAX: usize = 8;

#[derive(Default)]
pub(super) struct TextFlow {
    pending: String,
    /// Line that ends in the first half of a word, without the hyphen.
    stem: Option<String>,
    lines_since_stem: usize,
    other_readings: Vec<String>,
}

impl TextFlow {
    pub(super) fn push(&mut self, line: &str, output: &mut TextOutput<'_>) -> ReadResult {
        let line = line.trim();
        if line.is_empty() {
            return Ok(());
        }
        let is_continued = self.pending.ends_with(is_unspaced) && line.starts_with(is_unspaced);
        if !self.complete_word(line) && !is_continued {
            output.line(&mem::take(&mut self.pending))?;
        }
        self.pending += line;
        self.lines_since_stem += 1;
        if let Some(rest) = line.strip_suffix(['-', '\u{ad}', '\u{2010}'])
            && rest.ends_with(char::is_alphabetic)
        {
            self.stem = Some(rest.to_owned());
            self.lines_since_stem = 0;
        }
        Ok(())
    }

    pub(super) fn end_page(&mut self, output: &mut TextOutput<'_>) -> ReadResult {
        self.lines_since_stem += 1;
        output.line(&mem::take(&mut self.pending))?;
        self.other_readings.drain(..).try_for_each(|line| output.line(&line))
    }

    /// Returns true if `line` continues the pending text, whose hyphen is then removed.
    fn complete_word(&mut self, line: &str) -> bool {
        let fits = |stem: &mut String| {
            self.lines_since_stem <= INTERRUPTION_LINES_MAX
                && line.starts_with(char::is_alphabetic)
                && (!line.starts_with(char::is_uppercase) || stem.ends_with(char::is_uppercase))
        };
        let Some(stem) = self.stem.take_if(fits) else {
            return false;
        };
        let is_adjacent = self.lines_since_stem == 0;
        let hyphen = if is_adjacent { self.pending.pop() } else { None };
        self.other_readings.push(format!("{stem}{}{line}", String::from_iter(hyphen)));
        is_adjacent
    }
}

/// Returns true for scripts without spaces between words: Thai, Lao, Khmer, Chinese and Japanese.
fn is_unspaced(character: char) -> bool {
    matches!(u32::from(character), 0xe00..=0xeff | 0x1780..=0x17ff)
        || is_chinese_or_japanese(character)
}

pub(super) fn is_chinese_or_japanese(character: char) -> bool {
    matches!(
        u32::from(character),
        0x2e80..=0x9fff | 0xf900..=0xfaff | 0xff00..=0xff9f | 0x20000..=0x3ffff
    )
}
