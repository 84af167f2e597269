//! A large vocabulary with the word frequencies of natural language (Zipf's law).
//!
//! The most frequent words are English. The others are joined from fragments of those, so that a
//! rare word shares trigrams with common ones, as in real text.

use rand::RngExt;
use rand::rngs::StdRng;

use super::words::WORDS;

/// Number of words: about that of a desk dictionary.
const SIZE: usize = 50_000;
const WORDS_PER_LINE: usize = 10;
/// Column after which prose wraps.
const LINE_LEN: usize = 62;
/// Probability that prose repeats a phrase; fitted by `mailrook-bench corpus`.
const PHRASE_REPEATS: f64 = 0.2;

/// Lower-case ASCII words, the most frequent first.
pub struct Vocabulary(Vec<String>);

impl Vocabulary {
    /// Generates the words.
    pub fn new(random: &mut StdRng) -> Self {
        let mut words: Vec<String> = WORDS.iter().map(|&word| word.to_owned()).collect();
        words.resize_with(SIZE, || {
            (0..random.random_range(2..=3)).map(|_| fragment(random)).collect()
        });
        Self(words)
    }

    /// Generates this many lines of text, each ended by CRLF.
    pub fn text(&self, random: &mut StdRng, lines: usize) -> String {
        let mut text = String::new();
        for position in 1..=lines * WORDS_PER_LINE {
            text += self.word(random);
            text += if position.is_multiple_of(WORDS_PER_LINE) { "\r\n" } else { " " };
        }
        text
    }

    /// Generates about this many bytes of sentences, in lines ended by CRLF. Like a text on one
    /// topic, it returns to its earlier words and phrases.
    pub(super) fn prose(&self, random: &mut StdRng, len: usize) -> String {
        let (mut text, mut words, mut line_start) = (String::new(), Vec::new(), 0);
        while text.len() < len {
            let known = words.len();
            if known > 0 && random.random_bool(PHRASE_REPEATS) {
                let start = random.random_range(0..known);
                words.extend_from_within(start..known.min(start + random.random_range(1..=4)));
            } else {
                words.push(self.word(random));
            }
            for word in &words[known..] {
                text += word;
                text += [".", ","].get(random.random_range(0..20)).unwrap_or(&"");
                if text.len() - line_start < LINE_LEN {
                    text += " ";
                } else {
                    text += "\r\n";
                    line_start = text.len();
                }
            }
        }
        format!("{}\r\n", text.trim_end())
    }

    /// The word of this rank, from 0.
    pub(super) fn nth(&self, rank: usize) -> &str {
        &self.0[rank]
    }

    fn word(&self, random: &mut StdRng) -> &str {
        // A log-uniform rank has a probability proportional to 1 / rank.
        self.nth((SIZE as f64).powf(random.random()) as usize - 1)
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
