//! Computes a digest of a replica's contents at a given log index, for comparison with the group's
//! other replicas.
//!
//! The response is a stream of two items: the log index, sent immediately, and the digest, sent
//! once the entire replica has been read. If the replicas turn out to be at different indexes, the
//! requester closes the stream, which cancels the read.

use std::{
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::Node;
use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection};
use mailrook_transport::{ClusterNetwork, LinkState, NodeChannel, TrafficClass};
use mailrook_types::{NodeId, ShardId};
use tokio::{sync::oneshot, time::Instant};

use crate::wire::{self, ControlRequest};

/// BLAKE3 of a replica's keys and values, each preceded by its length.
pub type ReplicaDigest = [u8; 32];

/// A digest computation in progress. Dropping it cancels the computation.
pub(crate) struct PendingDigest {
    /// Applied index of the state that is being read.
    pub(crate) applied_index: u64,
    /// Resolves when the entire replica has been read.
    pub(crate) digest: BoxFuture<'static, Result<ReplicaDigest, String>>,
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
) -> Result<PendingDigest, String> {
    let cancel_on_drop = CancelOnDrop(Arc::default());
    let cancelled = Arc::clone(&cancel_on_drop.0);
    let (start, started) = oneshot::channel();
    let reading = tokio::task::spawn_blocking(move || {
        let group = node
            .group(shard)
            .ok_or_else(|| format!("this node has no replica of group {shard}"))?;
        let (mut start, mut digest) = (Some(start), None);
        let read = group.visit_state_at_index(index, &mut |state, at| {
            // A closed channel means that the requester has given up, which `cancelled` also
            // signals.
            let _ = start.take().map(|start| start.send(at));
            digest = Some(compute_digest(state, &cancelled));
        });
        read.map_err(|error| error.to_string())?;
        let digest = digest.ok_or("the state store did not provide a read snapshot")?;
        digest.map_err(|error| error.to_string())
    });
    let digest = async move {
        let _unwanted = cancel_on_drop;
        let read = reading.await;
        read.map_err(|error| error.to_string())?
    }
    .boxed();
    match started.await {
        Ok(applied_index) => Ok(PendingDigest {
            applied_index,
            digest,
        }),
        // The read failed before it started; its result contains the cause.
        Err(_) => match digest.await {
            Err(cause) => Err(cause),
            Ok(_) => Err("cannot read the replica".to_owned()),
        },
    }
}

/// Requests the digest of another node's replica.
pub(crate) async fn digest_remote_replica(
    member: NodeId,
    shard: ShardId,
    index: u64,
    network: &Arc<dyn ClusterNetwork>,
) -> Result<PendingDigest, String> {
    let request = wire::encode_message(&ControlRequest::Digest(shard, index));
    let opened = network.open_stream(member, TrafficClass::Control, request);
    let mut stream = opened.map_err(|error| error.to_string())?;
    let applied_index = receive_item(&mut stream).await?;
    let network = Arc::clone(network);
    let digest = async move {
        tokio::select! {
            received = receive_item(&mut stream) => received,
            () = wait_until_unreachable(&*network, member) => Err("the node became unreachable".to_owned()),
        }
    };
    Ok(PendingDigest {
        applied_index,
        digest: digest.boxed(),
    })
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
) -> Result<T, String> {
    let item = stream.incoming.recv().await;
    let item = item.ok_or("the node's response ended prematurely")?;
    wire::decode_message::<Result<T, String>>(&item)?
}

/// Serves a digest request on its stream.
pub(crate) async fn serve_digest(
    node: Arc<Node>,
    shard: ShardId,
    index: u64,
    mut stream: NodeChannel,
) {
    let reading = match digest_local_replica(node, shard, index).await {
        Ok(reading) => reading,
        Err(cause) => {
            // Here and below, a closed stream means that the requester has given up.
            let _ = stream
                .outgoing
                .send(encode_item(Err::<u64, _>(cause)))
                .await;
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

fn encode_item<T: serde::Serialize>(received: Result<T, String>) -> Bytes {
    wire::encode_message(&received)
}

fn compute_digest(state: &dyn ReadView, cancelled: &AtomicBool) -> Result<ReplicaDigest, KvError> {
    // Upper bound for all keys, which begin with a table tag.
    const END: [u8; 1] = [0xff];
    let mut hasher = blake3::Hasher::new();
    for space in KeySpace::ALL {
        state.scan(
            space,
            &[],
            &END,
            ScanDirection::Forward,
            &mut |key, value| {
                for bytes in [key, value] {
                    hasher.update(&(bytes.len() as u64).to_le_bytes());
                    hasher.update(bytes);
                }
                match cancelled.load(Ordering::Relaxed) {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            },
        )?;
    }
    Ok(*hasher.finalize().as_bytes())
}
