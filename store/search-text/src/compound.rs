//! Finds parts of long compounds, such as `rechnung` in "Stromrechnung", without a word list.

use crate::{forms::WordForms, language::Language};

/// Minimum letters of a compound. "private" and "printable" are shorter.
const COMPOUND_LEN_MIN: usize = 10;

/// Minimum letters of a compound with one of the [`SUFFIXES`]: "Projektmanagement", not "department".
const SUFFIXED_LEN_MIN: usize = 15;

/// Minimum letters of a compound in `-ing`, which also ends Dutch and Scandinavian nouns.
const ING_LEN_MIN: usize = 13;

/// Minimum letters of a searched part.
pub(crate) const PART_LEN_MIN: usize = 4;

/// Minimum letters of the neighbouring part.
const NEIGHBOUR_LEN_MIN: usize = 3;

/// English and Romance suffixes, which make a word long without making it a compound.
const SUFFIXES: &[&str] = &[
    "ion", "ent", "ant", "able", "ible", "y", "itie", "nes", "ed", "ive", "ou", "al", "nce", "ate",
    "ize", "ure", "ic", "ism", "ator", "mente", "ione", "ioni", "cao", "dad", "ado", "ada", "ento",
    "ique", "ship", "ular",
];

/// Prefixes, which are not parts.
const PREFIXES: &[&str] = &[
    "com", "con", "dis", "inter", "mis", "non", "per", "pre", "pro", "sub", "sup", "trans",
    "under", "ver",
];

/// True if a folded word is long enough to be a compound, whatever its suffix.
pub(crate) fn is_long_word(word: &str) -> bool {
    word.len() >= COMPOUND_LEN_MIN && !word.contains(char::is_numeric)
}

/// True if parts are searched in a folded word, in a text of any language.
pub(crate) fn may_be_compound(word: &str) -> bool {
    if !is_long_word(word) {
        return false;
    }
    let singular = word.strip_suffix('s').unwrap_or(word);
    let len_min = if singular.ends_with("ing") {
        ING_LEN_MIN
    } else if !word.is_ascii() || SUFFIXES.iter().any(|suffix| singular.ends_with(suffix)) {
        SUFFIXED_LEN_MIN
    } else {
        COMPOUND_LEN_MIN
    };
    word.chars().count() >= len_min
}

/// True if `compound` contains the word of `part`, or ends in one of its forms.
pub(crate) fn has_part(compound: &str, part: &WordForms, language: Language) -> bool {
    let len = |text: &str| text.chars().count();
    let is_short = || len(&part.word) <= PART_LEN_MIN;
    let starts_at = |at: usize| {
        let (before, rest) = compound.split_at(at);
        if at > 0 && (len(before) < NEIGHBOUR_LEN_MIN || PREFIXES.contains(&before)) {
            return false;
        }
        match rest.strip_prefix(&part.word) {
            // A short word occurs in the middle of English words by chance.
            Some(after) if len(after) >= NEIGHBOUR_LEN_MIN => {
                at == 0 || !is_short() || language.has_compounds()
            }
            None if is_short() => false,
            // So does another form of a word: `ending` is not a part of "recommends".
            None if !language.has_compounds() && !part.word.starts_with(rest) => false,
            _ => len(rest) >= PART_LEN_MIN && part.contains(rest, language),
        }
    };
    let root = part.root.as_str();
    compound.match_indices(root).any(|(at, _)| starts_at(at))
}
