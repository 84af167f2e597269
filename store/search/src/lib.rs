//! Searching, sorting and threading of messages, for IMAP and JMAP.
//!
//! - A [`SearchSignature`] is stored with each message, and lets a search skip most messages unread.
//! - An [`IndexSegment`] holds signatures sliced by bit, so that a [`TextQuery`] tests thousands of them at once.
//! - [`MessageMatcher`] evaluates one search key against the cheapest data first: signature, envelope, then text.
//! - [`SortIndex`] sorts messages, and [`build_threads_by_references`] threads them (RFC 5256). The caller passes
//!   compact summaries: a hundred thousand messages take some megabytes and some hundredths of a second.
//!
//! *Architecture Invariant:* pure functions of values in memory. This crate knows no protocol, no storage, no clock
//! and no async runtime.

mod collation;
mod folding;
mod index;
mod matcher;
mod signature;
mod sort;
mod substring;
mod thread;

pub use collation::collation_key;
pub use folding::fold_for_search;
pub use index::{IndexSegment, SegmentUids, SignatureSource, TextQuery};
pub use matcher::{
    AddressMatcher, EnvelopeField, EnvelopeMatcher, MatchResult, MessageMatcher, SearchedParts,
    SearchedRange,
};
pub use signature::{SearchNgrams, SearchSignature};
pub use sort::{SortCriterion, SortField, SortIndex, SortKeyTable, SortableMessage, sort_text};
pub use substring::TextMatcher;
pub use thread::{
    MessageThreads, ThreadNode, ThreadableMessage, ThreadingHash, ThreadingHasher,
    build_threads_by_references, build_threads_by_subject,
};
