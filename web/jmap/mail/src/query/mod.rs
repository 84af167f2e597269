//! `Email/query` and `Email/queryChanges` (RFC 8621 §4.4 and §4.5).
//!
//! `filter` compiles the conditions into tests. Most need only the account's index, and the word
//! index decides most text conditions. `scan` runs the rest on the remaining messages, in result
//! order, and stops when the requested window is full.
//! `first_page` responds to a client's usual first query before the index is loaded.

mod changes;
mod condition;
mod filter;
mod first_page;
mod run;
mod scan;
mod sort;
mod words;

pub(crate) use self::{
    changes::query_changes,
    condition::{EmailCondition, parse_search},
    filter::EmailFilter,
    run::query,
    sort::{SORT_PROPERTIES, SortKeyCache},
};
pub use words::parse_words;
