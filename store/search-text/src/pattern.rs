//! Sets of terms, in a form that a sorted dictionary can enumerate.

use unicode_normalization::char::is_combining_mark;

use crate::{
    Fields,
    compound::{PART_LEN_MIN, has_part},
    forms::WordForms,
    inflection::irregular_forms,
    term::{Term, TermKind, shorten, word_kind},
};

/// Kinds of terms that an unquoted word can match.
const WORD_KINDS: [TermKind; 3] = [TermKind::Compound, TermKind::Variant, TermKind::Word];

/// Set of terms, any of which satisfies a part of a keyword.
#[derive(Clone, Debug)]
pub struct TermPattern {
    fields: Fields,
    rules: Vec<(TermKind, Rule)>,
}

/// Condition on the text of a term.
#[derive(Clone, Debug)]
enum Rule {
    Exact(String),
    Prefix(String),
    Form(WordForms),
    FormOrPart(WordForms),
}

impl TermPattern {
    /// Returns sorted prefixes of disjoint ranges, which contain all matching terms.
    pub fn prefixes(&self) -> Vec<Vec<u8>> {
        let mut prefixes = Vec::new();
        for (kind, rule) in &self.rules {
            let mut add = |text: &str| prefixes.push([&[*kind as u8], text.as_bytes()].concat());
            match rule {
                Rule::Exact(text) => add(&format!("{text}\0")),
                Rule::Prefix(text) => add(text),
                Rule::Form(forms) => forms.prefixes().for_each(|text| add(&text)),
                Rule::FormOrPart(_) => add(""),
            }
        }
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        prefixes
    }

    /// Returns byte strings, one of which each matching term contains.
    pub fn infixes(&self) -> Vec<Vec<u8>> {
        let mut infixes = Vec::new();
        for (_, rule) in &self.rules {
            let text = match rule {
                Rule::Exact(text) | Rule::Prefix(text) => text,
                Rule::Form(forms) | Rule::FormOrPart(forms) => &forms.root,
            };
            infixes.push(text.as_bytes().to_vec());
        }
        infixes.dedup();
        infixes
    }

    /// True if the set contains an encoded term.
    pub fn matches(&self, term: &[u8]) -> bool {
        Term::decode(term).is_some_and(|term| {
            self.fields.contains_number(term.field)
                && (self.rules.iter())
                    .any(|(kind, rule)| *kind as u8 == term.kind && rule.matches(&term))
        })
    }

    /// Matches the domain of every address in these fields.
    pub fn any_address(fields: Fields) -> TermPattern {
        TermPattern::prefix(fields, TermKind::Address, "@")
    }

    pub(crate) fn exact(fields: Fields, kind: TermKind, text: &str) -> TermPattern {
        TermPattern { fields, rules: vec![(kind, Rule::exact(kind, text))] }
    }

    pub(crate) fn prefix(fields: Fields, kind: TermKind, text: &str) -> TermPattern {
        let mut pattern = TermPattern::exact(fields, kind, text);
        pattern.rules.push((kind, Rule::Prefix(text.to_owned())));
        pattern
    }

    /// Matches a word, its forms, and compounds that contain it.
    pub(crate) fn forms(fields: Fields, word: &str) -> TermPattern {
        let mut rules = Vec::from(
            [word_kind(word), TermKind::Variant].map(|kind| (kind, Rule::exact(kind, word))),
        );
        for form in irregular_forms(word) {
            rules.push((word_kind(form), Rule::Exact(form.to_owned())));
        }
        if let Some(forms) = WordForms::new(word) {
            let may_be_part = word.chars().count() >= PART_LEN_MIN;
            rules.extend(WORD_KINDS.map(|kind| match kind {
                TermKind::Compound if may_be_part => (kind, Rule::FormOrPart(forms.clone())),
                _ => (kind, Rule::Form(forms.clone())),
            }));
        }
        TermPattern { fields, rules }
    }

    /// Adds the words that start with `start`.
    pub(crate) fn add_completions(&mut self, start: &str) {
        self.rules.extend(WORD_KINDS.map(|kind| (kind, Rule::Prefix(start.to_owned()))));
    }
}

impl Rule {
    fn exact(kind: TermKind, text: &str) -> Rule {
        Rule::Exact(shorten(kind, text).into_owned())
    }

    fn matches(&self, term: &Term<'_>) -> bool {
        let text = || str::from_utf8(term.text).unwrap_or_default();
        match self {
            Rule::Exact(wanted) => term.text == wanted.as_bytes(),
            // In an n-gram, a following mark makes the last character a different one.
            Rule::Prefix(start) => text().strip_prefix(start).is_some_and(|rest| {
                term.kind != TermKind::Gram as u8 || !rest.starts_with(is_combining_mark)
            }),
            Rule::Form(forms) => forms.contains(text(), term.language),
            Rule::FormOrPart(forms) if !forms.has_root_in(term.text) => false,
            Rule::FormOrPart(forms) => {
                let text = text();
                forms.contains(text, term.language) || has_part(text, forms, term.language)
            }
        }
    }
}
