//! Turns empty machines into the nodes of one cluster.
//!
//! - [`NodeSetup`] initialises a data directory: on command, or by [converging](NodeSetup::converge)
//!   with the configured founders.
//! - [`FormationService`] runs on members. It gives join tokens to machines that prove the
//!   cluster's secret, and replaces the former identity of one that returns empty.
//!
//! The module `decision` has the founding protocol, and `docs/design/nodes.md` its rationale.
//!
//! *Architecture Invariant:* this crate knows no mail, and never deletes a store. Its decisions use
//! no socket, disk or clock.

mod absences;
mod commitment;
mod decision;
mod empty_node;
mod error;
mod protocol;
mod revocation;
mod secret;
mod service;
mod setup;
#[cfg(test)]
mod tests;

pub use error::FormationError;
pub use revocation::keep_secret_at_removal;
pub use secret::{check_secret_file, generate_secret, secret_fingerprint};
pub use service::{FaultSource, FormationService, Replacement, RunningMember};
pub use setup::{NodeSetup, SetupOutcome};

/// Callback that receives the reason for a wait, at each attempt.
pub type WaitObserver<'a> = &'a (dyn Fn(&str) + Sync);
