//! Access to other accounts: ACLs, delegation, the index of owners who share, and subscriptions to
//! their mailboxes.
//!
//! *Architecture Invariant:* this crate knows no protocol, so IMAP, JMAP and Sieve find the same
//! rights.

pub mod delegation;
mod domain_access;
pub mod guest_access;
mod mailbox_recreation;
mod sharing_owners;
pub mod subscriptions;

pub use domain_access::RevokedDomainAccess;
pub use mailbox_recreation::MailboxRecreation;
pub use sharing_owners::{SHARING_OWNERS_MAX, ShareAudience, SharingOwners};
