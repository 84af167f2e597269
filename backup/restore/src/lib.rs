//! The commands that read a backup: `mailrook recover` and `restore`, and `mailrook backup list`, `browse` and `verify`.
//!
//! These commands open the repository directly, with the secret key that no server stores. Accounts
//! and domains are restored through the admin API of a running server; a cluster is restored into a
//! new data directory. [`FolderRestorer`] runs the same code inside a server, for the admin console,
//! and [`TableMerger`] for the return of a former primary.
//!
//! *Architecture Invariant:* this crate starts no server and joins no Raft group. It does not know which user the server
//! runs as. Only the module `command` knows the command line.

mod account;
mod account_replay;
mod account_report;
mod account_state;
mod admin_connection;
mod annotations;
mod archived_moves;
mod batch;
mod body_repair;
mod body_search;
mod cluster_import;
mod cluster_part;
mod command;
mod comparison;
mod contacts;
mod continued_source;
mod counterparts;
mod current_names;
mod deletions;
mod dkim;
mod domain;
mod empty_result;
mod error;
mod folder_restorer;
mod kept_mail;
mod later_legal_holds;
mod lease;
mod live_account;
mod live_directory;
mod log_replay;
mod losses;
mod lost_bodies;
mod mail_transfer;
mod mbox;
mod merge;
mod moving_account;
mod observer;
mod offline_commands;
mod point_in_time;
mod policies;
mod queue_replay;
mod recreated;
mod redirects;
mod references;
mod removed_accounts;
mod removed_mail;
mod repository;
mod routes;
mod selection;
mod shard_rebuild;
mod shard_view;
mod shares;
mod sieve;
mod source;
mod stale_shares;
#[cfg(test)]
mod tests;
mod trial_restore;

pub use self::command::{
    BackupCommand, PrepareDataDir, RecoverArguments, RecoveryAdvice, RestoreCommand,
    recovery_files, run_backup, run_recover, run_restore,
};
pub use self::{folder_restorer::FolderRestorer, merge::returned::TableMerger};
