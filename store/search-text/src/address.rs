//! Finds mail addresses in text.

use std::ops::Range;

use mailrook_types::Domain;
use unicode_normalization::char::is_combining_mark;

use crate::{folding::fold, token::is_unspaced};

/// Punctuation that a local part may have (RFC 5322 §3.2.3).
const LOCAL_PUNCTUATION: &str = ".!#$%&'’*+-/=?^_`{|}~";

/// Punctuation of local parts in prose, where the rest separates: `?to=ann@example.org`.
const PROSE_PUNCTUATION: &str = ".'’+-_";

/// Returns the range of the address around the `@` at `at`. Either side may be empty.
pub(crate) fn address_range(text: &str, at: usize, is_prose: bool) -> Range<usize> {
    let is_letter =
        |c: char| (c.is_alphanumeric() || is_combining_mark(c)) && !(is_prose && is_unspaced(c));
    let punctuation = if is_prose { PROSE_PUNCTUATION } else { LOCAL_PUNCTUATION };
    let before = text[..at].trim_end_matches(|c| is_letter(c) || punctuation.contains(c));
    let local = text[before.len()..at].trim_start_matches(['.', '\'', '’']);
    let mut after = text[at + 1..].split(|c| !is_letter(c) && c != '.' && c != '-');
    let domain = after.next().unwrap_or_default().trim_end_matches(['.', '-']);
    at - local.len()..at + 1 + domain.len()
}

/// Folds an address. An internationalised domain gets its ASCII form.
pub(crate) fn fold_address(address: &str) -> String {
    if let Some((local, domain)) = address.split_once('@')
        && !domain.is_ascii()
        && let Ok(domain) = Domain::parse_lenient(domain)
    {
        return format!("{}@{}", fold(local), domain.as_str());
    }
    fold(address)
}
