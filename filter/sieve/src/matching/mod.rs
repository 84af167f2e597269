//! Match types and comparators (RFC 5228 §2.7, RFC 5231).

mod comparator;
mod posix_regex;
mod search;
mod wildcard;

pub(crate) use comparator::{Comparator, Relation};
pub(crate) use search::{Search, Verdict};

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
    /// Substring to find. Like a wildcard's literals, it is lowercased if the comparator ignores
    /// case.
    Substring(Vec<u8>),
    Wildcard(Wildcard),
    Regex(PosixRegex),
}

impl Pattern {
    /// Prepares a key. Only a regular expression can be invalid.
    pub fn new(rule: MatchRule, key: &[u8]) -> Result<Self, String> {
        let ignore_case = rule.comparator == Comparator::AsciiCasemap;
        let folded = || {
            if ignore_case {
                key.to_ascii_lowercase()
            } else {
                key.to_vec()
            }
        };
        let form = match rule.match_type {
            MatchType::Is => Form::Ordered(Relation::Equal),
            MatchType::Value(relation) | MatchType::Count(relation) => Form::Ordered(relation),
            MatchType::Contains => Form::Substring(folded()),
            MatchType::Matches => Form::Wildcard(Wildcard::new(&folded())),
            MatchType::Regex => {
                Form::Regex(PosixRegex::new(key, ignore_case).map_err(|cause| {
                    format!("invalid regular expression {}: {cause}", quoted(key))
                })?)
            }
        };
        Ok(Self {
            key: key.to_vec(),
            form,
        })
    }

    /// Estimates the memory of a regular expression; 0 for other keys.
    pub fn regex_bytes(&self) -> usize {
        match &self.form {
            Form::Regex(regex) => regex.memory_bytes(),
            _ => 0,
        }
    }
}
