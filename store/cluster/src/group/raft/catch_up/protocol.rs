//! Messages of a catch-up, version 1. They have a stream of their own, which is opened with the shard alone.
//!
//! ```text
//! leader                                          replica
//! Offer: position and size of its checkpoint ──▶
//!                                            ◀──  Compare: a digest for each range of 128 records
//! Compared: the ranges that differ           ──▶
//!                                            ◀──  Fetch: a short hash for each record in those ranges
//! Patches: records to add and to remove      ──▶
//!                                            ◀──  Bodies: the keys that changed records name
//! Bodies: those that the replica lacks       ──▶
//!                       … to the end of the keys …
//!                                            ◀──  Installed, or Failed
//! ```
//!
//! The work for each request is bounded, whatever the size of the state. Enums only grow at their end.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::{
    group::raft::{snapshot_protocol::SnapshotOffer, wire::WireVote},
    state::StateSize,
};

/// Request that asks a node whether it knows this protocol. The reply is its highest [`VERSION`].
pub(crate) const PROBE: &[u8] = b"catch-up";

/// Version of the protocol.
pub(crate) const VERSION: u8 = 1;

/// Refusal of the [`PROBE`] by releases that only receive whole files.
pub(crate) const PROBE_REFUSAL: &str = "snapshots come as streams";

/// End of all keys. Their first byte is a table's tag, which is lower.
pub(super) const KEY_END: [u8; 16] = [0xff; 16];

/// Message of the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum LeaderMessage {
    Offer(Offer),
    /// For each range, true if it differs.
    Compared(Vec<bool>),
    /// Patches of the first ranges, at least one. Only the last may end before its range does.
    Patches(Vec<Patch>),
    /// Answers for the first keys, at least one.
    Bodies(Vec<BodyAnswer>),
    Failed(String),
}

/// Message of the replica.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ReplicaMessage {
    /// Adjacent ranges from `start` on, each with its end.
    Compare {
        space: WireSpace,
        start: ByteBuf,
        ranges: Vec<(ByteBuf, RangeDigest)>,
    },
    Fetch {
        space: WireSpace,
        ranges: Vec<RangeListing>,
    },
    /// Keys of bodies, each with the hash of the replica's, if it has one.
    Bodies(Vec<(ByteBuf, Option<RecordHash>)>),
    /// Installed, with the replica's vote.
    Installed(WireVote),
    Failed(String),
}

/// Description of the leader's checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    /// Vote and position, without files.
    pub(super) snapshot: SnapshotOffer,
    /// The store's record of the last applied entry.
    pub(super) record: Vec<u8>,
    pub(super) size: StateSize,
    pub(super) hasher: RecordHasher,
}

/// Key space, by a number that does not change with [`KeySpace`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WireSpace {
    Index,
    Detail,
    Body,
}

impl From<WireSpace> for KeySpace {
    fn from(space: WireSpace) -> KeySpace {
        match space {
            WireSpace::Index => KeySpace::Index,
            WireSpace::Detail => KeySpace::Detail,
            WireSpace::Body => KeySpace::Body,
        }
    }
}

/// The replica's records with `start <= key < end`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RangeListing {
    pub(super) start: ByteBuf,
    pub(super) end: ByteBuf,
    pub(super) records: Vec<RecordId>,
}

/// Changes that make a listed range equal to the leader's, up to `end`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Patch {
    pub(super) end: ByteBuf,
    /// Positions in the listing of the records that the leader does not have before `end`.
    pub(super) unmatched: Vec<u32>,
    /// Keys and values that the listing lacks.
    pub(super) records: Vec<(ByteBuf, ByteBuf)>,
    /// Digest that the range must have afterwards.
    pub(super) digest: RangeDigest,
}

/// The leader's body under a key.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum BodyAnswer {
    Same,
    Absent,
    Value(ByteBuf),
}

/// Short hash that identifies a record within a range.
pub(super) type RecordId = [u8; 8];

/// Hash of a key and its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordHash {
    pub(super) id: RecordId,
    /// Independent of `id`, so that a range's digest shows a collision of ids.
    check: [u8; 16],
}

/// Number and combined hashes of the records in a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RangeDigest {
    pub(super) records: u32,
    checks: [u8; 16],
}

impl RangeDigest {
    pub(super) fn add(&mut self, hash: RecordHash) {
        self.records = self.records.saturating_add(1);
        let checks = u128::from_le_bytes(self.checks) ^ u128::from_le_bytes(hash.check);
        self.checks = checks.to_le_bytes();
    }
}

/// BLAKE3 with a key that is drawn for each attempt. Senders of mail choose parts of records, and could
/// otherwise prepare collisions; and a collision by chance does not repeat.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct RecordHasher(pub(super) [u8; 32]);

impl RecordHasher {
    pub(super) fn hash(&self, key: &[u8], value: &[u8]) -> RecordHash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&(key.len() as u64).to_le_bytes());
        let hash = *hasher.update(key).update(value).finalize().as_bytes();
        RecordHash {
            id: std::array::from_fn(|at| hash[at]),
            check: std::array::from_fn(|at| hash[16 + at]),
        }
    }

    /// Calls `visit` with each record of a range and its hash, until it breaks. Returns the bytes read.
    pub(super) fn scan(
        &self,
        view: &dyn ReadView,
        (space, start, end): (WireSpace, &[u8], &[u8]),
        mut visit: impl FnMut(&[u8], &[u8], RecordHash) -> ControlFlow<()>,
    ) -> Result<usize, KvError> {
        let mut read_bytes = 0;
        let forward = ScanDirection::Forward;
        view.scan(space.into(), start, end, forward, &mut |key, value| {
            read_bytes += key.len() + value.len();
            visit(key, value, self.hash(key, value))
        })?;
        Ok(read_bytes)
    }
}
