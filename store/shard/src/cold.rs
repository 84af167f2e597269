//! Vocabulary of the cold tier: packs, the locations of parts in them, and the commands that change
//! both.

use std::fmt;

use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};

/// Name of a pack: a file of encrypted parts, which one shard owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PackId {
    /// Low bits of the ID of the cluster that wrote the pack.
    pub cluster: u32,
    /// Shard that owns the pack.
    pub shard: ShardId,
    /// Random, because two histories of a shard must not choose the same name.
    pub number: u64,
}

impl PackId {
    /// Directory of all packs of a shard.
    pub fn directory(cluster: u32, shard: ShardId) -> String {
        format!("{cluster:08x}-{}", shard.0)
    }

    /// Name of the pack within its [directory](PackId::directory).
    pub fn file_name(&self) -> String {
        format!("{:016x}", self.number)
    }
}

impl fmt::Display for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", PackId::directory(self.cluster, self.shard), self.file_name())
    }
}

/// Key that encrypts exactly one part in one pack.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartKey(pub [u8; 32]);

impl fmt::Debug for PartKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PartKey(..)")
    }
}

/// Position and key of a part in a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdLocation {
    /// Pack that contains the part.
    pub pack: PackId,
    /// Start of the ciphertext in the pack.
    pub offset: u32,
    /// Key of the ciphertext.
    pub key: PartKey,
}

/// Part whose bytes are only in the cold tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdPart {
    /// BLAKE3 digest of the plaintext.
    pub digest: [u8; 32],
    /// Length of the plaintext.
    pub len: u32,
    /// Position and key of the ciphertext.
    pub location: ColdLocation,
}

/// Part in a new pack, with the state of its record when it was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedPart {
    /// BLAKE3 digest of the plaintext.
    pub digest: [u8; 32],
    /// Log time of the part's last local write.
    pub written_ms: i64,
    /// Previous pack of the part; `None` if it was local.
    pub from: Option<PackId>,
    /// Start of the ciphertext in the new pack.
    pub offset: u32,
    /// Key of the ciphertext.
    pub key: PartKey,
}

/// Bytes of a part that returns from the cold tier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecalledPart(#[serde(with = "serde_bytes")] pub Vec<u8>);

/// Command of the cold tier. Each is idempotent, and has no effect unless its conditions hold. The
/// reply is always [`ShardReply::Done`](crate::ShardReply::Done). Variants are append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ColdCommand {
    /// Records the name of a pack before its upload, so that no crash leaves an unknown file.
    Begin(PackId),
    /// Ends the upload of a pack, and moves those of its parts whose records are unchanged.
    Commit {
        /// The pack, which must have been begun, and not retired.
        pack: PackId,
        /// Length of its file.
        len: u64,
        /// At most [`ColdCommand::PARTS_MAX`] parts.
        parts: Vec<PackedPart>,
    },
    /// Retires a pack that no part is in, or abandons an upload. No part enters a retired pack.
    Retire(PackId),
    /// Removes the record of a retired pack, once its file is deleted.
    Forget(PackId),
    /// Records the scrub's verdict on a stored pack. Reads ignore it.
    SetLost {
        /// The pack.
        pack: PackId,
        /// True if its file is missing or wrong.
        is_lost: bool,
    },
    /// Stores cold parts locally again, at most [`ColdCommand::RECALLED_BYTES_MAX`].
    Recall(Vec<RecalledPart>),
}

impl ColdCommand {
    /// Maximum number of parts in a pack, so that its commit is smaller than a chunk.
    pub const PARTS_MAX: usize = 2_048;

    /// Maximum size of the parts in a [`ColdCommand::Recall`].
    pub const RECALLED_BYTES_MAX: usize = crate::BodyChunk::RAW_LEN;
}
