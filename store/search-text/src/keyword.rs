//! Splits a search string into words and phrases (RFC 8621 §4.4.1).

use serde::{Deserialize, Serialize};

use crate::{Fields, term::is_symbol};

/// Double quotation marks. Languages disagree on which of them open and close.
const DOUBLE_QUOTES: &str = "\"“”„‟«»「」『』＂";

/// Single quotation marks, which may also be apostrophes.
const SINGLE_QUOTES: &str = "'‘’‚‹›";

/// Word, address or phrase to search for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Keyword {
    /// Fields to search.
    pub fields: Fields,
    /// Text as typed, without quotation marks.
    pub text: String,
    /// True to match only these words, not their forms.
    pub is_quoted: bool,
}

impl Keyword {
    /// Maximum length of a search string. Callers enforce it, because it bounds the work per word of a message.
    pub const SEARCH_BYTES_MAX: usize = 4 << 10;

    /// Splits a search string into keywords, all of which must match. Punctuation between words is
    /// dropped; on its own, it matches nothing.
    pub fn parse_all(text: &str, fields: Fields) -> Vec<Keyword> {
        let mut keywords = Vec::new();
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let quoted = split_quoted(rest);
            let (text, after) =
                quoted.or_else(|| rest.split_once(char::is_whitespace)).unwrap_or((rest, ""));
            if !text.trim().is_empty() {
                keywords.push(Keyword {
                    fields,
                    text: text.trim().to_owned(),
                    is_quoted: quoted.is_some(),
                });
            }
            rest = after.trim_start();
        }
        let is_searchable = |keyword: &Keyword| {
            keyword.text.contains(|c: char| c.is_alphanumeric() || is_symbol(c))
        };
        if keywords.iter().any(is_searchable) {
            keywords.retain(is_searchable);
        }
        keywords
    }
}

/// Splits off a leading quotation, if it is closed. Backslashes stay, and count as punctuation.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let (quotes, inner) = [DOUBLE_QUOTES, SINGLE_QUOTES]
        .into_iter()
        .find_map(|quotes| Some((quotes, text.strip_prefix(|c: char| quotes.contains(c))?)))?;
    // A phrase in plain quotation marks may contain typographic ones.
    let closing = if text.starts_with('"') && inner.contains('"') { "\"" } else { quotes };
    let mut chars = inner.char_indices();
    while let Some((at, c)) = chars.next() {
        let after = &inner[at + c.len_utf8()..];
        if c == '\\' {
            chars.next();
        } else if closing.contains(c)
            && (quotes == DOUBLE_QUOTES || !after.starts_with(char::is_alphanumeric))
        {
            return Some((&inner[..at], after));
        }
    }
    None
}
