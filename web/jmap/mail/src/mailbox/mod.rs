//! Mailboxes (RFC 8621 §2).
//!
//! The store identifies a mailbox by a hierarchical name, as in IMAP. JMAP uses a parent id and a
//! name relative to it.

mod changes;
mod get;
mod guest;
mod input;
mod query;
mod set;
mod share_with;
mod sort_order;
mod tree;

pub(crate) use self::{
    changes::changes,
    get::get,
    query::{query, query_changes},
    set::set,
};
