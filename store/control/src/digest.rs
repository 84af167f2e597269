//! Computes a digest of a replica's contents at a given log index, for comparison with the group's
//! other replicas.
//!
//! The response is a stream of two items: the log index, sent immediately, and the digest, sent
//! once the entire replica has been read. If the replicas turn out to be at different indexes, the
//! requester closes the stream, which cancels the read.

use std::{
    borrow::Cow,
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{GroupError, Node};
use mailrook_kv::{KeySpace, KvError, LOST_BODY, ReadView, RecordError, ScanDirection, prefix_end};
use mailrook_mailbox::{
    PART_KEYS,
    cold::{StoredPart, chunk_parts},
    read_stored_chunk,
};
use mailrook_store_api::decompress_chunk;
use mailrook_transport::{ClusterNetwork, LinkState, NodeCallError, NodeChannel, TrafficClass};
use mailrook_types::{NodeId, ShardId};
use thiserror::Error;
use tokio::{sync::oneshot, task::JoinError, time::Instant};

use crate::wire::{self, ControlRequest, RemoteError};

/// BLAKE3 of a replica's keys and values, each preceded by its length.
pub type ReplicaDigest = [u8; 32];

/// Form in which the chunks of bodies enter a digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChunkForm {
    Stored,
    /// Slower, but independent of the encoding, which a repair can change on one replica. A chunk with
    /// cold parts cannot be decoded without the tier, and enters as it is stored.
    Decoded,
}

/// Reason why a replica has no digest.
#[derive(Debug, Error)]
pub enum DigestError {
    /// This node has no replica of the group.
    #[error("this node has no replica of group {0}")]
    NoReplica(ShardId),
    /// The local replica is stopped or damaged.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The local state store failed.
    #[error(transparent)]
    Read(#[from] KvError),
    /// The local state store returned without reading.
    #[error("the state store did not provide a read snapshot")]
    NoSnapshot,
    /// The local reader panicked.
    #[error(transparent)]
    Panicked(#[from] JoinError),
    /// The other node cannot read its replica, for the given reason.
    #[error("{0}")]
    Remote(String),
    /// The request was not sent.
    #[error(transparent)]
    Unreachable(#[from] NodeCallError),
    /// The node did not report its position in time.
    #[error("no response")]
    Timeout,
    /// The link went down while the node was reading.
    #[error("the node became unreachable")]
    Disconnected,
    /// The stream ended before the digest arrived.
    #[error("the node's response ended prematurely")]
    Truncated,
    /// The node's response cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] RecordError),
}

/// A digest computation in progress. Dropping it cancels the computation.
pub(crate) struct PendingDigest {
    /// Applied index of the state that is being read.
    pub(crate) applied_index: u64,
    /// Resolves when the entire replica has been read.
    pub(crate) digest: BoxFuture<'static, Result<ReplicaDigest, DigestError>>,
}

/// Cancels the reader thread when the digest is no longer wanted.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Starts computing the digest of the local replica, at entry `index` if the replica reaches it
/// soon.
pub(crate) async fn digest_local_replica(
    node: Arc<Node>,
    shard: ShardId,
    index: u64,
    form: ChunkForm,
) -> Result<PendingDigest, DigestError> {
    let cancel_on_drop = CancelOnDrop(Arc::default());
    let cancelled = Arc::clone(&cancel_on_drop.0);
    let (start, started) = oneshot::channel();
    let reading = tokio::task::spawn_blocking(move || {
        let group = node.group(shard).ok_or(DigestError::NoReplica(shard))?;
        let (mut start, mut digest) = (Some(start), None);
        group.visit_state_at_index(index, &mut |state, at| {
            // A closed channel means that the requester has given up, which `cancelled` also
            // signals.
            let _ = start.take().map(|start| start.send(at));
            digest = Some(compute_digest(state, form, &cancelled));
        })?;
        Ok::<_, DigestError>(digest.ok_or(DigestError::NoSnapshot)??)
    });
    let digest = async move {
        let _unwanted = cancel_on_drop;
        reading.await?
    }
    .boxed();
    match started.await {
        Ok(applied_index) => Ok(PendingDigest { applied_index, digest }),
        // The read failed before it started; its result contains the cause.
        Err(_) => match digest.await {
            Err(cause) => Err(cause),
            Ok(_) => Err(DigestError::NoSnapshot),
        },
    }
}

/// Requests the digest of another node's replica.
pub(crate) async fn digest_remote_replica(
    member: NodeId,
    shard: ShardId,
    index: u64,
    form: ChunkForm,
    network: &Arc<dyn ClusterNetwork>,
) -> Result<PendingDigest, DigestError> {
    let request = wire::encode_message(&match form {
        ChunkForm::Stored => ControlRequest::Digest(shard, index),
        ChunkForm::Decoded => ControlRequest::ContentDigest(shard, index),
    });
    let opened = network.open_stream(member, TrafficClass::Control, request);
    let mut stream = opened?;
    let applied_index = receive_item(&mut stream).await?;
    let network = Arc::clone(network);
    let digest = async move {
        tokio::select! {
            received = receive_item(&mut stream) => received,
            () = wait_until_unreachable(&*network, member) => Err(DigestError::Disconnected),
        }
    };
    Ok(PendingDigest { applied_index, digest: digest.boxed() })
}

/// Maximum time for which the node may be unreachable. A stream survives an unresponsive peer,
/// which may only be paused.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);

async fn wait_until_unreachable(network: &dyn ClusterNetwork, member: NodeId) {
    let mut last_connected = Instant::now();
    while last_connected.elapsed() < UNREACHABLE_TIMEOUT {
        if network.link_state(member) == LinkState::Up {
            last_connected = Instant::now();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn receive_item<T: serde::de::DeserializeOwned>(
    stream: &mut NodeChannel,
) -> Result<T, DigestError> {
    let item = stream.incoming.recv().await;
    let item = item.ok_or(DigestError::Truncated)?;
    let item: Result<T, RemoteError> = wire::decode_message(&item)?;
    item.map_err(|RemoteError(cause)| DigestError::Remote(cause))
}

/// Serves a digest request on its stream.
pub(crate) async fn serve_digest(
    node: Arc<Node>,
    shard: ShardId,
    index: u64,
    form: ChunkForm,
    mut stream: NodeChannel,
) {
    let reading = match digest_local_replica(node, shard, index, form).await {
        Ok(reading) => reading,
        Err(cause) => {
            // Here and below, a closed stream means that the requester has given up.
            let _ = stream.outgoing.send(encode_item(Err::<u64, _>(cause))).await;
            return;
        }
    };
    let at = encode_item(Ok(reading.applied_index));
    if stream.outgoing.send(at).await.is_err() {
        return;
    }
    tokio::select! {
        digest = reading.digest => drop(stream.outgoing.send(encode_item(digest)).await),
        // The requester never sends items, so this means that the stream was closed.
        _ = stream.incoming.recv() => {}
    }
}

fn encode_item<T: serde::Serialize>(received: Result<T, DigestError>) -> Bytes {
    wire::encode_message(&received.map_err(|error| RemoteError(error.to_string())))
}

fn compute_digest(
    state: &dyn ReadView,
    form: ChunkForm,
    cancelled: &AtomicBool,
) -> Result<ReplicaDigest, KvError> {
    // Upper bound for all keys, which begin with a table tag.
    const END: [u8; 1] = [0xff];
    let mut hasher = blake3::Hasher::new();
    let mut missing_parts = 0_i64;
    for space in KeySpace::ALL {
        let mut read = Ok(());
        state.scan(space, &[], &END, ScanDirection::Forward, &mut |key, value| {
            if key.starts_with(PART_KEYS) && !is_cold_part(space, key, value) {
                missing_parts += if space == KeySpace::Body { -1 } else { 1 };
            }
            let value = match compared_value(state, form, space, key, value) {
                Ok(value) => value,
                Err(error) => {
                    read = Err(error);
                    return ControlFlow::Break(());
                }
            };
            for bytes in [key, &value[..]] {
                hasher.update(&(bytes.len() as u64).to_le_bytes());
                hasher.update(bytes);
            }
            match cancelled.load(Ordering::Relaxed) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        read?;
    }
    if missing_parts != 0 {
        read_parts(state, cancelled)?;
    }
    Ok(*hasher.finalize().as_bytes())
}

/// Returns the bytes that stand for a stored value in the digest. Fails for a lost chunk.
fn compared_value<'a>(
    state: &dyn ReadView,
    form: ChunkForm,
    space: KeySpace,
    key: &[u8],
    stored: &'a [u8],
) -> Result<Cow<'a, [u8]>, KvError> {
    let is_chunk = space == KeySpace::Body && !key.starts_with(PART_KEYS);
    if is_chunk && (form == ChunkForm::Decoded || stored == LOST_BODY) {
        let is_cold = |part: &StoredPart| part.location.is_some();
        let chunk = match read_stored_chunk(state, key) {
            Err(KvError::Engine(_)) if chunk_parts(state, key)?.iter().any(is_cold) => None,
            chunk => chunk?,
        };
        if let Some(Ok(decoded)) = chunk.map(decompress_chunk) {
            return Ok(Cow::Owned(decoded));
        }
    }
    Ok(Cow::Borrowed(stored))
}

fn is_cold_part(space: KeySpace, key: &[u8], value: &[u8]) -> bool {
    space == KeySpace::Index
        && matches!(StoredPart::from_record(key, value), Ok(Some(part)) if part.location.is_some())
}

/// Reads each part by its key. The replica fails the read of a missing one, and has it repaired.
fn read_parts(state: &dyn ReadView, cancelled: &AtomicBool) -> Result<(), KvError> {
    let mut read = Ok(());
    let mut visit = |key: &[u8], _: &[u8]| {
        read = state.get(KeySpace::Body, key).map(drop);
        match read.is_err() || cancelled.load(Ordering::Relaxed) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    };
    let end = prefix_end(PART_KEYS);
    state.scan(KeySpace::Index, PART_KEYS, &end, ScanDirection::Forward, &mut visit)?;
    read
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{KvStore, KvWriteBatch, MemorySnapshot, MemoryStore, encode};
    use mailrook_mailbox::{ColdLocation, PackId, PartKey, SplitChunk};

    use super::*;

    /// Fails the read of a missing part, as a replica does.
    struct Replica(MemorySnapshot);

    impl ReadView for Replica {
        fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            let missing = || KvError::Damaged("missing".to_owned());
            self.0.get(space, key)?.ok_or_else(missing).map(Some)
        }

        fn scan(
            &self,
            space: KeySpace,
            start: &[u8],
            end: &[u8],
            direction: ScanDirection,
            visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
        ) -> Result<(), KvError> {
            self.0.scan(space, start, end, direction, visit)
        }
    }

    #[test]
    fn replica_with_a_missing_part_has_no_digest() {
        let store = MemoryStore::new();
        for (space, is_whole) in [(KeySpace::Index, false), (KeySpace::Body, true)] {
            let mut batch = KvWriteBatch::default();
            batch.put(space, [PART_KEYS, b"digest".as_slice()].concat(), vec![1]);
            store.write(batch).unwrap();
            let digest = compute_digest(
                &Replica(store.snapshot()),
                ChunkForm::Stored,
                &AtomicBool::new(false),
            );
            assert_eq!(digest.is_ok(), is_whole);
        }
    }

    fn digest_of_chunk(stored: &[u8], form: ChunkForm) -> Result<ReplicaDigest, KvError> {
        let (store, mut batch) = (MemoryStore::new(), KvWriteBatch::default());
        batch.put(KeySpace::Body, vec![0x22], stored.to_vec());
        store.write(batch).unwrap();
        compute_digest(&store.snapshot(), form, &AtomicBool::new(false))
    }

    #[test]
    fn decoded_digest_depends_on_the_content_only() {
        let digest = |stored: &[u8]| digest_of_chunk(stored, ChunkForm::Decoded).unwrap();
        // Uncompressed, and as an LZ4 block.
        assert_eq!(digest(b"xyz\x01"), digest(b"\x03\0\0\0\x30xyz\x02"));
        assert_ne!(digest(b"xyz\x01"), digest(b"xyy\x01"));
    }

    #[test]
    fn chunk_with_a_cold_part_is_compared_without_the_tier() {
        let digest = |layout: &[u8], form| {
            let part = [7_u8; 32];
            let pack = PackId { cluster: 1, shard: ShardId(1), number: 1 };
            let location = ColdLocation { pack, offset: 0, key: PartKey([1; 32]) };
            let chunk = SplitChunk { base64_len: 4, layout, parts: vec![part.as_slice()] };
            // The stored forms of the part's record, the chunk's list of parts, and the chunk.
            let (store, mut batch) = (MemoryStore::new(), KvWriteBatch::default());
            let record = encode(&(1_u8, 1_u64, 3_u64, Some(0_i64), location));
            batch.put(KeySpace::Index, [PART_KEYS, part.as_slice()].concat(), record);
            batch.put(KeySpace::Index, vec![0x22], encode(&(0_u8, 4_u32, vec![part])));
            batch.put(KeySpace::Body, vec![0x22], [chunk.encode(), vec![5]].concat());
            store.write(batch).unwrap();
            compute_digest(&store.snapshot(), form, &AtomicBool::new(false)).unwrap()
        };
        for form in [ChunkForm::Stored, ChunkForm::Decoded] {
            assert_ne!(digest(b"one".as_slice(), form), digest(b"two".as_slice(), form));
        }
    }

    #[test]
    fn replica_with_a_lost_chunk_has_no_digest() {
        digest_of_chunk(LOST_BODY, ChunkForm::Stored).unwrap_err();
    }
}
