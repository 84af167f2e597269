//! The part of a recovery that the directory records as outstanding.
//!
//! All records are plain settings, so they need no feature level.
//!
//! *Architecture Invariant:* this crate knows neither Raft nor the backup repository, so that front
//! ends can read it.

mod deferral;
mod fork;
mod former_replicas;
mod permissions;
mod site_state;
mod skips;
mod staged_accounts;

pub use deferral::{recipient_deferral, site_deferral, unknown_recipient_deferral};
pub use fork::{AbandonedHistory, Fork, ForkCandidate, UNRECONCILED, unmark_clone};
pub use former_replicas::{expect_replicas, forget_replicas, former_replicas};
pub use permissions::Permissions;
pub use site_state::{CloneMark, RepositoryCheck, SiteOrigin, SiteState, holds_mail, mark_clone};
pub use skips::skip_commands;
pub use staged_accounts::{defer_while_staged, prune_staged};
