//! Log shared by all groups of a node, which is the only write-ahead log.
//!
//! A [`RaftLogStore`] keeps entries and small records for each group. [`SharedLog`] writes to it: one writer
//! collects waiting writes and syncs them together. Entries are opaque here except for their index.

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

/// Most bytes of a group in flight, which its engine may append at once.
pub(crate) const APPEND_BYTES_MAX: usize = 16 << 20;

/// Bytes that [`visit_entries`] reads at once.
const VISIT_BYTES: usize = 8 << 20;

/// Entry in the log's encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedRaftEntry {
    /// Index in the group's log.
    pub index: u64,
    /// Head of fixed length.
    pub head: [u8; HEAD_BYTES],
    /// Body, which is shared with other holders of the entry.
    pub body: Bytes,
}

impl EncodedRaftEntry {
    /// Creates an entry from received bytes.
    pub(crate) fn from_parts(head: [u8; HEAD_BYTES], body: Bytes) -> EncodedRaftEntry {
        EncodedRaftEntry {
            index: codec::entry_index(&head),
            head,
            body,
        }
    }

    /// Length in the log.
    pub(crate) fn len_bytes(&self) -> usize {
        HEAD_BYTES + self.body.len()
    }
}

/// Write to the log.
#[derive(Clone, Debug)]
pub enum RaftLogWrite {
    /// Appends entries with consecutive indexes, replacing existing ones from the first index on.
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
    /// Deletes the group's entries before `first_kept`, which may be beyond the last one.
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
    /// Last vote.
    Vote,
    /// Last purged entry.
    LastPurged,
    /// Last entry of a snapshot that is about to replace the group's state.
    InstallingSnapshot,
}

impl RaftLogRecordKey {
    fn bytes(self) -> &'static [u8] {
        match self {
            RaftLogRecordKey::Vote => b"vote",
            RaftLogRecordKey::LastPurged => b"purged",
            RaftLogRecordKey::InstallingSnapshot => b"installing",
        }
    }
}

/// Error of the log. After a failed write the log cannot be used any more, unless the disk was full. A failed
/// read concerns its group only.
#[derive(Clone, Debug, Error)]
#[error("the log failed {doing}: {cause}")]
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
        RaftLogError {
            doing,
            cause: cause.into(),
            kind: RaftLogErrorKind::Corruption,
        }
    }

    /// Creates an error for a write without disk space. The write was undone before its sync, so it can be
    /// repeated.
    pub fn disk_full(doing: &'static str, cause: impl Into<String>) -> RaftLogError {
        RaftLogError {
            doing,
            cause: cause.into(),
            kind: RaftLogErrorKind::DiskFull,
        }
    }

    /// Creates an error for any other cause.
    pub fn other(doing: &'static str, cause: impl Into<String>) -> RaftLogError {
        RaftLogError {
            doing,
            cause: cause.into(),
            kind: RaftLogErrorKind::Other,
        }
    }

    pub(crate) fn closed() -> RaftLogError {
        RaftLogError {
            doing: "using it",
            cause: "it is closed".to_owned(),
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

/// Storage of the log.
pub trait RaftLogStore: Send + Sync + 'static {
    /// Returns a delay before the next write. Real disks need none; a simulation, in which nothing may block,
    /// uses it as the duration of the write.
    fn write_delay(&self, _writes: &[RaftLogWrite]) -> Duration {
        Duration::ZERO
    }

    /// Makes all `writes` durable, in order, with one sync.
    ///
    /// # Errors
    /// After an error the state of the writes is unknown and the log cannot be used any more, except after
    /// [`RaftLogError::disk_full`].
    fn write_synced(&self, writes: &[RaftLogWrite]) -> Result<(), RaftLogError>;

    /// First and last entry of the group, if it has any.
    fn entry_bounds(&self, group: u64) -> Option<(u64, u64)>;

    /// Entries of `from..to`, up to `bytes_max` but at least one.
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

    /// Deletes files without needed entries once the log is too large, and returns the groups whose old
    /// entries prevent more. Slow, but may run beside writes.
    ///
    /// # Errors
    /// Fails if files cannot be read or written.
    fn purge_files(&self) -> Result<Vec<u64>, RaftLogError>;

    /// Copies the needed entries and records to new files and deletes the old ones, so that no file holds a
    /// compacted entry any more. Slow, but may run beside writes. A log without files has nothing to do.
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
