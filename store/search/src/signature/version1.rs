//! Matching of search strings against version 1 signatures.
//!
//! Version 1 signatures were built from text with only case folding, from unrendered HTML, and with
//! charsets decoded as web browsers do. A message may therefore match a search text that was not in
//! the text from which the signature was built. The search text is looked up in every form that it
//! could have had there, word by word, because the white space may have differed. As in version 1,
//! words split internally (by a tag or a soft hyphen) and text in undecoded charsets (UTF-32,
//! ISO-2022-KR) are not found.

use std::iter::once;

use encoding_rs::{Encoding, GBK, SHIFT_JIS};
use mailrook_mime::{decode_or_guess_charset, fold_case, is_invisible};
use unicode_normalization::{UnicodeNormalization, char::decompose_compatible};

use super::NgramHashes;
use crate::folding::is_script_without_spaces;

/// Grams of a search text for version 1. For each list, all grams of at least one entry must be
/// present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version1Ngrams(Vec<Vec<NgramHashes>>);

impl Version1Ngrams {
    pub(super) fn new(needle: &str) -> Self {
        let visible = |character: &char| !is_invisible(*character);
        // Characters that stand for others (`…`, `，`, `㈱`, a Thai vowel) may have been in the text in either form:
        // they exclude nothing.
        let steady = |character: char| match once(character).nfkc().eq(once(character)) {
            true => character,
            false => ' ',
        };
        let needle = needle.chars().filter(visible).map(steady);
        let needle: String = needle.nfc().collect();
        let (ascii, others) = words(&needle);
        let mut needs = Vec::new();
        if !ascii.is_empty() {
            needs.push(vec![
                grams(&ascii, str::to_owned),
                grams(&ascii, |word| word.chars().map(full_width).collect()),
            ]);
        }
        if !others.is_empty() {
            needs.push(vec![
                grams(&others, str::to_owned),
                grams(&others, |word| word.nfd().collect()),
                grams(&others, |word| word.nfd().map(half_width).collect()),
                grams(&others, |word| {
                    let reference = |character| format!("&#{};", u32::from(character));
                    word.chars().map(reference).collect()
                }),
                // Words in ISO-2022-JP were broken at their borders.
                grams(&["\u{fffd}"], str::to_owned),
                grams(&others, |word| misread_in_encoding(word, SHIFT_JIS)),
                grams(&others, |word| misread_in_encoding(word, GBK)),
            ]);
        }
        Version1Ngrams(needs)
    }

    pub(super) fn may_be_contained_in(&self, bitmap: &[u8]) -> bool {
        let holds = |ways: &Vec<NgramHashes>| ways.iter().any(|grams| grams.are_all_in(bitmap));
        self.0.iter().all(holds)
    }
}

/// Splits a search text into the pieces that were contiguous in the text from which the signature
/// was built: ASCII words, and words in other scripts.
fn words(needle: &str) -> (Vec<&str>, Vec<&str>) {
    // HTML may have had character references for these, and for accented letters and typographic signs.
    let is_ascii = |c: char| c.is_ascii_graphic() && !"&<>\"'-".contains(c);
    // Vietnamese letters are written half composed, too: `ê` and a dot below.
    let is_other = |c: char| {
        !matches!(u32::from(c), 0..0x250 | 0x300..0x370 | 0x1e00..0x2e80) && !c.is_whitespace()
    };
    let ascii = needle.split(|c| !is_ascii(c));
    let others = needle.split(|c| !is_other(c));
    // Between any two of these a line may have ended.
    let others = others.flat_map(|word| word.split_inclusive(is_script_without_spaces));
    let is_word = |word: &&str| !word.is_empty();
    (ascii.filter(is_word).collect(), others.filter(is_word).collect())
}

fn grams(words: &[&str], written: impl Fn(&str) -> String) -> NgramHashes {
    let mut grams = NgramHashes::default();
    for word in words {
        grams.add(&fold_case(&written(word)));
    }
    grams
}

fn full_width(character: char) -> char {
    const OFFSET: u32 = 'Ａ' as u32 - 'A' as u32;
    char::from_u32(u32::from(character) + OFFSET).unwrap_or(character)
}

fn half_width(character: char) -> char {
    let stands_for = |half: &char| {
        let mut same = false;
        decompose_compatible(*half, |full| same = full == character);
        same
    };
    ('\u{ff66}'..='\u{ff9f}').find(stands_for).unwrap_or(character)
}

/// Returns a word in `encoding` as it was decoded when that charset name was not recognised.
fn misread_in_encoding(word: &str, encoding: &'static Encoding) -> String {
    let (bytes, ..) = encoding.encode(word);
    decode_or_guess_charset("", &bytes)
}

#[cfg(test)]
mod tests {
    use super::{
        super::{BITMAP_BITS_MAX, ByteBitmap},
        *,
    };

    /// True if the signature that version 1 made of `text` lets `needle` pass.
    fn may(text: &str, needle: &str) -> bool {
        let mut marks = ByteBitmap::new(BITMAP_BITS_MAX);
        marks.add(&fold_case(text));
        let mut bitmap = Vec::new();
        marks.append_to(&mut bitmap);
        Version1Ngrams::new(needle).may_be_contained_in(&bitmap)
    }

    #[test]
    fn older_messages_are_found() {
        for (text, needle) in [
            ("Die Kündigung kommt", "kündigung"),
            ("Die Ku\u{308}ndigung kommt", "Kündigung"),
            ("Die K&uuml;ndigung kommt", "Kündigung"),
            ("zwei\r\n Worte", "zwei Worte"),
            ("<b>zwei</b> Worte", "zwei Worte"),
            ("1\u{a0}000 EUR", "1 000 EUR"),
            ("Ｒｅｐｏｒｔ 2024", "report"),
            ("Большой договор", "ДОГОВОР"),
            ("мои\u{306} договор", "мой договор"),
            ("&#1076;&#1086;&#1075;&#1086;&#1074;&#1086;&#1088;", "договор"),
            ("東京都の日本\r\n語", "日本語"),
            ("日\u{fffd}本", "日本"),
            ("ﾊﾞｽ停", "バス停"),
            ("\u{1112}\u{1161}\u{11ab}\u{1100}\u{1173}\u{11af}", "한글"),
            (&misread_in_encoding("日本語です", SHIFT_JIS), "日本語"),
            ("Bis bald… Ann", "bald…"),
            ("您好，John", "您好，John"),
            ("会議（Zoom２０２４）", "会議（Zoom２０２４）"),
            ("㈱山田", "㈱山田"),
            ("ทำงาน", "ทำงาน"),
            ("ㅋㅋㅋ", "ㅋㅋㅋ"),
            ("Vi\u{ea}\u{323}t Nam", "vi\u{ea}\u{323}t"),
            ("x", ""),
        ] {
            assert!(may(text, needle), "{needle} in {text}");
        }
    }

    #[test]
    fn what_is_not_there_is_still_passed_over() {
        for needle in ["Kündigung", "quixotry", "договор", "東京", "한글"] {
            assert!(!may("Just some words, größer als andere; слово, 日本語", needle), "{needle}");
        }
    }
}
