//! Commands and replies for moving an account to another shard.
//!
//! The account is copied while in use. Changes made meanwhile are recorded and copied in further
//! rounds. Then the source fences the account, the last changes are copied, and both sides are
//! compared. The meta group decides which shard owns the account, and that shard opens it.
//! `apply/account_move.rs` executes the steps, `account_move_record.rs` checks their order.

use mailrook_types::{AccountId, BlobHash, UploadId};
use serde::{Deserialize, Serialize};

use crate::BodySource;

/// Step of an account move, sent to the source or the target shard. Every step is idempotent. Steps
/// of an older move, or from a mover that has been replaced, are refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountMoveCommand {
    /// Account that moves.
    pub account: AccountId,
    /// Fencing token that identifies the move, and the mover that sends this step.
    pub token: MoveFencingToken,
    /// The step.
    pub step: AccountMoveStep,
    /// Position from the last [`AccountMoveReply::More`]; empty at first.
    #[serde(with = "serde_bytes")]
    pub cursor: Vec<u8>,
}

/// Fencing token of an account move. A higher token replaces a lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MoveFencingToken {
    /// Number of the move. Later moves of an account have higher numbers.
    pub move_id: u64,
    /// Number of times that another mover has taken over the move.
    pub takeover: u32,
}

/// Steps of an account move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountMoveStep {
    /// On the target shard: deletes leftovers of earlier moves, and starts to accept the account's
    /// data.
    Begin,
    /// On the source shard: from now on, tracks changed keys under this copy round, starting with
    /// round 1. The change records of rounds before `noted_from` have been copied, and are deleted.
    StartCopyRound {
        /// Number of the copy round.
        round: u32,
        /// First copy round whose change records are still needed.
        noted_from: u32,
    },
    /// On the target shard: stores a batch of key-value pairs, at most
    /// [`MOVED_BYTES_MAX`](crate::limits::MOVED_BYTES_MAX).
    Install(Vec<MovedKeyValue>),
    /// On the target shard: stores pairs that are too large for a log entry, such as a cache of
    /// long replies. They were uploaded as [`MovedKeyValues`], in at most
    /// [`MOVED_CHUNKS_MAX`](crate::limits::MOVED_CHUNKS_MAX) chunks.
    InstallUploaded {
        /// ID of the upload.
        upload: UploadId,
        /// BLAKE3 hash of each chunk.
        digests: Vec<[u8; 32]>,
    },
    /// On the source shard: refuses all further reads and writes of the account. The reply is
    /// [`AccountMoveReply::Fenced`].
    Fence,
    /// On the target shard, once all data has arrived: stores the account record, which contains
    /// the digest of all key-value pairs.
    Complete {
        /// Record from [`AccountMoveReply::Fenced`].
        #[serde(with = "serde_bytes")]
        record: Vec<u8>,
    },
    /// On the target shard, after the meta group has assigned the account to it: starts serving the
    /// account.
    Open,
    /// On the source shard, after the meta group has assigned the account to the target: deletes a
    /// batch of the account's data.
    Drop,
    /// On the source shard, after the meta group has abandoned the move: serves the account again.
    Return,
    /// On the target shard, after the meta group has abandoned the move: deletes a batch of the
    /// account's data.
    Discard,
}

/// Key-value pair of an account, as stored on the source shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedKeyValue {
    /// Complete key.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// Value; `None` if the key was deleted.
    pub value: Option<serde_bytes::ByteBuf>,
    /// Associated message data, if this pair is a message record.
    pub message: Option<MovedMessageDetail>,
}

impl MovedKeyValue {
    /// Size that counts towards the byte limit of a move step.
    pub fn bytes(&self) -> usize {
        let value = self.value.as_ref().map_or(0, |value| value.len());
        self.key.len() + value + self.message.as_ref().map_or(0, MovedMessageDetail::bytes)
    }
}

/// Key-value pairs in an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedKeyValues(pub Vec<MovedKeyValue>);

/// Message data that is stored separately from the message record, and moves together with that
/// record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedMessageDetail {
    /// Hash of the body.
    pub hash: BlobHash,
    /// Size of the body in bytes.
    pub body_size: u32,
    /// The message's envelope, body structure and header prefix.
    #[serde(with = "serde_bytes")]
    pub detail: Vec<u8>,
    /// Search signature.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
    /// Location of the body; `None` if the target shard has it already.
    pub source: Option<BodySource>,
}

impl MovedMessageDetail {
    fn bytes(&self) -> usize {
        let body = match &self.source {
            Some(BodySource::Inline(chunks)) => chunks.iter().map(|chunk| chunk.bytes.len()).sum(),
            Some(BodySource::Uploaded { digests, .. }) => digests.len() * 32,
            None => 0,
        };
        self.detail.len() + self.signature.len() + body
    }
}

/// Reply to a step of an account move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountMoveReply {
    /// The step is complete.
    Done,
    /// A part of the step is done. Repeat it to continue.
    More {
        /// Position to continue from.
        #[serde(with = "serde_bytes")]
        cursor: Vec<u8>,
    },
    /// The account is fenced. [`AccountMoveStep::Complete`] needs this record.
    Fenced {
        /// Account record.
        #[serde(with = "serde_bytes")]
        record: Vec<u8>,
    },
    /// Nothing was stored, because these message bodies are missing on the target shard.
    BodiesMissing(Vec<BlobHash>),
    /// The copied data does not match the source shard's data.
    Mismatch,
}

/// Progress of an account's latest move on the source or target shard, from which a mover can
/// resume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountMoveProgress {
    /// Token of the mover that sent the last step.
    pub token: MoveFencingToken,
    /// Stage that the move has reached.
    pub stage: AccountMoveStage,
}

/// Stage of an account move at one of its shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountMoveStage {
    /// The account is served by this shard, and its changes are tracked under this copy round.
    Copying(u32),
    /// The account was fenced in this copy round.
    Fenced(u32),
    /// Leftovers of an earlier move are being deleted before the account's data arrives.
    Clearing,
    /// The account's data is being received.
    Incoming,
    /// All data has arrived on this shard, but the account is not served yet.
    Complete,
    /// The account is served by this shard.
    Served,
    /// The account is on another shard, and its data on this shard is being deleted.
    Dropping,
    /// The account is on another shard.
    Gone,
}

impl AccountMoveStage {
    /// True if the shard serves the account at this stage.
    pub fn is_served(self) -> bool {
        matches!(self, Self::Served | Self::Copying(_))
    }

    /// True if the shard has all of the account at this stage, whether it serves it or not.
    pub fn is_full_copy(self) -> bool {
        self.is_served() || matches!(self, Self::Fenced(_) | Self::Complete)
    }
}
