//! Removes the differences that do not matter in a search: case, width, accents and other optional
//! marks, invisible characters, and typographic punctuation.

use mailrook_mime::{fold_char, is_invisible};
use unicode_normalization::char::{decompose_compatible, is_combining_mark};

/// Mark that turns `и` into the separate letter `й`, which the Russian stemmer needs.
const BREVE: char = '\u{306}';

/// Folds a text: removes its case, accents and other optional marks.
pub fn fold(text: &str) -> String {
    let mut folded = String::with_capacity(text.len());
    let mut folder = Folder::default();
    text.chars().for_each(|c| folder.push(c, &mut folded));
    folded
}

/// Folds a text character by character. The result is decomposed.
#[derive(Default)]
pub(crate) struct Folder {
    keeps_breve: bool,
}

impl Folder {
    /// Appends the folded form of `c`, which may be empty.
    pub(crate) fn push(&mut self, c: char, out: &mut String) {
        match c {
            '\0'..='\x7f' => {
                self.keeps_breve = false;
                out.push(if c == '`' { '\'' } else { c.to_ascii_lowercase() });
            }
            // These would decompose into a space, or into letters that join the adjacent word.
            '´' => out.push('\''),
            '™' | '℠' | '№' => out.push(' '),
            _ if is_invisible(c) => {}
            _ => decompose_compatible(c, |part| {
                if !is_optional_mark(part) || (part == BREVE && self.keeps_breve) {
                    fold_char(part).for_each(|lower| push_plain(lower, out));
                }
                self.keeps_breve = matches!(part, 'и' | 'И');
            }),
        }
    }
}

/// True for marks that writers may omit. Indic and Thai vowels and Japanese voicing marks
/// distinguish words, and are kept.
fn is_optional_mark(c: char) -> bool {
    match u32::from(c) {
        // Arabic tatweel; Indic nuktas and Vedic accents; Ethiopic gemination.
        0x640 | 0x93c | 0xa3c | 0xabc | 0x951..=0x954 | 0x135d..=0x135f => true,
        // Thaana vowels are mandatory.
        0x780..=0x7bf => false,
        // From general accents to Cyrillic, Hebrew, Arabic and Syriac, and their supplements.
        0x300..=0x8ff | 0x1ab0..=0x1aff | 0x1cd0..=0x20ff | 0xfb1e | 0xfe20..=0xfe2f => {
            is_combining_mark(c)
        }
        _ => false,
    }
}

/// Appends a lower-case character, replacing variants that Unicode does not decompose.
fn push_plain(c: char, out: &mut String) {
    let plain = match c {
        'ß' => return out.push_str("ss"),
        'æ' => return out.push_str("ae"),
        'œ' => return out.push_str("oe"),
        'þ' => return out.push_str("th"),
        'ł' => 'l',
        'ø' => 'o',
        'đ' | 'ð' => 'd',
        'ħ' => 'h',
        'ŧ' => 't',
        // Alef wasla, teh marbuta, and the Persian and dotless forms of yeh and kaf.
        '\u{671}' => '\u{627}',
        '\u{629}' => '\u{647}',
        '\u{649}' | '\u{6cc}' => '\u{64a}',
        '\u{6a9}' => '\u{643}',
        '\u{660}'..='\u{669}' | '\u{6f0}'..='\u{6f9}' => {
            char::from_digit(u32::from(c) % 16, 10).unwrap_or(c)
        }
        '\u{2018}'..='\u{201b}' | '\u{2b9}'..='\u{2bf}' | '\u{2032}' | '\u{5f3}' => '\'',
        '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{5be}' => '-',
        _ => c,
    };
    out.push(plain);
}
