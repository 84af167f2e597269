//! Text folding for search: i;unicode-casemap (RFC 5051), plus white space normalisation.
//!
//! - Case is folded, as in the module `case`.
//! - Characters are decomposed: ü becomes u with a diaeresis, however it was written; full-width
//!   and half-width letters, ligatures and the like become the letters that they stand for. Hangul
//!   is composed instead, because syllables are more selective than their letters in a
//!   [`SearchSignature`](crate::SearchSignature).
//! - White space of any kind and length, line ends included, is one space; between characters of scripts without
//!   spaces it is nothing. Invisible characters (soft hyphens, zero-width spaces) are dropped.
//!
//! Accents are kept, but as with RFC 5051, a text that ends in a letter is found before its accent: `u` in `ü`. Text
//! may be folded in pieces that are split by [`mailrook_mime::find_split`].

use std::sync::LazyLock;

use mailrook_mime::{depends_on_previous, fold_char, is_invisible, is_trailing_jamo};
use unicode_normalization::char::{
    canonical_combining_class, compose, decompose_canonical, decompose_compatible,
};

/// Upper bound of the characters that are folded by table lookup: all cased scripts except a few
/// rare ones, and kana.
const TABLE_CHARS: u32 = 0x3100;

/// Folded form of a character: up to seven UTF-8 bytes, plus either their count or one of the
/// markers below.
type Folded = ([u8; 7], u8);

/// Marker for a character that folds to a space. Consecutive spaces are collapsed.
const FOLDS_TO_SPACE: u8 = 0xfe;

/// Marker for a character whose folding depends on the preceding character, or is too long for the
/// table.
const NEEDS_CONTEXT: u8 = 0xff;

static TABLE: LazyLock<Box<[Folded]>> = LazyLock::new(|| {
    let entry = |code: u32| {
        let mut bytes = [0; 7];
        let mut folded = String::new();
        if let Some(character) = char::from_u32(code) {
            for_each_folded_char(character, &mut |part| folded.push(part));
        }
        let length = match folded.as_bytes() {
            b" " => FOLDS_TO_SPACE,
            _ if folded.starts_with(depends_on_previous) || folded.contains(' ') => NEEDS_CONTEXT,
            long if long.len() > bytes.len() => NEEDS_CONTEXT,
            short => {
                bytes[..short.len()].copy_from_slice(short);
                short.len() as u8
            }
        };
        (bytes, length)
    };
    (0..TABLE_CHARS).map(entry).collect()
});

/// Folds `text` for searching: normalises case, Unicode composition and white space.
pub fn fold_for_search(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    fold_into(text, &mut out);
    out
}

/// Folds a search string, and trims leading and trailing spaces, which the searched text may lack.
pub(crate) fn fold_search_text(needle: &str) -> Vec<u8> {
    let mut folded = fold_for_search(needle);
    if folded.ends_with(b" ")
        && last_char(&folded[..folded.len() - 1]).is_some_and(is_script_without_spaces)
    {
        folded.pop();
    }
    let behind_space = std::str::from_utf8(&folded).ok();
    let behind_space = behind_space.and_then(|text| text.strip_prefix(' '));
    if behind_space.is_some_and(|rest| rest.starts_with(is_script_without_spaces)) {
        folded.remove(0);
    }
    folded
}

/// Appends the folded `text` to `out`, as the continuation of the text there.
pub(crate) fn fold_into(text: &str, out: &mut Vec<u8>) {
    out.reserve(text.len());
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        match character {
            ' ' | '\t'..='\r' => push_space(out),
            '\0'..='\x7f' => {
                out.push(character.to_ascii_lowercase() as u8);
                let at = text.len() - rest.as_str().len();
                let len = fold_plain_ascii(&text.as_bytes()[at - 1..], out);
                rest = text[at + len..].chars();
            }
            _ => fold_char_into(character, out),
        }
    }
}

/// Fast path: appends the bytes after the first in lower case, eight at a time. Stops at a control
/// character, a non-ASCII byte, a second consecutive space, or near the end. Returns their number.
fn fold_plain_ascii(text: &[u8], out: &mut Vec<u8>) -> usize {
    let each = |byte: u8| u64::from_le_bytes([byte; 8]);
    let mut rest = text;
    while let (Some(before), Some([_, bytes @ ..])) = (rest.first_chunk(), rest.first_chunk::<9>())
    {
        let (before, bytes) = (u64::from_le_bytes(*before), u64::from_le_bytes(*bytes));
        // Each test sets the top bit of a byte. Carries only spoil bytes after the first stop.
        let from_a = bytes.wrapping_add(each(0x80 - b'A'));
        let after_z = bytes.wrapping_add(each(0x7f - b'Z'));
        let upper = from_a & !after_z & each(0x80);
        out.extend_from_slice(&(bytes | upper >> 2).to_le_bytes());
        let non_spaces = (before ^ each(b' ')) | (bytes ^ each(b' '));
        let second_space = non_spaces.wrapping_sub(each(1)) & !non_spaces;
        let stops = (bytes | bytes.wrapping_sub(each(b' ')) | second_space) & each(0x80);
        if stops != 0 {
            let len = stops.trailing_zeros() as usize / 8;
            out.truncate(out.len() - 8 + len);
            rest = &rest[len..];
            break;
        }
        rest = &rest[8..];
    }
    text.len() - rest.len()
}

fn fold_char_into(character: char, out: &mut Vec<u8>) {
    if out.ends_with(b" ") && is_script_without_spaces(character) {
        let before = last_char(&out[..out.len() - 1]);
        if before.is_some_and(is_script_without_spaces) {
            out.pop();
        }
    }
    match u32::from(character) {
        code @ 0..TABLE_CHARS => match &TABLE[code as usize] {
            (_, NEEDS_CONTEXT) => {}
            (_, FOLDS_TO_SPACE) => return push_space(out),
            (bytes, length) => {
                // A copy of a fixed size needs no call.
                let end = out.len() + usize::from(*length);
                out.extend_from_slice(bytes);
                return out.truncate(end);
            }
        },
        // Han, Hangul, emoji, and replacement characters are their own folded form.
        0xfffd | 0x3400..0xa000 | 0xac00..0xd7a4 | 0x1_f300..0x1_fb00 => {
            return out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        _ => {}
    }
    for_each_folded_char(character, &mut |part| push_folded_char(part, out));
}

/// Appends a space, unless `out` already ends with one.
fn push_space(out: &mut Vec<u8>) {
    if !out.ends_with(b" ") {
        out.push(b' ');
    }
}

/// Appends a folded character, keeping combining marks in Unicode's canonical order.
fn push_folded_char(character: char, out: &mut Vec<u8>) {
    let mut at = out.len();
    if character == ' ' {
        return push_space(out);
    }
    if is_trailing_jamo(character)
        && let Some(before) = last_char(out)
        && let Some(syllable) = compose(before, character)
    {
        out.truncate(at - before.len_utf8());
        return out.extend_from_slice(syllable.encode_utf8(&mut [0; 4]).as_bytes());
    }
    // Marks have a canonical order (Unicode §3.11), whichever was typed first.
    let class = canonical_combining_class(character);
    if class > 0 {
        for _ in 0..MARKS_MAX {
            match last_char(&out[..at]) {
                Some(before) if canonical_combining_class(before) > class => {
                    at -= before.len_utf8();
                }
                _ => break,
            }
        }
    }
    let mut bytes = [0; 4];
    let bytes = character.encode_utf8(&mut bytes).bytes();
    out.splice(at..at, bytes);
}

/// Maximum combining marks per letter that are put in canonical order. No language uses more
/// (Unicode Annex 15, §13).
const MARKS_MAX: usize = 30;

/// Passes each character of the folded form to `give`.
fn for_each_folded_char(character: char, give: &mut impl FnMut(char)) {
    let keeps = match u32::from(character) {
        // Hangul syllables, letters, and letters of half width.
        0xac00..0xd7a4 | 0x1100..0x1200 | 0x3131..0x318f | 0xffa1..0xffdd => true,
        _ if is_invisible(character) => return,
        _ if character.is_whitespace() => return give(' '),
        _ => false,
    };
    if keeps {
        return give(character);
    }
    let (mut is_first, mut is_spacing_mark) = (true, false);
    decompose_compatible(character, |part| {
        // `´` decomposes to a space with a mark, but is used as an apostrophe.
        is_spacing_mark |= is_first && part == ' ';
        is_first = false;
    });
    if is_spacing_mark {
        return decompose_canonical(character, give);
    }
    decompose_compatible(character, |part| {
        // Twice, as `ẞ` becomes `ß` first, and that `ss`.
        for folded in fold_char(part).flat_map(fold_char) {
            decompose_canonical(folded, |part| match part {
                // Hyphen, and non-breaking hyphen.
                '\u{2010}' => give('-'),
                part => give(part),
            });
        }
    });
}

/// Returns the last character of a byte string that may start in the middle of a character.
fn last_char(text: &[u8]) -> Option<char> {
    let start = text.iter().rposition(|byte| byte & 0xc0 != 0x80)?;
    std::str::from_utf8(&text[start..]).ok()?.chars().next()
}

/// True for Han, kana and their punctuation: a line may end between any two of them.
pub(crate) fn is_script_without_spaces(character: char) -> bool {
    matches!(u32::from(character),
        0x2e80..=0x2fff | 0x3001..0x3100 | 0x31f0..0x3200 | 0x3400..0xa000 | 0xf900..0xfb00 | 0x2_0000..0x4_0000)
}

#[cfg(test)]
mod tests {
    use unicode_normalization::UnicodeNormalization;

    use super::*;

    fn folded(text: &str) -> String {
        String::from_utf8(fold_for_search(text)).unwrap()
    }

    #[test]
    fn what_reads_alike_is_equal() {
        for (one, other) in [
            ("HELLO World", "hello wORLD"),
            ("GRÜSSE", "grüße"),
            ("GROẞ", "groß"),
            ("ΟΔΟΣ", "οδος"),
            ("ПРИВЕТ", "привет"),
            ("\u{212a}elvin", "kelvin"),
            ("Müller", "Mu\u{308}ller"),
            ("ОЙ", "ои\u{306}"),
            ("한글", "\u{1112}\u{1161}\u{11ab}\u{1100}\u{1173}\u{11af}"),
            ("ガス", "ｶﾞｽ"),
            ("ＡＢＣ　１", "abc 1"),
            ("ﬁnde", "finde"),
            ("1 000 EUR", "1\u{a0}000\u{202f}EUR"),
            ("two words", "two\r\n\t words"),
            ("日本語。東京", "日本\r\n語。\n 東京"),
            ("Kündigung", "Kün\u{ad}di\u{200b}gung"),
            ("e-mail", "e\u{2011}mail"),
            // A dot below and a circumflex, in either order and half composed.
            ("\u{1ec7}", "e\u{302}\u{323}"),
            ("\u{1ec7}", "\u{ea}\u{323}"),
            ("𐐀", "𐐨"),
        ] {
            assert_eq!(folded(one), folded(other), "{one} {other}");
        }
        for (one, other) in [("a", "ä"), ("´", " "), ("日", "曰"), ("a b", "ab"), ("한 글", "한글")]
        {
            assert_ne!(folded(one), folded(other), "{one} {other}");
        }
    }

    #[test]
    fn every_character_folds_as_its_normal_forms_do() {
        for character in '\0'..=char::MAX {
            let text = character.to_string();
            let expected = folded(&text);
            assert_eq!(folded(&text.nfd().collect::<String>()), expected, "{character:?}");
            assert_eq!(folded(&expected), expected, "{character:?}, again");
        }
    }

    #[test]
    fn pieces_fold_as_the_whole() {
        let text = "a b  c\r\n日本 語 e\u{302}\u{323}x \u{1112}\u{1161}\u{11ab} \u{ad} ｶﾞ ｽ end. ";
        for (end, _) in text.char_indices() {
            let text = &text[..end];
            let (head, tail) = text.split_at(mailrook_mime::find_split(text));
            assert_eq!(
                [fold_for_search(head), fold_for_search(tail)].concat(),
                fold_for_search(text),
                "{head:?} {tail:?}"
            );
        }
    }

    #[test]
    fn white_space_of_any_kind_is_one_space() {
        const BYTES: &[u8] = b"aB \r\n\t\x01";
        let filling = "Words in a line\r\nand more. ".repeat(20);
        for number in 0..BYTES.len().pow(5) {
            let bytes = (0..5).map(|place| BYTES[number / BYTES.len().pow(place) % BYTES.len()]);
            let text: String = bytes.map(char::from).collect();
            let text = match number % 3 {
                0 => text,
                1 => format!("{text}{filling}"),
                _ => format!("{filling}{text}x"),
            };
            let mut expected = String::new();
            for character in text.chars() {
                match character.is_ascii_whitespace() {
                    true if expected.ends_with(' ') => {}
                    true => expected.push(' '),
                    false => expected.push(character.to_ascii_lowercase()),
                }
            }
            assert_eq!(folded(&text), expected, "{text:?}");
        }
    }

    #[test]
    fn the_fast_path_folds_like_single_characters() {
        let pairs = ('\0'..='\u{a1}').flat_map(|c| [[c, c], [' ', c], [c, 'Z'], [c, '!']]);
        for pair in pairs {
            for at in 0..10 {
                let mut text = "@AZ[`az{ Mixed Case Words".to_owned();
                text.insert_str(at, &String::from_iter(pair));
                let mut expected = Vec::new();
                text.chars().for_each(|c| fold_char_into(c, &mut expected));
                assert_eq!(fold_for_search(&text), expected, "{text:?}");
            }
        }
    }

    #[test]
    fn spaces_that_may_not_be_there_are_not_looked_for() {
        assert_eq!(fold_search_text(" 日本 "), fold_for_search("日本"));
        assert_eq!(fold_search_text(" ab "), b" ab ");
        assert_eq!(fold_search_text(" "), b" ");
    }
}
