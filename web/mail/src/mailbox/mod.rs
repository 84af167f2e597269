//! Mailboxes (RFC 8621 §2).
//!
//! The store has one name with levels for each mailbox, as IMAP shows it; JMAP has a parent, and a name below it.

mod changes;
mod get;
mod input;
mod query;
mod set;
mod sort_order;
mod tree;

pub(crate) use self::{
    changes::changes,
    get::get,
    query::{query, query_changes},
    set::set,
};
