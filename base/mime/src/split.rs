//! Finds positions at which text can be split without changing its normalised form.

use unicode_normalization::char::canonical_combining_class;

/// Finds a position near the end of `text` at which the two halves can be folded separately.
pub fn find_split(text: &str) -> usize {
    /// Maximum number of characters examined. If none is a safe position, the text is split anyway.
    const CHARS_MAX: usize = 256;
    let mut after: Option<(usize, char)> = None;
    for (at, character) in text.char_indices().rev().take(CHARS_MAX) {
        if !character.is_whitespace()
            && let Some((cut, next)) = after
            && !next.is_whitespace()
            && !depends_on_previous(next)
        {
            return cut;
        }
        // Invisible characters are not safe split points.
        if !is_invisible(character) {
            after = Some((at, character));
        }
    }
    text.len()
}

/// True if the character's folded form depends on the preceding character.
pub fn depends_on_previous(character: char) -> bool {
    is_trailing_jamo(character) || canonical_combining_class(character) > 0
}

/// True for Hangul vowel and final-consonant jamo.
pub fn is_trailing_jamo(character: char) -> bool {
    matches!(character, '\u{1161}'..='\u{1175}' | '\u{11a8}'..='\u{11c2}')
}

/// True for a `Default_Ignorable_Code_Point` (Unicode's DerivedCoreProperties.txt).
pub fn is_invisible(character: char) -> bool {
    !character.is_ascii()
        && matches!(u32::from(character),
            0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f | 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f
            | 0x3164 | 0xfe00..=0xfe0f | 0xfeff | 0xffa0 | 0xfff0..=0xfff8 | 0x1_bca0..=0x1_bca3 | 0x1_d173..=0x1_d17a | 0xe_0000..=0xe_0fff)
}
