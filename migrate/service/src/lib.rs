//! Runs the migrations of a cluster: the schedule, cutover and rollback.
//!
//! Each migration is a record in a cluster-wide table. Admin commands write requests into it, on
//! any node. One node at a time holds a lease and carries the requests out. The lease only avoids
//! double work: safety comes from the fencing token that each job takes from the directory. See
//! `docs/design/migration.md`.
//!
//! *Architecture Invariant:* this crate reads no mail and speaks no mail protocol. It decides when
//! `mailrook-migrate-sync` runs, and which server hosts an account.

mod check;
mod commands;
mod engine;
mod job;
mod lease;
mod metrics;
mod purge;
mod record;
mod scheduler;
mod service;
mod sessions;
mod sharing;
mod switch;
mod table;
#[cfg(test)]
mod tests;

pub use lease::fetch_summary;
pub use metrics::add_summary_metrics;
pub use service::MigrationService;
