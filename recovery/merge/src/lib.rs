//! Merges a history that the site does not continue, from [the backup](BackupMerge), or from the tables
//! of a [returned](TableMerger) or [removed](RemovedNodeMerge) node. The site's own history stays.
//!
//! Three states are compared: the *fork*, which both histories share, the *end* of the other one, and
//! the live site. The site gets the accounts and the mail that came between fork and end, and loses the
//! access and the queued mail that went. Nothing that grants access is copied. Every step can be
//! repeated.
//!
//! *Architecture Invariant:* only the modules `backup`, `tables` and `removed_node` know where a history is.

mod account;
mod backup;
mod clients;
mod differences;
mod fork;
mod history;
mod legal_holds;
mod queue;
mod removed_node;
mod report;
mod settings;
mod shares;
mod tables;
#[cfg(test)]
mod tests;

pub use backup::{BackupMerge, pending};
pub use removed_node::RemovedNodeMerge;
pub use report::MergeReport;
pub use tables::TableMerger;
