//! Synchronizes accounts and groups from LDAP into the directory.
//!
//! A run of [`reconcile()`] reads the source and the directory, computes a plan as a pure function
//! of the two, and applies it in transactions. [`service`] decides when a sync runs, and on which
//! node.
//!
//! *Architecture Invariant:* this crate knows nothing of the LDAP protocol or of mail. It sees
//! entries through `UserSource`, and it never removes an account.

mod apply;
mod link;
mod options;
mod plan;
mod reconcile;
mod rename;
mod report;
mod reuse;
pub mod service;
mod state;
#[cfg(test)]
mod tests;
mod unlink;

pub use link::{Link, keep_disabled};
pub use options::{Selection, SyncOptions};
pub use reconcile::{preview_entry, reconcile};
pub use rename::RenameServices;
pub use report::{
    CHANGES_LISTED_MAX, Change, ChangeKind, Outcome, PROBLEMS_LISTED_MAX, Problem, Progress,
    SyncReport,
};
pub use reuse::{AddressClaim, AddressGuard};
pub use unlink::unlink;
