//! Splits text into words.
//!
//! A word has letters, digits, and characters that occur within words and prices: `don't`, `e-mail`, `example.org`,
//! `$0.00`. Scripts without spaces between words are split into pairs of adjacent characters, as search engines do.

use mailrook_mime::{fold_case, is_invisible};

use super::limits::{WORD_CHARS_MAX, WORD_CHARS_MIN};

/// Text in lower case.
pub(super) fn lowercase(text: &str) -> String {
    // Case folding returns valid UTF-8.
    String::from_utf8(fold_case(text)).unwrap_or_default()
}

/// Normalizes text for comparison: lowercases it and replaces each run of digits with `0`, so that
/// all numbers are equal.
pub(super) fn normalize(text: &str) -> String {
    normalize_numbers(&lowercase(text))
}

/// Replaces each run of digits by one `0`, and removes invisible characters.
pub(super) fn normalize_numbers(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut after_digit = false;
    for character in text.chars() {
        let is_digit = character.is_ascii_digit();
        match is_digit {
            true if after_digit => {}
            true => out.push('0'),
            false if is_invisible(character) => continue,
            false => out.push(character),
        }
        after_digit = is_digit;
    }
    out
}

/// Calls `take` for each word of a normalized text.
pub(super) fn for_each_word(text: &str, mut take: impl FnMut(&str)) {
    let mut rest = text;
    while let Some(start) = rest.find(is_word_character) {
        rest = &rest[start..];
        let end = rest.find(|c| !is_word_character(c)).unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        rest = after;
        for_each_word_in_run(word, &mut take);
    }
}

/// Splits a run of word characters: one word, or several in a script without spaces.
fn for_each_word_in_run(run: &str, take: &mut impl FnMut(&str)) {
    if run.is_ascii() || !run.contains(is_unspaced_script) {
        return take_word(run, take);
    }
    let mut start = 0;
    let mut last: Option<usize> = None;
    for (at, character) in run.char_indices() {
        let end = at + character.len_utf8();
        match (is_unspaced_script(character), last) {
            (true, None) => {
                take_word(&run[start..at], take);
                last = Some(at);
            }
            (true, Some(before)) => {
                take(&run[before..end]);
                last = Some(at);
            }
            (false, Some(_)) => {
                start = at;
                last = None;
            }
            (false, None) => {}
        }
    }
    if last.is_none() {
        take_word(&run[start..], take);
    }
}

fn take_word(word: &str, take: &mut impl FnMut(&str)) {
    let word = word.trim_matches(['\'', '-', '.', '_', '’']);
    // Most words are short enough in bytes, which avoids counting characters.
    let length = match word.len() <= WORD_CHARS_MAX {
        true if word.len() >= 2 * WORD_CHARS_MIN => WORD_CHARS_MIN,
        _ => word.chars().take(WORD_CHARS_MAX + 1).count(),
    };
    if length > WORD_CHARS_MAX {
        take("(long)");
    } else if length >= WORD_CHARS_MIN {
        take(word);
    }
}

fn is_word_character(character: char) -> bool {
    match character {
        'a'..='z' | '0' | '\'' | '-' | '.' | '_' | '$' | '%' => true,
        character if character.is_ascii() => false,
        '’' | '€' | '£' | '¥' => true,
        character => character.is_alphanumeric(),
    }
}

/// True for scripts that are written without spaces between words: Thai, Lao, Burmese, Khmer, kana, Han, and Hangul,
/// whose spaces separate phrases.
fn is_unspaced_script(character: char) -> bool {
    matches!(u32::from(character),
        0x0e00..0x0f00 | 0x1000..0x10a0 | 0x1780..0x1800 | 0x3040..0xa000 | 0xac00..0xd7a4 | 0xf900..0xfb00 | 0x2_0000..0x4_0000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        let mut found = Vec::new();
        for_each_word(&normalize(text), |word| found.push(word.to_owned()));
        found
    }

    #[test]
    fn words_are_cut_as_people_write_them() {
        assert_eq!(
            words("Don't pay $1,999.00 -- it's 50% off at www.Example.org. A!"),
            ["don't", "pay", "$0", "0.0", "it's", "0%", "off", "at", "www.example.org"]
        );
        assert_eq!(words("Grüße, ΟΔΟΣ"), ["grüsse", "οδοσ"]);
        assert_eq!(words("vi\u{200b}ag\u{ad}ra 1\u{2060}2"), ["viagra"]);
    }

    #[test]
    fn scripts_without_spaces_are_cut_into_pairs() {
        assert_eq!(words("東京都 ok東京ok"), ["東京", "京都", "ok", "東京", "ok"]);
    }

    #[test]
    fn what_is_too_long_is_only_noted() {
        assert_eq!(words(&"x".repeat(25)), ["(long)"]);
        assert_eq!(words(&"é".repeat(24)), ["é".repeat(24)]);
    }
}
