//! Finds consecutive tokens in a text.

use std::ops::{Range, RangeInclusive};

use crate::{
    term::is_digit,
    token::{Gap, Token, for_each_token},
};

/// Lengths of the numbers that are written in groups of three digits: thousands to trillions.
const GROUPED_DIGITS: RangeInclusive<usize> = 4..=15;

/// Tokens that must follow each other, with any punctuation or white space between words.
#[derive(Clone, Debug)]
pub(crate) struct Phrase {
    /// At least one token.
    pub(crate) tokens: Vec<Token>,
    /// True if the last word may be incomplete.
    pub(crate) is_prefix: bool,
    /// True if only white space may separate the words.
    pub(crate) is_spaced: bool,
}

impl Phrase {
    /// Returns a number as SI and many languages write it, such as `88 321`; `None` for other text.
    pub(crate) fn grouped_number(digits: &str) -> Option<Phrase> {
        let is_number = GROUPED_DIGITS.contains(&digits.len()) && digits.chars().all(is_digit);
        is_number.then(|| {
            let groups = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
            let tokens = groups.map(|group| Token { text: group.into_owned(), ..Token::default() });
            Phrase { tokens: tokens.collect(), is_prefix: false, is_spaced: true }
        })
    }

    /// Passes the position of each occurrence to `each`.
    pub(crate) fn find(&self, text: &str, each: &mut dyn FnMut(Range<usize>)) {
        // The start of each partial match, and the number of its tokens.
        let mut partial: Vec<(usize, usize)> = Vec::new();
        for_each_token(text, &mut |token| {
            partial.push((token.range.start, 0));
            partial.retain_mut(|(start, len)| {
                if !self.accepts(*len, token) {
                    return false;
                }
                *len += 1;
                if *len == self.tokens.len() {
                    each(*start..token.range.end);
                }
                *len < self.tokens.len()
            });
        });
    }

    fn accepts(&self, at: usize, token: &Token) -> bool {
        let wanted = &self.tokens[at];
        let is_same = match self.is_prefix && at + 1 == self.tokens.len() && !wanted.is_unspaced {
            true => token.text.starts_with(&wanted.text),
            false => token.text == wanted.text,
        };
        let is_fraction = |token: &Token| {
            matches!(token.gap, Gap::Punctuation('.' | ',')) && token.text.starts_with(is_digit)
        };
        is_same
            && self.tokens[..at].last().is_none_or(|previous| {
                if previous.is_unspaced && wanted.continues_run() {
                    token.continues_run()
                } else if previous.text.ends_with(is_digit) && is_fraction(wanted) {
                    // `12.50` is not "12:50".
                    is_fraction(token)
                } else {
                    !self.is_spaced || token.gap == Gap::Space
                }
            })
    }
}
