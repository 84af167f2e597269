//! Patterns for header fields, and the automaton that finds all of them in one pass.

use std::{collections::HashSet, fmt};

use aho_corasick::AhoCorasick;
use mailrook_mime::{decode_header, fold_char, parse_header_fields};
use serde::{Deserialize, Serialize};

use crate::pattern::trimmed;

/// Maximum length of a pattern, so that a rule's conditions fit into the name of its record.
const PATTERN_BYTES_MAX: usize = 200;

/// Maximum length of all field values that are searched in one message. Fields that no rule names
/// do not count. Postfix's `header_size_limit` is a tenth of this, for each field.
const SEARCHED_BYTES_MAX: usize = 1 << 20;

const WILDCARD: char = '*';

/// Substring match on a header field, ignoring case, encoding and folding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HeaderPattern {
    /// Field name in lower case.
    name: String,
    /// Case-folded text, in which `*` is a wildcard. If empty, any field with this name matches.
    text: String,
}

impl HeaderPattern {
    /// Parses `Name: text`.
    ///
    /// # Errors
    /// Returns a message that names the cause.
    pub fn parse(pattern: &str) -> Result<HeaderPattern, String> {
        let wrong = |why: &str| {
            Err(format!(
                "{pattern:?} is not a header pattern: {why}; use \"Subject: some text\", in which \
                 * stands for any text, or \"List-Id:\" for any such field"
            ))
        };
        let Some((name, text)) = trimmed(pattern).split_once(':') else {
            return wrong("the field name and its colon are missing");
        };
        let (name, text) = (name.trim_end().to_ascii_lowercase(), folded(text));
        let is_slashed = text.len() > 2 && text.starts_with('/') && text.ends_with('/');
        if name.starts_with(['/', '^']) || is_slashed {
            return wrong("regular expressions are not supported");
        }
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_graphic() && c != WILDCARD) {
            return wrong("the field name is invalid");
        }
        if name.len() + text.len() > PATTERN_BYTES_MAX {
            return wrong(&format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        let inner = text.trim_matches([WILDCARD, ' ']);
        if inner.is_empty() && text.len() > 1 {
            return wrong("it has only wildcards, and would match every text");
        }
        let text = inner.to_owned();
        Ok(HeaderPattern { name, text })
    }

    /// Specificity among header patterns: the longest text ranks highest. Never 0.
    pub(crate) fn specificity(&self) -> usize {
        1 + self.text.len()
    }

    /// Text that every matching [`searched_line`] contains.
    fn needle(&self) -> String {
        match self.text.split(WILDCARD).max_by_key(|piece| piece.len()) {
            Some("") | None => searched_line(&self.name, ""),
            Some(piece) => piece.to_owned(),
        }
    }

    fn matches(&self, name: &str, mut value: &str) -> bool {
        let find_next = |piece: &str| match value.split_once(piece) {
            Some((_, rest)) => {
                value = rest;
                true
            }
            None => false,
        };
        self.name == name && self.text.split(WILDCARD).all(find_next)
    }
}

impl fmt::Display for HeaderPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let blank = if self.text.is_empty() { "" } else { " " };
        write!(f, "{}:{blank}{}", self.name, self.text)
    }
}

/// Automaton over all header patterns.
#[derive(Debug)]
pub(crate) struct HeaderSearch {
    /// Patterns in the order of the automaton's needles.
    patterns: Vec<HeaderPattern>,
    names: HashSet<String>,
    automaton: AhoCorasick,
}

impl HeaderSearch {
    pub(crate) fn new(patterns: Vec<HeaderPattern>) -> HeaderSearch {
        let automaton = AhoCorasick::new(patterns.iter().map(HeaderPattern::needle));
        HeaderSearch {
            names: patterns.iter().map(|one| one.name.clone()).collect(),
            automaton: automaton.expect("the limits on rules keep the states below 2^31"),
            patterns,
        }
    }

    /// Returns the patterns that the header of `message` matches.
    pub(crate) fn find(&self, message: &[u8]) -> HashSet<&HeaderPattern> {
        let mut found = HashSet::new();
        if self.patterns.is_empty() {
            return found;
        }
        let mut room = SEARCHED_BYTES_MAX;
        for field in parse_header_fields(message) {
            let name = String::from_utf8_lossy(field.name).to_ascii_lowercase();
            if room == 0 || !self.names.contains(&name) {
                continue;
            }
            let value = field.value.get(..room).unwrap_or(field.value);
            room = room.saturating_sub(field.raw.len());
            let value = folded(&decode_header(value));
            let line = searched_line(&name, &value);
            let hits = self.automaton.find_overlapping_iter(&line);
            let candidates: HashSet<usize> = hits.map(|hit| hit.pattern().as_usize()).collect();
            let candidates = candidates.into_iter().map(|at| &self.patterns[at]);
            found.extend(candidates.filter(|pattern| pattern.matches(&name, &value)));
        }
        found
    }
}

/// Formats a field as input for the automaton. The normalised value contains no line feed.
fn searched_line(name: &str, value: &str) -> String {
    format!("\n{name}:{value}")
}

/// Case-folds the text, and collapses each run of white space to a single space.
fn folded(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    match words.join(" ") {
        text if text.is_ascii() => text.to_ascii_lowercase(),
        text => text.chars().flat_map(fold_char).collect(),
    }
}
