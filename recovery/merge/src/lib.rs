//! Merges a history that the site does not continue, from [the backup](BackupMerge) or from
//! [a returned node's tables](TableMerger). The site's own history stays.
//!
//! Three states are compared: the *fork*, which both histories share, the *end* of the other one, and
//! the live site. The site gets the accounts and the mail that came between fork and end, and loses the
//! access and the queued mail that went. Nothing that grants access is copied. Every step can be
//! repeated.
//!
//! *Architecture Invariant:* only the modules `backup` and `tables` know where a history is.

mod account;
mod backup;
mod clients;
mod differences;
mod fork;
mod history;
mod legal_holds;
mod queue;
mod report;
mod settings;
mod shares;
mod tables;
#[cfg(test)]
mod tests;

pub use backup::{BackupMerge, pending};
pub use report::MergeReport;
pub use tables::TableMerger;
