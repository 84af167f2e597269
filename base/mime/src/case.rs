//! Case folding: two characters are equal if uppercasing and then lowercasing gives the same
//! result.
//!
//! This is Unicode full case folding, except for a few characters (dotless ı equals i, Cherokee
//! stays lower case): ß equals ss, final ς equals σ, ſ equals s, K (kelvin) equals k. No other
//! normalisation is applied. The mapping must not change, because the Bayes classifier and version
//! 1 search signatures store words in this form. Searches use `fold_for_search` in `store/search`.

use std::sync::LazyLock;

/// Upper bound of the folding table. It covers all but a few rare cased scripts; Han starts above
/// it.
const TABLE_CHARS: u32 = 0x2e80;

/// Folded form of a character: up to seven UTF-8 bytes, and the length.
type Folded = ([u8; 7], u8);

static TABLE: LazyLock<Box<[Folded]>> = LazyLock::new(|| {
    let entry = |code: u32| {
        let folded: String = char::from_u32(code).into_iter().flat_map(fold_char).collect();
        let mut bytes = [0; 7];
        // No folded form is longer. If one were, both the text and the needle would be truncated
        // alike.
        let length = folded.len().min(bytes.len());
        bytes[..length].copy_from_slice(&folded.as_bytes()[..length]);
        (bytes, length as u8)
    };
    (0..TABLE_CHARS).map(entry).collect()
});

/// Folds one character.
pub fn fold_char(character: char) -> impl Iterator<Item = char> {
    character.to_uppercase().flat_map(char::to_lowercase)
}

/// Appends the folded `text` to `out`.
fn fold_into(text: &str, out: &mut Vec<u8>) {
    if text.is_ascii() {
        let start = out.len();
        out.extend_from_slice(text.as_bytes());
        out[start..].make_ascii_lowercase();
        return;
    }
    out.reserve(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let ascii = ascii_prefix_len(rest.as_bytes());
        let (head, tail) = rest.split_at(ascii);
        let start = out.len();
        out.extend_from_slice(head.as_bytes());
        out[start..].make_ascii_lowercase();
        // Fold the non-ASCII run one character at a time.
        let other = tail.bytes().position(|byte| byte.is_ascii()).unwrap_or(tail.len());
        let (other, tail) = tail.split_at(other);
        other.chars().for_each(|character| fold_char_into(character, out));
        rest = tail;
    }
}

/// Returns the length of the ASCII prefix of `text`, scanning several bytes at a time.
fn ascii_prefix_len(text: &[u8]) -> usize {
    const STRIDE: usize = 32;
    let (chunks, _) = text.as_chunks::<STRIDE>();
    let strides = chunks.iter().take_while(|chunk| chunk.is_ascii()).count() * STRIDE;
    let rest = &text[strides..];
    strides + rest.iter().position(|byte| !byte.is_ascii()).unwrap_or(rest.len())
}

fn fold_char_into(character: char, out: &mut Vec<u8>) {
    let mut push =
        |character: char| out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    match u32::from(character) {
        code @ 0..TABLE_CHARS => {
            let (bytes, length) = &TABLE[code as usize];
            out.extend_from_slice(&bytes[..usize::from(*length)]);
        }
        // Kana, Han, Hangul, emoji and the replacement character have no case.
        0xfffd | 0x2e80..0xa640 | 0xac00..0xd7a4 | 0x1_f300..0x1_fb00 => push(character),
        _ => fold_char(character).for_each(push),
    }
}

/// Case-folds text in the form used for stored words.
pub fn fold_case(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    fold_into(text, &mut out);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cases_are_equal() {
        for (one, other) in [
            ("HELLO World", "hello wORLD"),
            ("GRÜSSE", "grüße"),
            ("ΟΔΟΣ", "οδος"),
            ("ПРИВЕТ", "привет"),
            ("\u{212a}elvin", "kelvin"),
            ("Ǆ", "ǅ"),
            ("日本語", "日本語"),
            ("ＡＢＣ", "ａｂｃ"),
            ("𐐀", "𐐨"),
        ] {
            assert_eq!(fold_case(one), fold_case(other), "{one} {other}");
        }
        assert_ne!(fold_case("a"), fold_case("ä"));
    }

    #[test]
    fn every_character_folds_alike_by_table_and_without() {
        for character in '\0'..=char::MAX {
            let mut expected = String::new();
            expected.extend(fold_char(character));
            assert_eq!(
                fold_case(character.encode_utf8(&mut [0; 4])),
                expected.as_bytes(),
                "{character:?}"
            );
        }
    }
}
