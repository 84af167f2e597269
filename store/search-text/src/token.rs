//! Splits text into folded tokens: words, and single characters of scripts without spaces.

use std::ops::Range;

use unicode_normalization::char::{compose, is_combining_mark};

use crate::folding::Folder;

/// Run of letters and digits, or one character of a script without spaces, with its marks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Token {
    pub(crate) text: String,
    /// Position in the original text.
    pub(crate) range: Range<usize>,
    pub(crate) is_unspaced: bool,
    /// Separator from the previous token.
    pub(crate) gap: Gap,
}

/// Characters between two tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Gap {
    #[default]
    Empty,
    /// Only white space.
    Space,
    /// A single other character.
    Punctuation(char),
    Mixed,
}

/// Passes each token of `text` to `each`.
pub(crate) fn for_each_token(text: &str, each: &mut dyn FnMut(&Token)) {
    let mut token = Token::default();
    let (mut folder, mut folded) = (Folder::default(), String::new());
    for (at, original) in text.char_indices() {
        let range = at..at + original.len_utf8();
        folded.clear();
        folder.push(original, &mut folded);
        if folded.is_empty() && is_combining_mark(original) {
            token.range.end = range.end;
        }
        for c in folded.chars() {
            token.push(c, &range, each);
        }
    }
    token.finish(each);
}

impl Token {
    fn push(&mut self, c: char, range: &Range<usize>, each: &mut dyn FnMut(&Token)) {
        if !c.is_ascii() && self.combine(c) {
            self.range.end = range.end;
        } else if c.is_alphanumeric() {
            let is_unspaced = is_unspaced(c);
            if is_unspaced || self.is_unspaced {
                self.finish(each);
            }
            if self.text.is_empty() {
                (self.range.start, self.is_unspaced) = (range.start, is_unspaced);
            }
            self.text.push(c);
            self.range.end = range.end;
        } else {
            self.finish(each);
            self.gap = match self.gap {
                Gap::Empty | Gap::Space if c.is_whitespace() => Gap::Space,
                Gap::Empty => Gap::Punctuation(c),
                _ => Gap::Mixed,
            };
        }
    }

    /// Adds `c` if it belongs to the last character, as marks and Hangul letters do.
    fn combine(&mut self, c: char) -> bool {
        let Some(last) = self.text.chars().next_back() else {
            return false;
        };
        match compose(last, c) {
            Some(composed) => {
                self.text.pop();
                self.text.push(composed);
            }
            None if is_combining_mark(c) => self.text.push(c),
            None => return false,
        }
        true
    }

    fn finish(&mut self, each: &mut dyn FnMut(&Token)) {
        if !self.text.is_empty() {
            each(self);
            self.text.clear();
            self.gap = Gap::Empty;
        }
    }

    /// True if the token continues a run of unspaced characters. Lines may wrap anywhere in one.
    pub(crate) fn continues_run(&self) -> bool {
        self.is_unspaced && matches!(self.gap, Gap::Empty | Gap::Space)
    }
}

/// True for Thai, Lao, Myanmar, Khmer, Chinese and Japanese; and for Korean, which attaches its particles.
pub(crate) fn is_unspaced(c: char) -> bool {
    !c.is_ascii()
        && matches!(u32::from(c),
            0xe00..=0xeff | 0x1000..=0x109f | 0x1100..=0x11ff | 0x1780..=0x17ff | 0x2e80..=0xa4cf
            | 0xac00..=0xd7ff | 0xf900..=0xfaff | 0xff66..=0xffdc | 0x2_0000..=0x3_ffff)
}
