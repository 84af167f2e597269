//! Compiles a keyword into term patterns, and matches it against a text.

use std::ops::Range;

use crate::{
    Field, Fields, Keyword, Passage, SearchedText, TermPattern,
    address::{address_range, fold_address},
    phrase::Phrase,
    term::{
        Chain, GRAM_LEN, TermKind, for_each_term, hashed_start, is_symbol, name_suffix, word_kind,
    },
    token::{Token, for_each_token},
};

/// Maximum number of patterns in a list, each of which is a lookup in the index.
const PATTERNS_MAX: usize = 16;

/// Compiled [`Keyword`].
#[derive(Clone, Debug)]
pub struct KeywordMatcher {
    fields: Fields,
    sufficient: Vec<TermPattern>,
    necessary: Vec<TermPattern>,
    phrase: Option<Phrase>,
}

impl KeywordMatcher {
    /// Compiles a keyword.
    pub fn new(keyword: &Keyword) -> KeywordMatcher {
        let (fields, text) = (keyword.fields, keyword.text.as_str());
        let mut tokens = Vec::new();
        for_each_token(text, &mut |token| tokens.push(token.clone()));
        let mut matcher =
            KeywordMatcher { fields, sufficient: Vec::new(), necessary: Vec::new(), phrase: None };
        if tokens.is_empty() {
            let pattern = |symbol| TermPattern::exact(fields, TermKind::Symbol, symbol);
            matcher.sufficient.extend(text.matches(is_symbol).take(PATTERNS_MAX).map(pattern));
        } else if let Some(pattern) = address_pattern(keyword) {
            matcher.sufficient.push(pattern);
        } else if let [word] = &tokens[..]
            && !word.is_unspaced
        {
            matcher.sufficient.push(word_pattern(keyword, word));
            matcher.phrase = Phrase::grouped_number(text).filter(|_| !keyword.is_quoted);
            let groups = matcher.phrase.iter().flat_map(|phrase| phrase.tokens.chunks(1));
            matcher.necessary = groups.flat_map(|group| run_patterns(fields, group)).collect();
        } else {
            matcher.add_phrase(keyword, tokens);
        }
        matcher
    }

    /// Returns patterns that prove a match if there are any, and a message has a term for each.
    pub fn sufficient(&self) -> &[TermPattern] {
        &self.sufficient
    }

    /// Returns the patterns of a phrase. If there are any, and a message has a term for each, it may
    /// match without the [sufficient](Self::sufficient) ones.
    pub fn necessary(&self) -> &[TermPattern] {
        &self.necessary
    }

    /// True if the keyword matches a message.
    pub fn matches(&self, text: &SearchedText) -> bool {
        let mut missing: Vec<&TermPattern> = self.sufficient.iter().collect();
        let mut passages =
            text.passages.iter().filter(|passage| self.fields.contains(passage.field));
        passages.any(|passage| {
            let mut is_match = false;
            if !missing.is_empty() {
                for_each_term(passage, &mut |term, _| {
                    missing.retain(|pattern| !pattern.matches(term))
                });
                is_match = missing.is_empty();
            }
            if !is_match
                && !self.necessary.is_empty()
                && let Some(phrase) = &self.phrase
            {
                phrase.find(&passage.text, &mut |_| is_match = true);
            }
            is_match
        })
    }

    /// Returns up to `count_max` matches in a passage. They are unsorted, and may overlap.
    pub fn find(&self, passage: &Passage, count_max: usize) -> Vec<Range<usize>> {
        let mut found = Vec::new();
        if !self.fields.contains(passage.field) {
            return found;
        }
        let mut add = |range| {
            if found.len() < count_max {
                found.push(range);
            }
        };
        if let Some(phrase) = &self.phrase {
            phrase.find(&passage.text, &mut add);
        }
        for_each_term(passage, &mut |term, range| {
            // An n-gram is only a piece of the phrase.
            if term[0] != TermKind::Gram as u8
                && self.sufficient.iter().any(|pattern| pattern.matches(term))
            {
                add(range);
            }
        });
        found
    }

    fn add_phrase(&mut self, keyword: &Keyword, tokens: Vec<Token>) {
        // A name may be incomplete, but `example.co` is not "example.com".
        let is_name = self.fields.is_subset(Fields::ADDRESSES) && !keyword.text.contains('.');
        let is_prefix = is_prefix(keyword) || (is_name && !keyword.is_quoted);
        let runs: Vec<&[Token]> =
            tokens.chunk_by(|one, next| one.is_unspaced && next.continues_run()).collect();
        let mut patterns: Vec<TermPattern> =
            runs.iter().flat_map(|run| run_patterns(self.fields, run)).collect();
        let grams_max = if keyword.is_quoted { 1 } else { PATTERNS_MAX };
        if runs.len() == 1 && patterns.len() <= grams_max {
            self.sufficient = patterns;
        } else {
            if is_prefix && let Some((pattern, last)) = patterns.last_mut().zip(tokens.last()) {
                pattern.add_completions(&last.text);
                pattern.add_completions(&hashed_start(&last.text));
            }
            patterns.truncate(PATTERNS_MAX);
            self.necessary = patterns;
            let joined = Chain::join(&tokens).filter(|_| !keyword.is_quoted);
            self.sufficient.extend(joined.map(|word| TermPattern::forms(self.fields, &word)));
        }
        self.phrase = Some(Phrase { tokens, is_prefix, is_spaced: false });
    }
}

/// True for `invo*`.
fn is_prefix(keyword: &Keyword) -> bool {
    !keyword.is_quoted && keyword.text.ends_with('*')
}

/// Returns the pattern of `ann@example.org`, `@example.org` or the incomplete `ann@exa`.
fn address_pattern(keyword: &Keyword) -> Option<TermPattern> {
    let text = keyword.text.trim_start_matches("mailto:").trim_start_matches('*');
    let at = text.find('@')?;
    let range = address_range(text, at, false);
    if [&text[..range.start], &text[range.end..]]
        .iter()
        .any(|rest| rest.contains(char::is_alphanumeric))
    {
        return None;
    }
    // Some clients append `*` to every word, so it does not make an address incomplete.
    let is_complete =
        text[at..range.end].contains('.') || (keyword.is_quoted && range.end > at + 1);
    let address = fold_address(&text[range]);
    Some(match is_complete {
        true => TermPattern::exact(keyword.fields, TermKind::Address, &address),
        false => TermPattern::prefix(keyword.fields, TermKind::Address, &address),
    })
}

fn word_pattern(keyword: &Keyword, token: &Token) -> TermPattern {
    let (fields, word) = (keyword.fields, token.text.as_str());
    if fields == Field::FileName.into() && keyword.text.trim_start_matches('*').starts_with('.') {
        return TermPattern::exact(fields, TermKind::Extension, word);
    }
    if let Some(signs) = name_suffix(&keyword.text, token) {
        return TermPattern::exact(fields, TermKind::Symbol, &format!("{word}{signs}"));
    }
    if keyword.is_quoted {
        return TermPattern::exact(fields, word_kind(word), word);
    }
    let mut pattern = TermPattern::forms(fields, word);
    if is_prefix(keyword) || fields.is_subset(Fields::ADDRESSES) {
        pattern.add_completions(word);
    }
    pattern
}

/// Returns the patterns of one exact word, or of a run of unspaced characters.
fn run_patterns(fields: Fields, run: &[Token]) -> Vec<TermPattern> {
    let pattern = |window: &[Token]| {
        let text: String = window.iter().map(|token| token.text.as_str()).collect();
        match window[0].is_unspaced {
            true => TermPattern::prefix(fields, TermKind::Gram, &text),
            false => TermPattern::exact(fields, word_kind(&text), &text),
        }
    };
    run.windows(run.len().min(GRAM_LEN)).map(pattern).collect()
}
