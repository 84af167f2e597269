//! Match types and comparators (RFC 5228 §2.7, RFC 5231).

mod casemap;
mod comparator;
mod posix_regex;
mod search;
mod wildcard;

pub(crate) use comparator::{Comparator, Relation};
pub(crate) use search::{Search, Verdict};

use casemap::UnicodeWildcard;
use posix_regex::PosixRegex;
use wildcard::Wildcard;

use crate::bytes::quoted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchType {
    Is,
    Contains,
    Matches,
    Regex,
    Value(Relation),
    Count(Relation),
}

/// Match type with its comparator.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MatchRule {
    pub match_type: MatchType,
    pub comparator: Comparator,
}

/// Key prepared for a [`MatchRule`].
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    key: Vec<u8>,
    form: Form,
}

#[derive(Clone, Debug)]
enum Form {
    Ordered(Relation),
    /// Relation to the key's canonical form in `i;unicode-casemap`.
    UnicodeOrdered(Relation, Vec<u8>),
    /// Substring to find. Like a wildcard's literals, it is folded if the comparator ignores case.
    Substring(Vec<u8>),
    Wildcard(Wildcard),
    UnicodeWildcard(UnicodeWildcard),
    Regex(PosixRegex),
}

impl Pattern {
    /// Prepares a key. Only a regular expression can be invalid.
    pub fn new(rule: MatchRule, key: &[u8]) -> Result<Self, String> {
        let ignore_case = rule.comparator == Comparator::AsciiCasemap;
        let is_unicode = rule.comparator == Comparator::UnicodeCasemap;
        let folded = || match rule.comparator {
            Comparator::AsciiCasemap => key.to_ascii_lowercase(),
            Comparator::UnicodeCasemap => casemap::fold_key(key),
            Comparator::Octet | Comparator::AsciiNumeric => key.to_vec(),
        };
        let ordered = |relation| match is_unicode {
            true => Form::UnicodeOrdered(relation, folded()),
            false => Form::Ordered(relation),
        };
        let form = match rule.match_type {
            MatchType::Is => ordered(Relation::Equal),
            MatchType::Value(relation) | MatchType::Count(relation) => ordered(relation),
            MatchType::Contains => Form::Substring(folded()),
            MatchType::Matches if is_unicode => Form::UnicodeWildcard(UnicodeWildcard::new(key)),
            MatchType::Matches => Form::Wildcard(Wildcard::new(&folded())),
            MatchType::Regex => {
                Form::Regex(PosixRegex::new(key, ignore_case).map_err(|cause| {
                    format!("invalid regular expression {}: {cause}", quoted(key))
                })?)
            }
        };
        Ok(Self { key: key.to_vec(), form })
    }

    /// Estimates the memory of a regular expression; 0 for other keys.
    pub fn regex_bytes(&self) -> usize {
        match &self.form {
            Form::Regex(regex) => regex.memory_bytes(),
            _ => 0,
        }
    }
}
