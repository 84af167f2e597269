//! In-memory indexes of accounts' emails, so that queries and counts need not read messages.
//!
//! An [`AccountIndex`] stores about fifty bytes per email: enough to filter and sort by mailbox,
//! keywords, date, size and thread. [`IndexCache`] holds the indexes of active accounts, and
//! updates them incrementally.

mod account_index;
mod cache;
mod counts;
mod interner;

pub use self::account_index::visible_copies;
pub(crate) use self::{
    account_index::{AccountIndex, EmailRow, KeywordTest, SYSTEM_KEYWORDS, merged_flags},
    cache::{CurrentIndex, IndexCache},
    counts::MailboxCounts,
    interner::InternedSet,
};
