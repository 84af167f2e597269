//! Decides whether two folded words are forms of one word.
//!
//! The language of a query is unknown, and trying every stemmer would equate "car" with "care". A
//! stemmer therefore applies only to texts in its language or script. English forms and common
//! inflections are found everywhere, because a subject is too short to reveal its language.

use rust_stemmers::{Algorithm, Stemmer};
use unicode_normalization::UnicodeNormalization;

use crate::{folding::fold, inflection::Inflection, language::Language};

/// Minimum letters of a word that has forms, and of a stem.
const WORD_LEN_MIN: usize = 3;

/// Endings in which English forms differ. Snowball alone also equates "organ" and "organization".
const ENGLISH_ENDINGS: &[&str] = &[
    "", "s", "e", "es", "ed", "ing", "ings", "y", "ies", "ied", "ying", "ly", "ion", "ions",
    "ation", "ations", "ment", "ments", "al", "als",
];

/// Words with such an ending that do not mean what their base does.
const FALSE_DERIVATIVES: &[&str] =
    &["apartment", "department", "evening", "internal", "locale", "personal"];

/// Folded endings, and the spelling in which a stemmer recognises them.
const ACCENTED_ENDINGS: &[(Algorithm, &str, &str)] = &[
    (Algorithm::French, "ee", "ée"),
    (Algorithm::French, "ees", "ées"),
    (Algorithm::Spanish, "acion", "ación"),
    (Algorithm::Spanish, "ucion", "ución"),
    (Algorithm::Turkish, "lari", "ları"),
    (Algorithm::Turkish, "asi", "ası"),
    (Algorithm::Turkish, "ayi", "ayı"),
];

/// Articles, conjunctions and prepositions that Arabic attaches to a word.
const ARABIC_PROCLITICS: &[&str] = &["", "ال", "وال", "بال", "فال", "كال", "لل", "و"];

/// The same for Hebrew.
const HEBREW_PROCLITICS: &[&str] = &["", "ה", "ו", "ב", "ל", "וה", "מה", "שה"];

/// Forms of one word.
#[derive(Clone, Debug)]
pub(crate) struct WordForms {
    pub(crate) word: String,
    /// Start of every form, after its proclitic.
    pub(crate) root: String,
    proclitics: &'static [&'static str],
    english_stem: String,
    inflections: Vec<Inflection>,
    /// Other stems, each with the language of the texts to which it is restricted.
    stems: Vec<(Option<Language>, Algorithm, String)>,
}

impl WordForms {
    /// Returns `None` for a word without forms: a short one, a number or a code.
    pub(crate) fn new(word: &str) -> Option<WordForms> {
        if !has_forms(word) {
            return None;
        }
        let (algorithms, proclitics): (Vec<_>, &[&str]) = match u32::from(word.chars().next()?) {
            0..=0x7f => (
                Language::others()
                    .map(|(language, algorithm)| (Some(language), algorithm))
                    .collect(),
                &[""],
            ),
            0x370..=0x3ff => (vec![(None, Algorithm::Greek)], &[""]),
            0x400..=0x4ff => (vec![(None, Algorithm::Russian)], &[""]),
            0x590..=0x5ff => (Vec::new(), HEBREW_PROCLITICS),
            0x600..=0x6ff => (vec![(None, Algorithm::Arabic)], ARABIC_PROCLITICS),
            _ => (Vec::new(), &[""]),
        };
        let word = word.strip_prefix("ال").filter(|noun| has_forms(noun)).unwrap_or(word);
        let stems: Vec<_> = (algorithms.into_iter())
            .map(|(language, algorithm)| (language, algorithm, stem(algorithm, word)))
            .filter(|(_, _, stem)| has_forms(stem))
            .collect();
        let english_stem = stem(Algorithm::English, word);
        // The last letter of a stem may vary: "policy", "policies".
        let stable_len = |stem: &str| common_prefix(word, stem).chars().count().saturating_sub(1);
        let inflections = Inflection::all(word);
        let root_len = (stems.iter())
            .map(|(_, _, stem)| stable_len(stem).max(WORD_LEN_MIN))
            .chain(inflections.iter().map(|one| one.base.chars().count()))
            .fold(stable_len(&english_stem).max(WORD_LEN_MIN - 1), usize::min);
        Some(WordForms {
            word: word.to_owned(),
            root: word.chars().take(root_len).collect(),
            proclitics,
            english_stem,
            inflections,
            stems,
        })
    }

    /// Returns texts one of which starts each form.
    pub(crate) fn prefixes(&self) -> impl Iterator<Item = String> {
        self.proclitics.iter().map(|proclitic| format!("{proclitic}{}", self.root))
    }

    /// True if a text contains the root. A search runs this on every compound of an account.
    pub(crate) fn has_root_in(&self, text: &[u8]) -> bool {
        let root = self.root.as_bytes();
        root.is_empty() || (text.windows(root.len())).any(|part| part[0] == root[0] && part == root)
    }

    /// True if `other`, from a text in `language`, is a form of the word.
    pub(crate) fn contains(&self, other: &str, language: Language) -> bool {
        let mut bare = self.proclitics.iter().filter_map(|proclitic| other.strip_prefix(proclitic));
        bare.any(|other| {
            other.starts_with(&self.root)
                && has_forms(other)
                && (other == self.word
                    || (self.inflections.iter()).any(|one| one.contains(other, language))
                    || self.has_english_form(other)
                    || self.shares_stem(other, language))
        })
    }

    fn has_english_form(&self, other: &str) -> bool {
        let is_ending = |base: &str, ending: &str| {
            // A final consonant may double: "planned".
            let undoubled = ending.strip_prefix(|c: char| base.ends_with(c));
            ENGLISH_ENDINGS.contains(&ending)
                || undoubled.is_some_and(|rest| ENGLISH_ENDINGS.contains(&rest))
        };
        let common = common_prefix(&self.word, other);
        common.is_ascii()
            && FALSE_DERIVATIVES
                .iter()
                .all(|word| self.word.starts_with(word) == other.starts_with(word))
            && (self.root.len()..=common.len()).any(|at| {
                is_ending(&other[..at], &self.word[at..]) && is_ending(&other[..at], &other[at..])
            })
            && stem(Algorithm::English, other) == self.english_stem
    }

    fn shares_stem(&self, other: &str, language: Language) -> bool {
        self.stems.iter().any(|(only, algorithm, ours)| {
            // The shortest stems are ambiguous: "Tage" is a form of `tag`, but "Vater" not of `vat`.
            let is_close = ours.len() > WORD_LEN_MIN
                || self.word.len().min(other.len()) > WORD_LEN_MIN
                || self.word.len().abs_diff(other.len()) <= 1;
            only.is_none_or(|only| only == language) && is_close && stem(*algorithm, other) == *ours
        })
    }
}

fn has_forms(word: &str) -> bool {
    word.chars().count() >= WORD_LEN_MIN
        && !word.contains(|c: char| c.is_numeric() || c.is_ascii_punctuation())
}

fn stem(algorithm: Algorithm, word: &str) -> String {
    // Snowball keeps the plural of an abbreviation without vowels: "PDFs".
    let is_abbreviation =
        |word: &&str| word.len() >= WORD_LEN_MIN && !word.contains(['a', 'e', 'i', 'o', 'u', 'y']);
    let word = word.strip_suffix('s').filter(is_abbreviation).unwrap_or(word);
    let accented = (ACCENTED_ENDINGS.iter()).filter(|(only, _, _)| *only == algorithm).find_map(
        |(_, folded, accented)| Some(format!("{}{accented}", word.strip_suffix(folded)?)),
    );
    let stem = Stemmer::create(algorithm).stem(accented.as_deref().unwrap_or(word));
    fold(&stem).nfc().collect()
}

fn common_prefix<'w>(word: &'w str, other: &str) -> &'w str {
    let same = word.bytes().zip(other.bytes()).take_while(|(a, b)| a == b);
    &word[..word.floor_char_boundary(same.count())]
}
