//! The repository that backups are kept in: a folder, or a bucket of an S3-compatible store.
//!
//! Servers write with a [`BackupWriter`]: snapshots of all groups of the cluster, and the entries of
//! their logs in between. They encrypt for a key that they do not have. The holder of that key reads
//! with a [`BackupReader`]. `docs/design/backup.md` has the format, and what a thief can do.
//!
//! Calls block. They come from threads that may wait, as one that holds a view of the tables.
//!
//! *Architecture Invariant:* this crate knows no mail, no Raft and no RocksDB. A group is a number
//! with records, large values and log entries.

// By this name, the support of the tests from outside serves those within, too.
#[cfg(test)]
extern crate self as mailrook_backup;

mod age;
mod archive;
mod catalog;
mod damage;
#[cfg(test)]
mod damage_tests;
mod error;
mod format;
mod group_writer;
mod health;
mod index_cache;
#[cfg(test)]
mod interruption_tests;
mod inventory;
mod known;
mod latest;
mod moments;
mod object_reader;
mod pack;
mod parallel;
mod prune;
mod rate;
mod reader;
mod records;
mod removal;
mod repository;
mod retention;
mod secrets;
mod signed;
mod snapshot;
mod storage;
#[cfg(test)]
#[path = "../tests/support/mod.rs"]
mod support;
mod target;
mod upload;
mod verify;
mod writer;

pub use age::{Identity, KeyError, Recipient};
pub use archive::ArchivedEntry;
pub use catalog::BackupCatalog;
pub use error::BackupError;
pub use group_writer::GroupWriter;
pub use health::BackupHealth;
pub use moments::NearestMoments;
pub use prune::Pruned;
pub use reader::{BackupReader, GroupReader};
pub use retention::Retention;
pub use secrets::RepositorySecrets;
pub use signed::RepositoryId;
pub use snapshot::{
    GroupManifest, GroupPosition, GroupSummary, SnapshotFacts, SnapshotId, SnapshotSummary,
};
pub use target::{BackupTarget, BucketTarget};
pub use verify::{Verified, VerifyDepth};
pub use writer::BackupWriter;
