//! Common inflections, for texts too short to reveal their language and for forms that the stemmers
//! miss. All are folded.

use crate::language::Language;

/// Minimum letters before another language's ending in an English text. With four, `quote` would find "quota".
const ENGLISH_BASE_LEN_MIN: usize = 5;

/// Minimum letters of the base, and the endings of one word; `-` is the empty ending. Endings that
/// unrelated English words have need a longer base.
const PARADIGMS: &[(usize, &str)] = &[
    // Germanic
    (5, "- e en es s"),
    (4, "- en"),
    (3, "e en"),
    (6, "en t te ten"),
    (3, "er ern"),
    (3, "el eln"),
    (3, "nis nisse nissen"),
    (4, "in innen"),
    (4, "o um en"),
    (3, "uur uren"),
    (3, "aak aken"),
    (2, "aag agen"),
    (2, "ief ieven"),
    (2, "ijs ijzen"),
    (5, "a an or orna aen aer aene aerne"),
    (3, "ing ingar ingarna inger ingene"),
    // Romance
    (5, "a e ile"),
    (5, "a e i"),
    (4, "o i"),
    (3, "io i"),
    (4, "- es"),
    (2, "z ces"),
    (3, "al ail aux ais"),
    (3, "el eis"),
    (2, "u ux"),
    (3, "ao oes"),
    (3, "em ens"),
    (3, "er ez ee ees"),
    (3, "ar ado ada ados adas ando amos aron"),
    (3, "are ato ata ati iamo"),
    // Slavic
    (5, "- u ow ami ach em"),
    (5, "a y u ou ami ach"),
    (2, "owa owy owe owie"),
    (4, "ie ia iu iem"),
    (3, "osc osci"),
    (3, "- а я у ю е ы и і ом ем ов ев ей ів ам ами ах ой ою"),
    (3, "ок ек ка ки ку ке ком ков ків"),
    // Greek
    (3, "ο α ου ων οσ οι ουσ"),
    (3, "α ασ η ησ εσ εισ ων"),
    // Finnish, Hungarian and Turkish
    (4, "u ut un ua uja"),
    (3, "us ukset uksen usta"),
    (4, "a ak at"),
    (5, "- ok ek"),
    (5, "- lar ler lari leri si niz"),
    // Hebrew, Arabic, Persian and Hindi
    (3, "- ה ת ים ות"),
    (3, "ך כים"),
    (3, "ן נים נות"),
    (3, "- ه ات ها"),
    (3, "- ा े ें ों"),
];

/// English words that only look like inflections.
const LOOKALIKES: &[&str] = &[
    "chicken",
    "employee",
    "employees",
    "finale",
    "haven",
    "humane",
    "linen",
    "listen",
    "locale",
    "morale",
    "planes",
    "stripe",
    "stripes",
    "suites",
];

/// Frequent words whose forms are irregular, or too short for a rule.
const IRREGULAR_WORDS: &str = "add adds added adding, analysis analyses, bring brings brought, \
    build builds built, bus buses, buy buys buying bought, child children, choose chose chosen, \
    criterion criteria, forget forgot forgotten, give gave given, go goes going went gone, \
    index indexes indices, make makes made, man men, meet meets met, menu menus, \
    pay pays paying paid payment payments, run runs running ran, sell sells selling sold, send sends sending sent, \
    shelf shelves, speak spoke spoken, spend spent, take took taken, woman women, \
    write writes writing wrote written, bild bilder bildern, buch bucher buchern, flug fluge, \
    haus hauser hausern, hund hunde, jahr jahre jahren, kind kinder kindern kinderen, tag tage tagen, \
    huis huizen, ley leyes, mes meses, день дня дни дней, письмо письма писем";

/// Returns the listed forms of a word.
pub(crate) fn irregular_forms(word: &str) -> impl Iterator<Item = &'static str> {
    let words = IRREGULAR_WORDS.split(',').map(str::split_whitespace);
    words.filter(move |forms| forms.clone().any(|form| form == word)).flatten()
}

/// Reading of a word as a base and an ending.
#[derive(Clone, Debug)]
pub(crate) struct Inflection {
    pub(crate) base: String,
    paradigm: &'static str,
}

impl Inflection {
    /// Returns all readings of a word.
    pub(crate) fn all(word: &str) -> Vec<Inflection> {
        let readings = PARADIGMS.iter().flat_map(|&(len_min, paradigm)| {
            endings(paradigm)
                .filter_map(move |ending| word.strip_suffix(ending))
                .filter(move |base| base.chars().count() >= len_min)
                .map(move |base| Inflection { base: base.to_owned(), paradigm })
        });
        readings.filter(|_| !LOOKALIKES.contains(&word)).collect()
    }

    /// True if `other`, from a text in `language`, has the same base and a related ending.
    pub(crate) fn contains(&self, other: &str, language: Language) -> bool {
        (language != Language::ENGLISH || self.base.len() >= ENGLISH_BASE_LEN_MIN)
            && (other.strip_prefix(&self.base))
                .is_some_and(|rest| endings(self.paradigm).any(|ending| ending == rest))
            && !LOOKALIKES.contains(&other)
    }
}

fn endings(paradigm: &'static str) -> impl Iterator<Item = &'static str> {
    paradigm.split(' ').map(|ending| ending.trim_matches('-'))
}
