//! Fixed-size summary of a text, for finding near-duplicates.
//!
//! This is one-permutation MinHash over pairs of adjacent words. Each pair is hashed into one of 64
//! bins, and a bin keeps one byte of its lowest hash. The share of bins on which two sketches agree
//! estimates the share of pairs that their texts have in common. Sketches are stored, so the hash
//! must not change.

use serde::{Deserialize, Serialize};

use crate::token_hash::TextHash;

const BINS: usize = 64;

/// Minimum number of used bins. Unrelated people write the same short texts.
const USED_BINS_MIN: usize = 10;

/// Minimum agreement of near-duplicates. Changing every tenth word leaves about 67 %.
const AGREEMENT_PERCENT_MIN: u32 = 55;

/// Number of words in a text's opening.
const OPENING_WORDS: usize = 8;

/// Minimum number of shared words in similar openings. The rest may be a personal greeting.
const OPENING_SHARED_MIN: usize = 5;

/// Sketch of a message's visible text. An unused bin is zero. The bins are in two halves, because
/// serde supports arrays of up to 32 items. Hashes of the opening words follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextSketch([[u8; BINS / 2]; 2], [u16; OPENING_WORDS]);

impl TextSketch {
    /// True if the texts begin with mostly the same words, unlike two notes above one footer.
    pub fn opens_like(&self, other: &TextSketch) -> bool {
        let shared = self.1.iter().filter(|word| other.1.contains(word));
        shared.count() >= OPENING_SHARED_MIN
    }

    /// True if the texts are nearly the same.
    pub fn resembles(&self, other: &TextSketch) -> bool {
        let (own, other) = (self.0.as_flattened(), other.0.as_flattened());
        let (mut used, mut different, mut at) = (0_u8, 0_u8, 0);
        // Runs hundreds of times per message. Unoptimised iterators would double its cost.
        while at < BINS {
            let (a, b) = (own[at], other[at]);
            used = used.wrapping_add(u8::from((a | b) != 0));
            different = different.wrapping_add(u8::from(a != b));
            at += 1;
        }
        u32::from(used - different) * 100 >= u32::from(used) * AGREEMENT_PERCENT_MIN
    }
}

/// Builds a [`TextSketch`] from a text's words.
pub(crate) struct SketchBuilder {
    lowest: [u32; BINS],
    previous: u64,
    opening: [u16; OPENING_WORDS],
    opening_len: usize,
}

impl SketchBuilder {
    pub(crate) fn new() -> SketchBuilder {
        SketchBuilder {
            lowest: [u32::MAX; BINS],
            previous: 0,
            opening: [0; OPENING_WORDS],
            opening_len: 0,
        }
    }

    pub(crate) fn add(&mut self, word: TextHash) {
        let pair = (self.previous.rotate_left(23) ^ word.0).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.previous = word.0;
        if self.opening_len < OPENING_WORDS {
            self.opening[self.opening_len] = word.0 as u16;
            self.opening_len += 1;
        }
        let bin = &mut self.lowest[(pair >> 58) as usize];
        *bin = (*bin).min((pair >> 26) as u32);
    }

    /// Returns `None` if the text is too short to be recognised.
    pub(crate) fn finish(&self) -> Option<TextSketch> {
        let (mut sketch, mut used) = (TextSketch([[0; BINS / 2]; 2], self.opening), 0);
        for (bin, lowest) in sketch.0.as_flattened_mut().iter_mut().zip(self.lowest) {
            if lowest != u32::MAX {
                *bin = (lowest as u8).max(1);
                used += 1;
            }
        }
        (used >= USED_BINS_MIN).then_some(sketch)
    }
}

/// Splits a text before its signature (RFC 3676 §4.3), which unrelated messages share.
pub(crate) fn split_signature(text: &str) -> (&str, &str) {
    const SEPARATOR: &str = "\n-- \r\n";
    // `contains` is vectorised, unlike `find`.
    let start = text.contains(SEPARATOR).then(|| text.find(SEPARATOR));
    text.split_at(start.flatten().unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agreement_counts_each_used_bin_once() {
        let sketch = |bins: usize, value: u8| {
            let mut sketch = TextSketch([[0; BINS / 2]; 2], [0; OPENING_WORDS]);
            sketch.0.as_flattened_mut()[..bins].fill(value);
            sketch
        };
        for value in 1..=u8::MAX {
            for (used, needed) in [(20, 11), (BINS, 36)] {
                let known = sketch(used, value);
                assert!(known.resembles(&sketch(needed, value)));
                assert!(!known.resembles(&sketch(needed - 1, value)));
                assert!(!known.resembles(&sketch(used, value ^ 0x80)));
            }
        }
    }
}
