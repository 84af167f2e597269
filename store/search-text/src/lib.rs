//! Full-text search as users expect it: the searched text of a message, and the keywords that match it.
//!
//! - [`SearchedText`] holds names and addresses, subject, visible text, file names and the text of attachments. It
//!   yields the terms for an index: folded words, not stems.
//! - [`KeywordMatcher`] decides whether a [`Keyword`] matches that text. Its [`TermPattern`]s give the same result from
//!   an index, except that a phrase has to be verified.
//!
//! Substrings are matched by `mailrook-search`. See docs/design/search-text.md.
//!
//! *Architecture Invariant:* pure functions of values in memory. This crate knows no protocol, no storage and no index
//! format.

mod address;
mod compound;
mod field;
mod folding;
mod forms;
mod inflection;
mod keyword;
mod language;
mod matcher;
mod parts;
mod pattern;
mod phrase;
mod searched_text;
mod term;
#[cfg(test)]
mod tests;
mod token;
mod visible_text;

pub use field::{Field, Fields};
pub use folding::fold;
pub use keyword::Keyword;
pub use matcher::KeywordMatcher;
pub use parts::{binary_parts, file_name, text_and_binary_parts};
pub use pattern::TermPattern;
pub use searched_text::{PART_TEXT_BYTES_MAX, Passage, SearchedText};
pub use term::TERMS_VERSION;
pub use visible_text::text_without_markup;
