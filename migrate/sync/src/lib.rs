//! Synchronization of one account between an IMAP server (the *old server*) and the store.
//!
//! | stage | home | call |
//! |---|---|---|
//! | dry run | any | [`AccountSync::survey`] |
//! | copy and follow | old server | [`AccountSync::sync`], [`AccountSync::verify`] |
//! | cutover | switching | [`AccountSync::final_delta`], then [`AccountSync::release`] |
//! | rollback period | this cluster | [`AccountSync::fetch_stragglers`] |
//! | rollback | switching | [`AccountSync::sync_back`] |
//! | finish | this cluster | [`purge_retained`] |
//! | end | any | [`forget`] |
//!
//! Every call may be cancelled, or its process killed, at any point: the same call on any node then
//! continues without loss or duplicates. The crate keeps its own checkpoint in replicated state.
//!
//! *Architecture Invariant:* this crate knows nothing of back end assignments, leases or schedules.
//! Its caller guarantees that the account is hosted where the table says for each call.

mod account_sync;
mod acl;
mod checkpoint;
mod download;
mod error;
mod exceptions;
mod filler;
mod grantees;
mod mirror;
mod mirror_folder;
mod mirror_views;
mod name_survey;
mod names;
mod pass;
mod placeholders;
mod plan;
mod progress;
mod providers;
mod quota;
mod remote;
mod removal_guard;
mod report;
mod retention;
mod rollback;
mod rollback_folders;
mod rollback_rescue;
mod rollback_views;
mod script_references;
mod scripts;
mod stored_note;
mod stragglers;
mod subscriptions;
mod survey;
#[cfg(test)]
mod tests;
mod uid_ranges;
mod uidls;
mod unchanged;

pub use account_sync::{AccountSync, SyncOptions, SyncStores};
pub use checkpoint::forget;
pub use error::SyncError;
pub use exceptions::Exceptions;
pub use name_survey::NameSurvey;
pub use progress::{Progress, ProgressHandle};
pub use quota::settle_allowance;
pub use remote::{Connecting, OldServer, OldServerEndpoints};
pub use report::{FINDINGS_MAX, Finding, Survey, SurveyedFolder, SyncItem, SyncReport};
pub use retention::{RETAINED, RetainedMail, purge_retained};
pub use stored_note::StoredNote;
