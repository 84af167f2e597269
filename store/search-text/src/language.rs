//! Guesses the language of a text in Latin script from its function words, to choose a stemmer.

use std::{collections::HashMap, sync::LazyLock};

use rust_stemmers::Algorithm;

/// Bytes at the start of a text that decide its language.
const SAMPLE_BYTES: usize = 2 << 10;

/// Stemmer, typical letters and frequent words of each language. English words count only for
/// English. Terms store the position in this list, and the earlier language wins a tie.
const LANGUAGES: [(Algorithm, &str, &str); 14] = [
    (
        Algorithm::English,
        "",
        "the and of to is for you that with this are have please your we it on from at be our",
    ),
    (
        Algorithm::German,
        "äöüß",
        "der die das und ist nicht ein eine einen ich sie wir für von zu den dem im auf bitte ihre sind anbei wurde",
    ),
    (
        Algorithm::French,
        "éèêç",
        "le la les de des du et est un une pour vous nous je que dans pas sur avec votre voici sont au",
    ),
    (
        Algorithm::Spanish,
        "ñóíá",
        "el la los las de del y es un una para por con que en su se está gracias adjunto",
    ),
    (
        Algorithm::Italian,
        "òìà",
        "il la le gli di del della che è un una con sono grazie questo ecco nel alla",
    ),
    (
        Algorithm::Portuguese,
        "ãõç",
        "os de da dos das que não uma um para em é por obrigado você foi segue",
    ),
    (Algorithm::Dutch, "", "de het een en van ik niet voor zijn op dat die wij uw te bij naar"),
    (Algorithm::Swedish, "åäö", "och att det är en ett som på för inte jag har av vi med här"),
    (Algorithm::Danish, "åæø", "og det er en et som på ikke jeg har af til vi med"),
    (Algorithm::Norwegian, "åæø", "og det er en et som på ikke jeg har av til vi med å"),
    (Algorithm::Finnish, "äö", "ja ei että se oli ovat tämä kiitos mutta kun olen myös tässä"),
    (Algorithm::Turkish, "ışğüöç", "bir bu için ile çok olarak değil lütfen ekte"),
    (Algorithm::Hungarian, "őűáé", "az és hogy nem egy van meg vagy köszönöm"),
    (Algorithm::Romanian, "ășț", "și în de la cu este pentru nu pe să"),
];

/// Languages of each frequent word.
static FREQUENT_WORDS: LazyLock<HashMap<&str, Vec<usize>>> = LazyLock::new(|| {
    let mut languages: HashMap<&str, Vec<usize>> = HashMap::new();
    for (language, (_, _, words)) in LANGUAGES.iter().enumerate() {
        for word in words.split(' ') {
            languages.entry(word).or_default().push(language);
        }
    }
    languages
});

/// Number of a language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Language(pub(crate) u8);

impl Language {
    pub(crate) const ENGLISH: Language = Language(0);
    pub(crate) const UNKNOWN: Language = Language(LANGUAGES.len() as u8);

    /// True if the language writes its compounds as one word.
    pub(crate) fn has_compounds(self) -> bool {
        use Algorithm::{Danish, Dutch, Finnish, German, Hungarian, Norwegian, Swedish};
        matches!(
            LANGUAGES.get(usize::from(self.0)),
            Some((Danish | Dutch | Finnish | German | Hungarian | Norwegian | Swedish, ..))
        )
    }

    pub(crate) fn detect(text: &str) -> Language {
        let text = text.trim_start();
        let sample = text[..text.floor_char_boundary(SAMPLE_BYTES)].to_lowercase();
        let is_ascii = sample.is_ascii();
        let mut scores = LANGUAGES.map(|(_, letters, _)| match is_ascii {
            true => 0,
            false => letters.chars().filter(|c| sample.contains(*c)).count(),
        });
        for word in sample.split_whitespace() {
            for language in FREQUENT_WORDS.get(word).into_iter().flatten() {
                // English forms are found in any text, so a bilingual one gets its other language.
                scores[*language] += if *language == 0 { 1 } else { 2 };
            }
        }
        let best = scores
            .iter()
            .enumerate()
            .rev()
            .filter(|(_, score)| **score > 0)
            .max_by_key(|(_, score)| **score);
        best.map_or(Language::UNKNOWN, |(language, _)| Language(language as u8))
    }

    /// Returns the stemmers of the languages other than English.
    pub(crate) fn others() -> impl Iterator<Item = (Language, Algorithm)> {
        let all = (0..).zip(LANGUAGES);
        all.skip(1).map(|(number, (algorithm, _, _))| (Language(number), algorithm))
    }
}
