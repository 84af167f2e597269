//! Full-file snapshot transfer protocol, for nodes that do not support
//! [`catch_up`](super::catch_up). It runs on a dedicated stream:
//!
//! ```text
//! leader                                      replica
//! Offer: last entry and list of files   ──▶
//!                                       ◀──   Missing: the missing files, each with its first missing byte
//! chunks of these files, in order       ──▶   (each file is synced and its digest compared)
//!                                       ◀──   Installed, or Failed
//! ```
//!
//! Complete files are kept until the snapshot is installed, even if the connection is lost. They
//! are stored by digest, so a later offer of the same file does not transfer it again.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mailrook_types::ReplyDecoder;
use serde::{Deserialize, Serialize};

use super::wire::{WireLogId, WireVote};

/// Chunk size: large enough for efficient disk I/O, and small enough to bound a slow receiver's
/// memory.
pub(super) const CHUNK_BYTES: usize = 512 << 10;

/// One file in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotFile {
    pub(super) name: String,
    pub(super) len: u64,
    /// BLAKE3 digest.
    pub(super) digest: [u8; 32],
}

/// The leader's first message, which gives the snapshot's log position and lists its files.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotOffer {
    pub(super) vote: WireVote,
    pub(super) last: WireLogId,
    /// Group membership, encoded as in the Raft log.
    pub(super) membership: Vec<u8>,
    pub(super) files: Vec<SnapshotFile>,
}

/// File that the receiver needs, by its index in the offer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct MissingFile {
    pub(super) file: u32,
    /// Bytes that the receiver already has.
    pub(super) offset: u64,
}

/// Response from the snapshot receiver.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SnapshotReply {
    Missing(Vec<MissingFile>),
    /// The snapshot was installed. Carries the receiver's vote.
    Installed(WireVote),
    /// The snapshot was not installed. Carries the reason.
    Failed(String),
}

/// Decoder for the receiver's last reply.
pub(super) const INSTALLED: ReplyDecoder<SnapshotReply, WireVote> =
    ReplyDecoder::new("snapshot_files", |reply| match reply {
        SnapshotReply::Installed(vote) => Some(vote),
        _ => None,
    });

/// Encodes a chunk of a file, given by its index in the offer.
pub(super) fn encode_chunk(file: u32, bytes: &[u8]) -> Bytes {
    let mut item = BytesMut::with_capacity(4 + bytes.len());
    item.put_u32_le(file);
    item.put_slice(bytes);
    item.freeze()
}

/// Decodes the output of [`encode_chunk`].
pub(super) fn decode_chunk(mut item: Bytes) -> Option<(u32, Bytes)> {
    (item.len() >= 4).then(|| (item.get_u32_le(), item))
}
