//! Backups of a running cluster.
//!
//! One node is the *coordinator*: the leader of the meta group, or the node that received an
//! administrator's request. It directs the other nodes to write their replicas to the repository.
//! If it fails, the next leader takes over, and objects that are already stored are not written
//! again. Between snapshots, the Raft logs are archived.
//!
//! *Architecture Invariant:* this crate never has the secret key, and so cannot read a backup. It
//! does not know how the server is started or assembled.

mod access;
mod archive;
mod archive_timer;
mod body_filter;
mod cold;
mod cold_parts;
mod election_wait;
mod error;
mod generation;
mod group_reader;
mod job;
mod log_comparison;
mod metrics;
mod omissions;
mod pacer;
mod peers;
mod progress;
mod records;
mod replicas;
mod repository_tasks;
mod retention_marks;
mod rollback_fork;
mod rollback_guard;
mod rollback_record;
mod rollback_recovery;
mod rollback_step;
mod schedule;
mod service;
mod snapshot;
mod worker;

pub use cold::{ColdService, cold_target};
pub use error::SettingsError;
pub use job::{configured_access, target};
pub use records::backed_up_cluster;
pub use replicas::Replicas;
pub use service::{BackupService, cache_dir};
