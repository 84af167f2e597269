//! Raft log shared by all groups on a node. It is the node's only write-ahead log.
//!
//! A [`RaftLogStore`] stores entries and small records for each group. [`SharedLog`] implements
//! group commit on top of it: a single writer batches pending writes and fsyncs them together.
//! Entries are opaque to this module, except for their index.

mod codec;
mod protobuf_shim;
mod raft_engine_log;
mod writer;

use std::time::Duration;

use bytes::Bytes;
use thiserror::Error;

pub(crate) use codec::{
    HEAD_BYTES, decode_entry, decode_log_id, decode_membership, decode_vote, encode_entry,
    encode_log_id, encode_membership, encode_vote, log_id,
};
pub(crate) use raft_engine_log::{LOG_FILE_QUEUES, LogFileQueue, RaftEngineLog, RaftEngineOptions};
pub(crate) use writer::{FatalLogErrorHandler, SharedLog, WriterOptions};

use crate::group::raft::Entry;

/// Approximate size of one synced write. Syncing 8 MiB takes about 10 ms on an ordinary disk; more would only
/// add latency.
pub(crate) const WRITE_BYTES_MAX: usize = 8 << 20;

/// Maximum size of one append. It equals a group's limit on in-flight proposals, because openraft
/// may append them all at once.
pub(crate) const APPEND_BYTES_MAX: usize = 16 << 20;

/// Read batch size for [`visit_entries`].
const VISIT_BYTES: usize = 8 << 20;

/// Raft log entry in its on-disk encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedRaftEntry {
    /// Index in the group's log.
    pub index: u64,
    /// Fixed-length header.
    pub head: [u8; HEAD_BYTES],
    /// Body of the entry. Clones of the entry share its buffer.
    pub body: Bytes,
}

impl EncodedRaftEntry {
    /// Creates an entry from received bytes.
    pub(crate) fn from_parts(head: [u8; HEAD_BYTES], body: Bytes) -> EncodedRaftEntry {
        EncodedRaftEntry { index: codec::entry_index(&head), head, body }
    }

    /// Encoded length of the entry.
    pub(crate) fn len_bytes(&self) -> usize {
        HEAD_BYTES + self.body.len()
    }
}

/// A write operation on the log.
#[derive(Clone, Debug)]
pub enum RaftLogWrite {
    /// Appends entries with consecutive indexes, overwriting any existing entries at or after the
    /// first index.
    Append {
        /// Group of the entries.
        group: u64,
        /// Entries, at least one.
        entries: Vec<EncodedRaftEntry>,
    },
    /// Stores a small record of the group.
    PutRecord {
        /// Group of the record.
        group: u64,
        /// Key of the record.
        key: RaftLogRecordKey,
        /// New value of the record.
        value: Vec<u8>,
    },
    /// Deletes the group's entries before `first_kept`, which may lie beyond the last entry.
    Compact {
        /// Group to compact.
        group: u64,
        /// First entry that is still needed.
        first_kept: u64,
    },
    /// Deletes all entries and records of the group.
    DeleteGroup {
        /// Group to delete.
        group: u64,
    },
}

/// Key of a group's record in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RaftLogRecordKey {
    /// The replica's latest Raft vote.
    Vote,
    /// Last purged entry.
    LastPurged,
    /// Last entry of a snapshot that is about to replace the group's state.
    InstallingSnapshot,
    /// Position and membership of the flushed state at the last purge, with which Raft can start
    /// if the tables do not open.
    Flushed,
    /// Entries that a sole replica has skipped, and the last one that it may have acknowledged.
    Skips,
}

impl RaftLogRecordKey {
    fn bytes(self) -> &'static [u8] {
        match self {
            RaftLogRecordKey::Vote => b"vote",
            RaftLogRecordKey::LastPurged => b"purged",
            RaftLogRecordKey::InstallingSnapshot => b"installing",
            RaftLogRecordKey::Flushed => b"flushed",
            RaftLogRecordKey::Skips => b"skips",
        }
    }
}

/// Error from the Raft log. A failed write makes the log unusable, unless the cause was a full
/// disk. A failed read affects only its own group.
#[derive(Clone, Debug, Error)]
#[error("Raft log error while {doing}: {cause}")]
pub struct RaftLogError {
    doing: &'static str,
    cause: String,
    kind: RaftLogErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RaftLogErrorKind {
    /// The stored data is damaged.
    Corruption,
    /// The disk is full, and nothing was written.
    DiskFull,
    /// The log is closed.
    Closed,
    /// Any other cause, such as missing permissions.
    Other,
}

impl RaftLogError {
    /// Creates an error for damaged data.
    pub fn corruption(doing: &'static str, cause: impl Into<String>) -> RaftLogError {
        RaftLogError { doing, cause: cause.into(), kind: RaftLogErrorKind::Corruption }
    }

    /// Creates an error for a write that ran out of disk space. The write was rolled back before
    /// the fsync, so it can be retried.
    pub fn disk_full(doing: &'static str, cause: impl Into<String>) -> RaftLogError {
        RaftLogError { doing, cause: cause.into(), kind: RaftLogErrorKind::DiskFull }
    }

    /// Creates an error for any other cause.
    pub fn other(doing: &'static str, cause: impl Into<String>) -> RaftLogError {
        RaftLogError { doing, cause: cause.into(), kind: RaftLogErrorKind::Other }
    }

    pub(crate) fn closed() -> RaftLogError {
        RaftLogError {
            doing: "accessing it",
            cause: "the log is closed".to_owned(),
            kind: RaftLogErrorKind::Closed,
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.kind == RaftLogErrorKind::Closed
    }

    pub(crate) fn is_corruption(&self) -> bool {
        self.kind == RaftLogErrorKind::Corruption
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.kind == RaftLogErrorKind::DiskFull
    }
}

impl From<RaftLogError> for std::io::Error {
    fn from(error: RaftLogError) -> std::io::Error {
        std::io::Error::other(error)
    }
}

/// Storage backend for the Raft log.
pub trait RaftLogStore: Send + Sync + 'static {
    /// Returns a delay to apply before the next write. Real disks return zero; a simulation, which
    /// must not block, uses it to model write latency.
    fn write_delay(&self, _writes: &[RaftLogWrite]) -> Duration {
        Duration::ZERO
    }

    /// Makes all `writes` durable, in order, with a single fsync.
    ///
    /// # Errors
    /// After any error other than [`RaftLogError::disk_full`], the outcome of the writes is unknown
    /// and the log is unusable.
    fn write_synced(&self, writes: &[RaftLogWrite]) -> Result<(), RaftLogError>;

    /// First and last entry of the group, if it has any.
    fn entry_bounds(&self, group: u64) -> Option<(u64, u64)>;

    /// Reads entries from `from..to`: at least one, and up to `bytes_max`.
    ///
    /// # Errors
    /// Fails if entries are missing or damaged.
    fn read_entries(
        &self,
        group: u64,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<EncodedRaftEntry>, RaftLogError>;

    /// Value of a group's record.
    fn read_record(&self, group: u64, key: RaftLogRecordKey) -> Option<Vec<u8>>;

    /// If the log is too large, deletes files that contain no live entries, and returns the groups
    /// whose old entries prevent further deletion. Slow, but may run concurrently with writes.
    ///
    /// # Errors
    /// Fails if files cannot be read or written.
    fn purge_files(&self) -> Result<Vec<u64>, RaftLogError>;

    /// Rewrites live entries and records into new files and deletes the old files, so that no
    /// compacted entry remains on disk. Slow, but may run concurrently with writes. Does nothing
    /// for a log without files.
    ///
    /// # Errors
    /// Fails if files cannot be read or written.
    fn rewrite_files(&self) -> Result<(), RaftLogError> {
        Ok(())
    }

    /// Size of the log in bytes.
    fn used_bytes(&self) -> u64;
}

/// Reads a group's entries from `next` to `last`, and fails if one is missing or damaged.
pub(crate) fn visit_entries(
    log: &dyn RaftLogStore,
    group: u64,
    mut next: u64,
    last: u64,
    mut visit: impl FnMut(Entry),
) -> Result<(), RaftLogError> {
    while next <= last {
        let entries = log.read_entries(group, next, last + 1, VISIT_BYTES)?;
        if entries.is_empty() {
            let cause = format!("entry {next} is missing");
            return Err(RaftLogError::corruption("reading entries", cause));
        }
        next += entries.len() as u64;
        for entry in entries {
            visit(decode_entry(entry)?);
        }
    }
    Ok(())
}
