//! The backup repository: a directory, or a bucket in an S3-compatible store.
//!
//! Servers use a [`BackupWriter`] to store snapshots of all Raft groups, and the log entries
//! between snapshots. They encrypt with a public key and do not have the secret key. The holder of
//! the secret key reads with a [`BackupReader`]. See `docs/design/backup.md` for the format and the
//! threat model.
//!
//! All calls block, and must come from threads that may block, such as one that holds a view of the
//! tables.
//!
//! *Architecture Invariant:* this crate knows nothing of mail, Raft or RocksDB. It treats a Raft
//! group as a number with records, large values and log entries.

// This alias lets unit tests share the support code of the integration tests.
#[cfg(test)]
extern crate self as mailrook_backup;

mod age;
mod archive;
mod catalog;
mod cold_store;
mod damage;
#[cfg(test)]
mod damage_tests;
mod divergence;
mod error;
mod format;
mod group_sizes;
mod group_writer;
mod health;
mod index_cache;
mod index_copies;
#[cfg(test)]
mod interruption_tests;
mod inventory;
mod known;
mod latest;
mod object_reader;
mod object_table;
mod omissions;
mod pack;
mod pack_owners;
mod parallel;
mod prune;
mod rate;
mod reader;
mod records;
mod recovery_points;
mod removal;
mod repository;
mod retention;
mod scratch;
mod secrets;
mod sequence;
mod signed;
mod sites;
mod snapshot;
mod sorted_file;
mod storage;
#[cfg(test)]
#[path = "../tests/integration/support/mod.rs"]
mod support;
mod target;
mod timeline;
mod upload;
mod verification_mark;
mod verify;
mod writer;

pub use age::{Identity, KeyError, Recipient};
pub use archive::ArchivedEntry;
pub use catalog::BackupCatalog;
pub use cold_store::ColdStore;
pub use divergence::{Claim, Generation, SkipCounts};
pub use error::BackupError;
pub use group_writer::GroupWriter;
pub use health::BackupHealth;
pub use omissions::OmittedValue;
pub use prune::Pruned;
pub use reader::{BackupReader, GroupReader};
pub use recovery_points::{NearestRecoveryPoints, exact_time};
pub use retention::Retention;
pub use secrets::RepositorySecrets;
pub use signed::RepositoryId;
pub use sites::{NextSite, Site, find_site, later_sites, sites, take_site};
pub use snapshot::{
    GroupManifest, GroupPosition, GroupSummary, SnapshotFacts, SnapshotId, SnapshotSummary,
};
pub use target::{BackupTarget, BucketTarget};
pub use timeline::{first_term, follows_rollback, lacks_recovery, recovery_count, timeline_of};
pub use verify::{Verified, VerifyDepth};
pub use writer::BackupWriter;
