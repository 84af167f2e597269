//! Reads backups: `mailrook restore`, and `mailrook backup list`, `browse` and `verify`.
//!
//! These commands open the repository directly, with the secret key that no server stores. Accounts
//! and domains are restored through the admin API of a running server; a cluster is restored into a
//! new data directory. [`FolderRestorer`] runs the same code inside a server, for the admin console.
//! Merges use the same reader ([`source`]), [plan](mail_plan) and [writer](mail_writer).
//!
//! *Architecture Invariant:* this crate starts no server and joins no Raft group. It does not know which user the server
//! runs as. Only the module `command` knows the command line.

pub mod account;
mod account_replay;
pub mod account_report;
pub mod account_state;
pub mod admin_connection;
mod annotations;
mod archived_moves;

mod body_repair;
mod body_search;
pub mod cluster_import;
mod cluster_part;
pub mod command;

mod contacts;
pub mod continued_source;
pub mod counterparts;
pub mod current_names;
mod deletions;
pub mod dkim;
mod domain;
mod empty_result;
pub mod error;
mod folder_restorer;
pub mod kept_mail;
mod later_legal_holds;
pub mod later_revocations;
pub mod lease;
pub mod live_account;
pub mod live_directory;
pub mod log_replay;
pub mod losses;
mod lost_bodies;
pub mod mail_plan;
pub mod mail_writer;
mod mbox;

mod moving_account;
pub mod observer;
mod offline_commands;
pub mod policies;
pub mod queue_replay;
pub mod recreated;
pub mod redirects;
mod references;
mod removed_accounts;
mod removed_mail;
pub mod repository;
pub mod revocations;
mod routes;
pub mod selection;
mod shard_rebuild;
mod shard_view;
pub mod shares;
mod sieve;
pub mod source;
mod stale_shares;
#[cfg(test)]
mod tests;
mod trial_restore;

pub use self::command::{BackupCommand, PrepareDataDir, RestoreCommand, run_backup, run_restore};
pub use self::folder_restorer::FolderRestorer;
