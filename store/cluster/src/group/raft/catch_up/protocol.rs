//! Catch-up protocol. It runs on a dedicated stream whose opening request contains only
//! the shard.
//!
//! ```text
//! leader                                          replica
//! Offer: position and size of its checkpoint ──▶
//!                                            ◀──  Compare: a digest for each range of 128 records
//! Compared: the ranges that differ           ──▶
//!                                            ◀──  Fetch: a short hash for each record in those ranges
//! Patches: records to add and to remove      ──▶
//!                                            ◀──  Bodies: the keys that changed records reference
//! Bodies: those that the replica lacks       ──▶
//!                       … to the end of the keys …
//!                                            ◀──  Installed, or Failed
//! ```
//!
//! The work per request is bounded, regardless of the size of the state. Enums are append-only.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, LOST_BODY, ReadView, ScanDirection};
use mailrook_types::{ReplyDecoder, calls};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::{
    group::raft::{snapshot::SnapshotOffer, wire::WireVote},
    state::StateSize,
};

/// Request that tests whether a node is ready for this protocol. The response is the node's highest
/// [`VERSION`].
pub(crate) const PROBE: &[u8] = b"catch-up";

/// Version of the protocol.
pub(crate) const VERSION: u8 = 3;

/// Upper bound for all keys. The first byte of a key is a table tag, which is always lower.
pub(super) const KEY_END: [u8; 16] = [0xff; 16];

/// Message from the leader to the replica.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum LeaderMessage {
    Offer(Offer),
    /// Comparison results: for each requested range, true if it differs from the leader's.
    Compared(Vec<bool>),
    /// Patches for the first one or more of the requested ranges. Only the last patch may be
    /// partial.
    Patches(Vec<Patch>),
    /// Results for the first one or more of the requested body keys.
    Bodies(Vec<BodyAnswer>),
    Failed(String),
    /// Precedes each response while the quorum is waiting for the replica.
    Urgent,
    /// Precedes each response while the replica replaces a missing one.
    Rebuilding,
}

/// Message from the replica to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ReplicaMessage {
    /// Requests a comparison of adjacent ranges, beginning at `start`. Each range gives its end
    /// key.
    Compare {
        space: WireSpace,
        start: ByteBuf,
        ranges: Vec<(ByteBuf, RangeDigest)>,
    },
    Fetch {
        space: WireSpace,
        ranges: Vec<RangeListing>,
    },
    /// Requests bodies by key, each with the hash of the replica's own value if it has one.
    Bodies(Vec<(ByteBuf, Option<RecordHash>)>),
    /// Reports that the state was installed, and carries the replica's vote.
    Installed(WireVote),
    Failed(String),
}

/// Decoder for the leader's first message.
pub(super) const OFFER: ReplyDecoder<LeaderMessage, Offer> =
    ReplyDecoder::new("catch_up", |message| match message {
        LeaderMessage::Offer(offer) => Some(offer),
        _ => None,
    });

calls! {
    ReplicaMessage => LeaderMessage;

    /// Compares ranges. Returns true for each one that differs.
    pub(super) fn compare(
        space: WireSpace,
        start: ByteBuf,
        ranges: Vec<(ByteBuf, RangeDigest)>,
    ) -> Vec<bool> {
        ReplicaMessage::Compare { space, start, ranges };
        LeaderMessage::Compared(differs) => differs,
    }

    /// Fetches patches for the first one or more of `ranges`.
    pub(super) fn fetch(space: WireSpace, ranges: Vec<RangeListing>) -> Vec<Patch> {
        ReplicaMessage::Fetch { space, ranges };
        LeaderMessage::Patches(patches) if !patches.is_empty() => patches,
    }

    /// Fetches the first one or more of the `wanted` bodies.
    pub(super) fn bodies(wanted: Vec<(ByteBuf, Option<RecordHash>)>) -> Vec<BodyAnswer> {
        ReplicaMessage::Bodies(wanted);
        LeaderMessage::Bodies(answers) if !answers.is_empty() => answers,
    }
}

/// Description of the leader's checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    /// The leader's vote and the log position.
    pub(super) snapshot: SnapshotOffer,
    /// The store's record of the last applied entry.
    pub(super) record: Vec<u8>,
    pub(super) size: StateSize,
    pub(super) hasher: RecordHasher,
}

/// Wire encoding of a key space, which stays stable when [`KeySpace`] changes.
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

/// Listing of the replica's records with `start <= key < end`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RangeListing {
    pub(super) start: ByteBuf,
    pub(super) end: ByteBuf,
    pub(super) records: Vec<RecordId>,
}

/// Changes that make a listed range match the leader's, up to `end`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Patch {
    pub(super) end: ByteBuf,
    /// Positions in the replica's listing of those records before `end` that the leader lacks.
    pub(super) unmatched: Vec<u32>,
    /// Key-value pairs that are missing from the listing.
    pub(super) records: Vec<(ByteBuf, ByteBuf)>,
    /// Expected digest of the range after patching.
    pub(super) digest: RangeDigest,
}

/// The leader's result for one requested body.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum BodyAnswer {
    Same,
    Absent,
    Value(ByteBuf),
}

impl BodyAnswer {
    /// True if the leader cannot read the body.
    pub(super) fn is_lost(&self) -> bool {
        matches!(self, BodyAnswer::Value(value) if value.as_slice() == LOST_BODY)
    }
}

/// Short hash that identifies a record within a range.
pub(super) type RecordId = [u8; 8];

/// Hash of a key and its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordHash {
    pub(super) id: RecordId,
    /// Second hash, independent of `id`, so that the range digest detects ID collisions.
    check: [u8; 16],
}

/// Record count and combined hash of a key range.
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

/// Keyed BLAKE3 with a fresh random key for each attempt. Mail senders control parts of the records
/// and could otherwise craft collisions. A fresh key also prevents an accidental collision from
/// recurring.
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

    /// Calls `visit` with each record in a range and its hash, until `visit` breaks. Returns the
    /// number of bytes read.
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
