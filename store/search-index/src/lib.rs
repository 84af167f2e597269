//! Word index of a node's replicas: for each account, immutable segment files that map terms to
//! messages and keep the text of attachments. See `docs/design/word-index.md`.
//!
//! The files are disposable. Each lookup reports the messages that it covers, and the caller scans
//! the others.
//!
//! *Architecture Invariant:* this crate knows no Raft, no mailboxes and no rights, and never writes
//! to the store.

mod account_index;
mod batch;
mod block_filter;
mod checkpoint;
mod deferred;
mod erasure;
mod extraction;
#[doc(hidden)]
pub mod fuzzing;
mod host;
mod indexer;
mod lookup;
mod segment;
mod segment_writer;
#[cfg(test)]
mod tests;
mod word_index;
mod work_queue;

pub use host::IndexHost;
pub use segment::Content;
pub use word_index::{IndexStatus, WordIndex};
