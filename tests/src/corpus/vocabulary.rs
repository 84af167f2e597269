//! A large vocabulary with the word frequencies of natural language (Zipf's law).
//!
//! The most frequent words are English. The others are joined from fragments of those, so that a
//! rare word shares trigrams with common ones, as in real text.

use rand::Rng;
use rand::rngs::StdRng;

use super::words::WORDS;

/// Number of words: about that of a desk dictionary.
const SIZE: usize = 50_000;
const WORDS_PER_LINE: usize = 10;

/// Lower-case ASCII words, the most frequent first.
pub struct Vocabulary(Vec<String>);

impl Vocabulary {
    /// Generates the words.
    pub fn new(random: &mut StdRng) -> Self {
        let mut words: Vec<String> = WORDS.iter().map(|&word| word.to_owned()).collect();
        words.resize_with(SIZE, || {
            (0..random.random_range(2..=3))
                .map(|_| fragment(random))
                .collect()
        });
        Self(words)
    }

    /// Generates this many lines of text, each ended by CRLF.
    pub fn text(&self, random: &mut StdRng, lines: usize) -> String {
        let mut text = String::new();
        for position in 1..=lines * WORDS_PER_LINE {
            // A log-uniform rank has a probability proportional to 1 / rank.
            let rank = (SIZE as f64).powf(random.random()) as usize;
            text += &self.0[rank - 1];
            text += if position.is_multiple_of(WORDS_PER_LINE) {
                "\r\n"
            } else {
                " "
            };
        }
        text
    }

    /// All words, the rarest first.
    pub fn rarest_first(&self) -> impl Iterator<Item = &str> {
        self.0.iter().rev().map(String::as_str)
    }
}

/// Up to four consecutive letters of an English word.
fn fragment(random: &mut StdRng) -> &'static str {
    let word = WORDS[random.random_range(0..WORDS.len())];
    let length = word.len().min(random.random_range(2..=4));
    &word[random.random_range(0..=word.len() - length)..][..length]
}
